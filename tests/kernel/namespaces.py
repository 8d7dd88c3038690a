"""Nameless network namespaces, and packets between them. They end with the test, even if that is killed."""

from __future__ import annotations

import os
import select
import socket
import subprocess
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.sockets import get_address_family

# A new namespace inherits some of these from the machine.
SETUP = """\
mount -t tmpfs none /run
mount -t sysfs none /sys
cd /proc/sys/net
echo 0 | tee ipv4/conf/*/rp_filter ipv6/conf/*/accept_dad > /dev/null
ip link set lo up
ln -s /bin/cat "/run/$0"
echo ready
exec "/run/$0"
"""
SILENCE_SECONDS, ARRIVAL_SECONDS = 0.15, 15
"""How long to wait for a packet that must not arrive, and for one that must."""


class Namespace:
    """A network namespace with its own /run and /sys. Its only process has the name ``program``."""

    def __init__(self, stack: ExitStack, program="cat"):
        self.stack = stack
        command = ("unshare", "--net", "--mount", "sh", "-ec", SETUP, program)
        self.holder = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        )
        assert self.holder.stdout.readline() == b"ready\n"
        self.pid = self.holder.pid
        self.root = Path(f"/proc/{self.pid}/root")
        self.enter = ("nsenter", "--net", "--mount", "--target", str(self.pid))

    def sh(self, script):
        """Run a script, which must succeed, and return its output."""
        done = subprocess.run((*self.enter, "sh", "-ec", script), capture_output=True, text=True)
        assert done.returncode == 0, f"{script}: {done.stdout}{done.stderr}"
        return done.stdout

    def entered(self):
        """Return a context in which this thread opens its sockets in the namespace."""
        return enter_namespace(f"/proc/{self.pid}/ns/net")

    def open_socket(self, *kind):
        with self.entered():
            return socket.socket(*kind)

    def listen(self, port):
        """Accept TCP connections of both families, until the test ends."""
        with self.entered():
            server = socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True)
        return self.stack.enter_context(server)

    def connect(self, name, other, other_name):
        """Connect the interface ``name`` to another namespace with a veth pair."""
        self.sh(f"ip link add {name} up type veth peer {other_name} netns {other.pid}")
        other.sh(f"ip link set {other_name} up")


def watch_port(receiver, port, send, *, expected):
    """Call ``send`` with a payload until that arrives at a UDP port. Return its source, or "" for none."""
    payload, deadline = os.urandom(8), time.monotonic() + (ARRIVAL_SECONDS if expected else SILENCE_SECONDS)
    with receiver.open_socket(socket.AF_INET6, socket.SOCK_DGRAM) as sock:
        sock.bind(("", port))
        while True:
            # The sender's own kernel may refuse it.
            with suppress(OSError):
                send(payload)
            while select.select([sock], [], [], SILENCE_SECONDS / 2)[0]:
                data, source = sock.recvfrom(99)
                if data == payload:
                    return source[0].removeprefix("::ffff:")
            if time.monotonic() > deadline:
                return ""


def send_datagram(sender, address, port, payload, source=""):
    """Send from any ``source``, also one that the namespace does not have."""
    with sender.entered(), socket.socket(get_address_family(address), socket.SOCK_DGRAM) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_TRANSPARENT, 1)
        sock.bind((source, 0))
        sock.sendto(payload, socket.getaddrinfo(address, port, flags=socket.AI_NUMERICHOST)[0][4])


def assert_arrives(sender, receiver, address="", port=81, source="", *, expected=True):
    """Send datagrams in one direction, and return the source that the receiver sees."""
    address = address or receiver.address
    seen = watch_port(
        receiver, port, lambda data: send_datagram(sender, address, port, data, source), expected=expected
    )
    assert bool(seen) == expected, f"a datagram to {address}, port {port} {'arrives' if seen else 'is lost'}"
    return seen


def assert_dropped(*arguments, **options):
    assert_arrives(*arguments, **options, expected=False)
