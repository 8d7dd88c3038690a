"""Hosts with an overlay of the same devices as Docker's, whose namespace lies where a test wants it."""

from __future__ import annotations

import socket
import subprocess

from tests import oldest_python
from tests.kernel.namespaces import Namespace

from overweave.core.command import CommandResult
from overweave.core.model import Access, Host

NETWORK_ID, VNI, MTU = "k3v0q8m2x7c1n5b9z4l6w0r2t", 4097, 1450
PATH = f"PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin:{oldest_python.FOLDER}"
LAYOUTS = {
    "28": f"/run/docker/netns/1-{NETWORK_ID[:10]}",
    "29.10": f"/run/docker/netns/overlay/0-{NETWORK_ID}",
    "unknown": "/run/moby/switches/f00d",
}
"""The path of the overlay's namespace. With None in its place, a process alone holds it."""
ENGINE_PROGRAMS = {
    "systemctl": "",
    "docker": f'case $* in *inspect*) echo "other ,4096,"; echo "{NETWORK_ID} ,{VNI}," ;; *) echo id ;; esac',
}


class OverlayHost(Namespace):
    """A host with one container on the overlay. It also answers for its engine."""

    def __init__(self, stack, number, path):
        super().__init__(stack)
        self.vtep, self.address, self.mac = (
            f"192.0.2.{number}",
            f"10.211.0.{number}",
            f"02:42:00:00:00:0{number}",
        )
        self.host, self.engine = Host(f"host{number}", Access(self.vtep)), self
        self.overlay, self.anchor = Namespace(stack), Namespace(stack)
        self.sh(
            f"ip link add vxlan0 mtu {MTU} type vxlan id {VNI} dstport 4789 proxy l2miss l3miss\n"
            f"ip link set vxlan0 netns {self.overlay.pid}; mkdir /run/bin"
        )
        self.overlay.connect("veth0", self.anchor, "eth0")
        self.overlay.sh(
            "ip link add br0 up type bridge; ip link set vxlan0 master br0 up; ip link set veth0 master br0"
        )
        self.anchor.sh(
            f"ip link set eth0 mtu {MTU} address {self.mac}; ip address add {self.address}/24 dev eth0"
        )
        if path:
            self.mount(self.overlay, path)
        for name, text in ENGINE_PROGRAMS.items():
            (self.root / "run/bin" / name).write_text(f"#!/bin/sh\n{text}\n")
            (self.root / "run/bin" / name).chmod(0o755)

    def mount(self, namespace, path):
        self.sh(
            f'mkdir -p "$(dirname {path})"; touch {path}; mount --bind /proc/{namespace.pid}/ns/net {path}'
        )

    def learn(self, other):
        """Write the entries for another host's container, as an engine does."""
        self.overlay.sh(
            f"ip neigh add {other.address} lladdr {other.mac} dev vxlan0\n"
            f"bridge fdb add {other.mac} dev vxlan0 dst {other.vtep} self permanent"
        )

    def container(self, _name):
        endpoint = {"IPAddress": self.address, "MacAddress": self.mac}
        return {"State": {"Pid": self.anchor.pid}, "NetworkSettings": {"Networks": {"blue": endpoint}}}

    def containers(self):
        return []

    def ask(self, *queries):
        done = (
            subprocess.run((*self.enter, "env", PATH, *q.words), capture_output=True, text=True)
            for q in queries
        )
        return tuple(
            CommandResult(q, ran.returncode, ran.stdout, ran.stderr)
            for q, ran in zip(queries, done, strict=True)
        )

    def start(self, command):
        ours, theirs = socket.socketpair()
        with theirs:
            process = subprocess.Popen(
                (*self.enter, "env", PATH, *command.words), stdin=theirs, stdout=theirs
            )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        ours.sendall(command.stdin_bytes())
        return ours


def create_overlay_hosts(stack, *paths):
    """Return two connected hosts, whose overlays' namespaces have these paths."""
    one, two = (OverlayHost(stack, number, path) for number, path in enumerate(paths, 1))
    one.connect("eth0", two, "eth0")
    for host, other in ((one, two), (two, one)):
        host.sh(f"ip address add {host.vtep}/24 dev eth0")
        host.learn(other)
    return one, two
