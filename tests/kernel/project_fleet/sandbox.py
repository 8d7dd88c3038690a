"""The network namespace of a fake container, in which the product writes real translations."""

from __future__ import annotations

import contextlib
import itertools
import socket
import subprocess
import threading
from concurrent.futures import Future

from overweave.agent.linux.namespaces import CLONE_NEWNET, enter_namespace, load_system_call

LOCAL_ROUTES = b"link set lo up\nroute add local 0.0.0.0/0 dev lo\nroute add local ::/0 dev lo\n"
PORT = 81
OPTIONS = {socket.AF_INET: (socket.IPPROTO_IP, 20), socket.AF_INET6: (socket.IPPROTO_IPV6, 74)}
"""IP_RECVORIGDSTADDR and IPV6_RECVORIGDSTADDR, which tell the receiver a datagram's destination."""


class Sandbox:
    """A thread holds it, which is much cheaper than a process, and whose ``pid`` leads there as well."""

    def __init__(self):
        self._has_ended, self._ports, entered = threading.Event(), None, Future()

        self._listeners = []

        def hold():
            try:
                load_system_call("unshare")(CLONE_NEWNET)
            except OSError as e:
                entered.set_exception(e)
            else:
                entered.set_result(threading.get_native_id())
                self._has_ended.wait()

        threading.Thread(target=hold, daemon=True).start()
        self.pid = entered.result()

    def close(self):
        self._has_ended.set()
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def listen(self, port, status=""):
        """Open a port. With a ``status``, each request there gets that."""
        with self.entered():
            self._listeners.append(listener := socket.create_server(("", port)))
            if status:
                subprocess.run(("ip", "link", "set", "lo", "up"), env={"PATH": "/sbin:/bin"}, check=True)
                threading.Thread(target=self._answer, args=(listener, status), daemon=True).start()

    def _answer(self, listener, status):
        with contextlib.suppress(OSError):
            while True:
                with listener.accept()[0] as connection:
                    connection.recv(4096)
                    connection.sendall(f"HTTP/1.1 {status} -\r\nContent-Length: 0\r\n\r\n".encode())

    def entered(self):
        return enter_namespace(f"/proc/{self.pid}/ns/net")

    def call(self, address):
        """Send a datagram to an address, and return the one at which it arrives. It never leaves the
        namespace, in which all addresses are local."""
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with self.entered():
            if not self._ports:
                subprocess.run(
                    ("ip", "-batch", "-"), input=LOCAL_ROUTES, env={"PATH": "/sbin:/bin"}, check=True
                )
                self._ports = itertools.count(1024)
            sender, receiver = (socket.socket(family, socket.SOCK_DGRAM) for _ in range(2))
        with sender, receiver:
            receiver.setsockopt(*OPTIONS[family], 1)
            receiver.settimeout(15)
            receiver.bind(("", PORT))
            # A flow keeps its first target, so each call has a port of its own.
            sender.bind(("", next(self._ports)))
            sender.sendto(b"?", (address, PORT))
            ((_, _, name),) = receiver.recvmsg(1, 99)[1]
        return socket.inet_ntop(family, name[8:24] if ":" in address else name[4:8])
