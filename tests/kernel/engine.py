"""A stateful fake of the part of Docker's API that the agent reads. Its containers are real namespaces."""

from __future__ import annotations

import json
import os
import socketserver
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler

from tests.kernel.namespaces import Namespace

from overweave.agent.model.labels import ROUTED_LABEL

NETWORK = "overweave"


class Container(Namespace):
    def __init__(self, stack, name, addresses, labels, aliases, network=NETWORK, program="cat"):
        super().__init__(stack, program)
        self.network = network
        self.id, self.name, self.labels, self.aliases = os.urandom(32).hex(), name, labels, aliases
        self.address, self.address6 = self.addresses = addresses
        self.port, self.health = f"veth{self.id[:7]}", ""
        self.mac = (b"\2" + os.urandom(5)).hex(":")
        self.sandbox, self.published = f"/run/docker/netns/{self.port}", {}

    def describe(self):
        """Return the fields of both the list of containers and the inspection of one."""
        endpoint = {
            "NetworkID": self.network,
            "EndpointID": self.id[::-1],
            "MacAddress": self.mac,
            "IPAddress": self.address,
            "GlobalIPv6Address": self.address6,
            "Aliases": self.aliases,
        }
        return {
            "Id": self.id,
            "Name": f"/{self.name}",
            "Names": [f"/{self.name}"],
            "Labels": self.labels,
            "Status": f"Up 1 second ({self.health})" if self.health else "Up 1 second",
            "State": {
                "Pid": self.pid,
                "Running": True,
                "StartedAt": "2020-01-01T00:00:00Z",
                "Health": {"Status": self.health} if self.health else None,
            },
            "Config": {"Labels": self.labels, "Hostname": self.id[:12]},
            "HostConfig": {},
            "ResolvConfPath": str(self.root / "run/resolv.conf"),
            "HostsPath": str(self.root / "run/hosts"),
            "NetworkSettings": {
                "SandboxKey": self.sandbox,
                "Ports": {
                    f"{inner}/tcp": [{"HostIp": "0.0.0.0", "HostPort": str(outer)}]
                    for outer, inner in self.published.items()
                },
                "Networks": {self.network: endpoint},
            },
        }


class EngineRequestHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        with suppress(ConnectionError):
            super().handle()

    def do_GET(self):
        if self.path.startswith("/events"):
            self.server.listeners.append(self.connection)
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
            self.rfile.read()
            return
        answers = {f"/containers/{one.id}/json": one.describe() for one in self.server.containers.copy()}
        answers["/containers/json"] = list(answers.values())
        answers |= {"/networks": [self.server.network], f"/networks/{NETWORK}": self.server.network}
        for name, bridge in self.server.bridges.copy().items():
            further = {} if name == NETWORK else {"Name": name, "Labels": {ROUTED_LABEL: f"{name}/24"}}
            options = {"Options": {"com.docker.network.bridge.name": bridge}}
            answers[f"/networks/{name}"] = self.server.network | further | options
        body = json.dumps(answers.get(self.path)).encode()
        self.send_response_only(200 if self.path in answers else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Engine(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True

    def __init__(self, path, subnet):
        super().__init__(str(path), EngineRequestHandler)
        self.containers, self.listeners, self.bridges = [], [], {}
        self.network = {"Name": NETWORK, "Driver": "bridge", "Labels": {ROUTED_LABEL: subnet}}

    def announce(self, action, container, **attributes):
        event = {"Action": action, "Actor": {"ID": container.id, "Attributes": attributes}}
        for listener in self.listeners.copy():
            with suppress(OSError):
                listener.sendall(json.dumps(event).encode() + b"\n")


@contextmanager
def serve_in_background(server):
    with server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
