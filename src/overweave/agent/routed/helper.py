"""The agent's privileged process, and how the main process talks to it.

To enter a container's network namespace takes `CAP_SYS_ADMIN`. So the agent forks at its start. The helper
keeps that capability, and reads only from the kernel and from the main process. The main process gives it up
before it reads its first packet from a container or a peer.

    helper -> main    attach PORT (with three sockets), detach PORT, error TEXT, ready
    main -> helper    connect PORT, owner INODE, ping; each is answered with yes or no
"""

from __future__ import annotations

import array
import contextlib
import gc
import os
import signal
import socket
import struct
import sys
import threading
import time
from functools import partial
from typing import TYPE_CHECKING, NoReturn

from overweave.agent.linux.namespaces import enter_namespace, load_system_call
from overweave.agent.model.docker_insides import ENGINE_PID_FILE
from overweave.agent.runtime.loop import EventLoop

from .container_namespaces import NamespaceFollower
from .dns_redirect import open_bypass_socket

if TYPE_CHECKING:
    from collections.abc import Sequence

    from overweave.agent.model.routed_config import RoutedConfig

NET_ADMIN, NET_RAW, LAST_CAPABILITY = 12, 13, 63
PR_CAPBSET_DROP, CAPABILITY_VERSION = 24, 0x20080522
PING_SECONDS, ANSWER_SECONDS = 10, 30
"""The helper may have to wait for a lock of the kernel, which a busy host holds for seconds."""


class PrivilegedHelper:
    """A handle on the forked child process that keeps the privileges to enter containers' namespaces,
    which the agent's main process drops.

    Read the child's notifications from the socket ``events`` with `receive_message`. Any thread may call
    the methods.
    """

    def __init__(self, config: RoutedConfig) -> None:
        """Fork the helper, and drop this process's capabilities. Call it before any thread starts."""
        self.events, child_events = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._requests, child_requests = socket.socketpair(type=socket.SOCK_SEQPACKET)
        # A collection writes to every object, and would end the sharing of their pages.
        gc.freeze()
        if os.fork() == 0:
            self.events.close()
            self._requests.close()
            _run_helper(config, child_events, child_requests)
        child_events.close()
        child_requests.close()
        _drop_capabilities()
        self._requests.settimeout(ANSWER_SECONDS)
        self._lock = threading.Lock()

    def open_stream(self, port: str) -> socket.socket:
        """Open a TCP socket that reaches Docker's resolver, inside the container whose veth on the bridge is
        named ``port``. Raises `OSError`."""
        if sockets := self._send_request(f"connect {port}")[1]:
            return sockets[0]
        raise OSError("the container is gone")

    def is_engine_socket(self, inode: int) -> bool:
        """Ask the privileged process whether dockerd owns the socket with this inode."""
        return self._send_request(f"owner {inode}")[0] == "yes"

    def exit_if_hung(self) -> NoReturn:
        """End the agent if the helper hangs: new containers would get neither routes nor names."""
        while True:
            time.sleep(PING_SECONDS)
            self._send_request("ping")

    def _send_request(self, request: str) -> tuple[str, list[socket.socket]]:
        """Send a request to the helper, and return its answer with any sockets. Exit if it does not
        answer."""
        with self._lock:
            try:
                send_message(self._requests, request)
                return receive_message(self._requests)
            except OSError as e:
                # A late answer would be taken for that of the next request.
                print(f"the privileged process does not answer: {e}", flush=True)
                os._exit(1)


def send_message(channel: socket.socket, text: str, descriptors: Sequence[int] = ()) -> None:
    """Send text and file descriptors to the agent's other process."""
    channel.sendmsg([text.encode()], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", descriptors))])


def receive_message(channel: socket.socket) -> tuple[str, list[socket.socket]]:
    """Read a message with its sockets. Raises `OSError` if the other process has ended."""
    data, control, _, _ = channel.recvmsg(4096, 64, socket.MSG_CMSG_CLOEXEC)
    if not data:
        raise ConnectionError("one of the agent's two processes has ended")
    descriptors = array.array("i", control[0][2] if control else b"")
    return data.decode(errors="replace"), [socket.socket(fileno=descriptor) for descriptor in descriptors]


def _drop_capabilities() -> None:
    """Drop all capabilities except CAP_NET_ADMIN and CAP_NET_RAW, which routes and packet filters need.
    Drop them from the bounding set too, so that child commands can't regain them."""
    for capability in set(range(LAST_CAPABILITY + 1)) - {NET_ADMIN, NET_RAW}:
        # The kernel does not know all of these numbers.
        with contextlib.suppress(OSError):
            load_system_call("prctl")(PR_CAPBSET_DROP, capability, 0, 0, 0)
    kept = 1 << NET_ADMIN | 1 << NET_RAW
    load_system_call("capset")(struct.pack("=Ii", CAPABILITY_VERSION, 0), struct.pack("=II16x", kept, kept))


def _run_helper(config: RoutedConfig, events: socket.socket, requests: socket.socket) -> NoReturn:
    """Run the privileged child process: set up containers' namespaces, and answer the main process until it
    ends."""
    # It ends with the main process, which needs it until its last TCP query is answered.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    try:
        loop = EventLoop()
        follower = NamespaceFollower(loop, config, partial(send_message, events))
        follower.start()
        send_message(events, "ready")
        loop.on_readable(requests, partial(_answer_request, follower, requests))
        loop.run()
    except ConnectionError:
        pass
    except Exception:
        sys.excepthook(*sys.exc_info())
    os._exit(0)


def _answer_request(follower: NamespaceFollower, requests: socket.socket) -> None:
    """Answer one request of the main process: for a socket in a container, whether dockerd owns a socket, or
    a ping."""
    verb, _, argument = receive_message(requests)[0].partition(" ")
    if verb == "connect" and argument in follower.attachments:
        with enter_namespace(follower.attachments[argument].path), open_bypass_socket(
            socket.SOCK_STREAM
        ) as sock:
            send_message(requests, "yes", [sock.fileno()])
    else:
        send_message(requests, "yes" if verb == "owner" and _is_engine_socket(argument) else "no")


def _is_engine_socket(inode: str) -> bool:
    """Return whether dockerd has the socket with this inode open."""
    with contextlib.suppress(OSError, ValueError), open(ENGINE_PID_FILE) as file:
        folder = f"/proc/{int(file.read())}/fd"
        for name in os.listdir(folder):
            with contextlib.suppress(FileNotFoundError):
                if os.readlink(f"{folder}/{name}") == f"socket:[{inode}]":
                    return True
    return False
