"""Network namespaces on one bridge that stand for hosts, each with its own PATH."""

from __future__ import annotations

import socket
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass, field

from tests import oldest_python
from tests.lab.slot import SLOT

from overweave.core.command import CommandResult
from overweave.core.model import Access, Host

PREFIX = f"owpair{SLOT}-"
NETWORK = "10.98.9"
ONE, TWO, THREE = (f"{PREFIX}{n}" for n in (1, 2, 3))


def run_checked(*words, text=None):
    return subprocess.run(words, check=True, capture_output=True, text=True, input=text).stdout


@dataclass
class NamespaceHost:
    """A network namespace that acts as a host. ``path`` is the PATH of its commands."""

    name: str
    address: str
    path: str = f"/usr/sbin:/usr/bin:/sbin:/bin:{oldest_python.FOLDER}"
    processes: list[subprocess.Popen] = field(default_factory=list)

    @property
    def host(self):
        return Host(self.name, Access(self.address))

    def start(self, command):
        parent_end, child_end = socket.socketpair()
        process = subprocess.Popen(
            ("ip", "netns", "exec", self.name, "/usr/bin/env", f"PATH={self.path}", *command.words),
            stdin=child_end,
            stdout=child_end,
            stderr=subprocess.DEVNULL,
        )
        child_end.close()
        parent_end.sendall(command.stdin_bytes())
        self.processes.append(process)
        return parent_end

    def ask(self, *queries):
        prefix = ("ip", "netns", "exec", self.name, "/usr/bin/env", f"PATH={self.path}")
        done = {q: subprocess.run((*prefix, *q.words), capture_output=True, text=True) for q in queries}
        return tuple(
            CommandResult(query, ran.returncode, ran.stdout, ran.stderr) for query, ran in done.items()
        )

    @property
    def process(self):
        """The most recently started process."""
        return self.processes[-1]

    def do(self, *words):
        return run_checked("ip", "netns", "exec", self.name, *words)

    def run(self, *words):
        return subprocess.Popen(("ip", "netns", "exec", self.name, *words), stdout=subprocess.PIPE, text=True)

    def add_ipv6(self):
        """Add an IPv6 address to the namespace, and return the address."""
        address = f"fd98:9::{self.address.rpartition('.')[2]}"
        self.do("ip", "address", "add", f"{address}/64", "dev", "eth0", "nodad")
        return address

    def listening(self):
        return self.do("ss", "-Hlntu").splitlines()


@contextmanager
def create_bridged_namespaces():
    """Yield three namespaces on one bridge, by name."""
    hosts = [NamespaceHost(f"{PREFIX}{n}", f"{NETWORK}.{n}") for n in (1, 2, 3)]
    _remove_namespaces()
    try:
        run_checked("ip", "netns", "add", f"{PREFIX}0")
        run_checked("ip", "-n", f"{PREFIX}0", "link", "add", "wire", "up", "type", "bridge")
        for n, space in enumerate(hosts, 1):
            run_checked("ip", "netns", "add", space.name)
            peer = ("peer", f"port{n}", "netns", f"{PREFIX}0")
            run_checked("ip", "-n", space.name, "link", "add", "eth0", "type", "veth", *peer)
            run_checked("ip", "-n", f"{PREFIX}0", "link", "set", f"port{n}", "master", "wire", "up")
            run_checked("ip", "-n", space.name, "address", "add", f"{space.address}/24", "dev", "eth0")
            for link in ("eth0", "lo"):
                run_checked("ip", "-n", space.name, "link", "set", link, "up")
        yield {space.name: space for space in hosts}
    finally:
        _remove_namespaces()


def _remove_namespaces():
    """Delete the namespaces, including any that a killed run left."""
    for n in range(4):
        subprocess.run(("ip", "netns", "del", f"{PREFIX}{n}"), capture_output=True)
