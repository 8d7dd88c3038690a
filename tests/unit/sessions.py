"""Sessions on fake hosts, which have fake engines and canned answers to fact queries."""

from __future__ import annotations

import json

from tests.contract.fakes import FakeClock, FakeEngine
from tests.golden.site import inventory_of
from tests.unit.remote.facts.answers import answer_queries
from tests.unit.remote.facts.docker.test_docker_unit import DOCKER_CE, SYSTEMCTL_SHOW

from overweave.core.command import CommandResult
from overweave.core.errors import ConnectionProblem
from overweave.core.parallel import CancelFlag
from overweave.fleet.session import LIVENESS_QUERY, Session
from overweave.inventory import load
from overweave.remote.facts.docker import engine_death
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.host_lock import FleetLock

OVERLAY_ID = "kp3q8m0v2jt7"
LINKS = json.dumps([{"ifname": "eth0", "ifindex": 2, "addr_info": []}])


class OverlayListingEngine(FakeEngine):
    """A fake engine that also lists the networks in ``overlays``, by name, and the containers in
    ``there``."""

    def __init__(self, where, wire):
        super().__init__(where, wire=wire)
        self.overlays, self.there = {}, []

    def networks(self):
        return [*super().networks(), *self.overlays.values()]

    def network(self, name):
        found = (overlay for overlay in self.overlays.values() if name in (overlay["Id"], overlay["Name"]))
        return next(found, None) or super().network(name)

    def containers(self):
        return [*super().containers(), *self.there]


class CannedFactsHost:
    """A host with canned answers to queries for its facts and namespaces."""

    def __init__(self, host, engine):
        self.host, self.reached_at, self.engine = host, host.access.address, engine

    def ask(self, *queries):
        if queries == (LIVENESS_QUERY,):
            return (CommandResult(LIVENESS_QUERY, 0, "", ""),)
        if queries == (engine_death.CRASH_LOG_QUERY,):
            return (CommandResult(engine_death.CRASH_LOG_QUERY, 0, "", ""),)
        if "overweave-tune-" in queries[0].to_shell_line():
            return (CommandResult(queries[0], 0, "", ""),)
        if "docker/netns" in queries[0].to_shell_line():
            return self._namespaces(*queries)
        if "date" in queries[0].to_shell_line():
            return tuple(answer_queries(queries, {"br_netfilter": "br_netfilter:yes\n"}))
        address_info = {"family": "inet", "local": self.reached_at, "prefixlen": 24, "scope": "global"}
        route = {"dst": "10.0.0.0/24", "dev": "eth0", "prefsrc": self.reached_at}
        outputs = {
            'echo "$overweave_unit"': SYSTEMCTL_SHOW,
            "systemctl cat": DOCKER_CE,
            "uname -n": f"{self.host.name}\nid of {self.host.name}\n",
            "ip -json -4 address": json.dumps([{"ifname": "eth0", "mtu": 1500, "addr_info": [address_info]}]),
            "ip -json -4 route": json.dumps([route]),
            "dockerd --version": "Docker version 20.10.5+dfsg1, build 55c4c88\n",
            "--cluster-store=consul": "consul etcd\n",
        }
        return tuple(answer_queries(queries, outputs))

    def start(self, command):
        raise ConnectionProblem("this host runs no programs", host=self.host.name)

    def _namespaces(self, namespace_query, journal):
        mark = namespace_query.words[4]
        parts = ("host 1", LINKS, "[]", "[]", "[]")
        if getattr(self.engine, "there", None):
            port = json.dumps([{"ifname": "veth0", "linkinfo": {"info_kind": "veth"}}])
            parts += (f"overlay/0-{OVERLAY_ID} 2\nof {OVERLAY_ID}", port, "[]", "[]", "[]")
        stdout = "".join(f"{part}\n{mark}\n" for part in parts)
        return CommandResult(namespace_query, 0, stdout, ""), CommandResult(journal, 0, "", "")


class FakeSessionFleet:
    """Hosts of an inventory, whose engines reach each other. ``said`` is their session's progress."""

    def __init__(self, count=3, /, **wanted):
        self.wanted = inventory_of(count, **wanted)
        self.said, wire = [], {}
        self.engines = {name: OverlayListingEngine(name, wire) for name in self.wanted["hosts"]}

    def session(self, *names):
        """Return a session with the named hosts, or with all hosts if none is named."""
        hosts = {n: settings for n, settings in self.wanted["hosts"].items() if n in names or not names}
        fleet = load.parse_fleet(json.dumps(self.wanted | {"hosts": hosts}))
        readers = {host.name: CannedFactsHost(host, self.engines[host.name]) for host in fleet.hosts}
        self.clock = FakeClock()
        return Session(
            fleet,
            FleetFacts(fleet, {}),
            readers,
            CancelFlag(),
            self.clock,
            lambda *said: self.said.append(said),
            FleetLock(self.clock),
        )

    def host(self, name):
        return load.parse_fleet(json.dumps(self.wanted)).host(name)

    def begin(self, managers=1):
        """Create a swarm of all hosts, with an overlay network."""
        first, *others = self.engines
        addresses = {name: settings["address"] for name, settings in self.wanted["hosts"].items()}
        self.engines[first].init_swarm(addresses[first], port=4789)
        for number, name in enumerate(others, 2):
            token = self.engines[first].join_token(manager=number <= managers)
            self.engines[name].join_swarm(addresses[name], (f"{addresses[first]}:2377",), token)
        peers = [{"Name": name, "IP": address} for name, address in addresses.items()]
        for engine in self.engines.values():
            engine.overlays["ingress"] = {"Name": "ingress", "Id": "i", "Scope": "swarm", "Driver": "overlay"}
            engine.overlays["overweave"] = {
                "Name": "overweave",
                "Id": OVERLAY_ID,
                "Driver": "overlay",
                "Scope": "swarm",
                "Attachable": True,
                "IPAM": {"Config": [{"Subnet": "10.211.0.0/16", "Gateway": "10.211.0.1"}]},
                "Options": {"com.docker.network.driver.overlay.vxlanid_list": "4097"},
                "Peers": peers,
            }
        return self

    def lose(self, name):
        """Make a host's engine appear down to the managers."""
        engine = self.engines[name]
        engine.swarm.lose(engine.node)
        engine.restart()

    @property
    def listed(self):
        """Names of the swarm's nodes."""
        return [
            node["Description"]["Hostname"] for node in next(iter(self.engines.values())).swarm.nodes.values()
        ]
