"""A fleet of any size with 20 containers on each host, as values, and the work that grows with it.

As on real hosts, each has rows for all containers, lists all engines in its gossip, and has a path to each
other host. Equal values are shared, or a thousand hosts would not fit into a test's memory.
"""

from __future__ import annotations

import io
import json
from dataclasses import replace
from functools import cached_property
from ipaddress import IPv4Address
from itertools import permutations

from tests.golden.site import Site, inventory_of
from tests.unit.cli.report import fleets
from tests.unit.overlay.doctor import overlay, swarmed
from tests.unit.overlay.preflight.test_machines import CLEAN
from tests.unit.overlay.preflight.test_pairs import GOOD, GOSSIP, INSIDE

from overweave.cli.report import matrix as matrix_text
from overweave.cli.report import text
from overweave.cli.report.html import html
from overweave.cli.report.terminal import SafeConsole
from overweave.core.model import VNIS_OPTION
from overweave.overlay.doctor.checks import faults
from overweave.overlay.doctor.fault import Checkup
from overweave.overlay.plan import plan_deployment
from overweave.overlay.preflight.checks import findings
from overweave.overlay.proof.matrix import Cause, Evidence, Matrix, Pair
from overweave.overlay.status import summarize
from overweave.remote.facts.attachments import Attachment
from overweave.remote.facts.between.paths import HostEnd, PairFacts, Path
from overweave.remote.facts.live import HostLive, Live
from overweave.remote.facts.namespaces import FdbEntry, Namespace, Neighbour
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.swarm import records as swarm_records
from overweave.remote.gossip.islands import View

CONTAINERS = 20
BROKEN_EVERY = 10
"""One of so many hosts has lost a forwarding row."""


class SettledSite(Site):
    """Its wanted state and its gossip don't change, so it works them out once."""

    fleet = cached_property(Site.fleet.fget)
    _members = ()

    def _view(self, name, talking):
        self._members = self._members or super()._view(name, talking).members
        return View(IPv4Address(self.boxes[name].at), self._members)


class LargeFleet:
    """A method for each kind of work prepares its input, and returns the product's part as a function."""

    def __init__(self, count, backend):
        self.addresses = {
            name: str(IPv4Address("10.8.0.1") + n) for n, name in enumerate(fleets.names(count))
        }
        self.in_swarm = backend == "swarm"
        store = {} if self.in_swarm else {"image": "consul:1.8.7", "servers": 3}
        hosts = {name: {"address": address} for name, address in self.addresses.items()}
        self.wanted = inventory_of(0, hosts=hosts, backend=backend, store=store)

    def preflight(self):
        ends = {name: HostEnd(address) for name, address in self.addresses.items()}
        paths = dict.fromkeys(permutations(ends, 2), Path(dict.fromkeys(GOSSIP, "ok"), GOOD, INSIDE))
        machines = dict.fromkeys(ends, CLEAN)
        facts = replace(self._clean().facts(), pairs=PairFacts(1500, ends, paths), machines=machines)
        return lambda: shown(*text.findings(findings(facts)))

    def plan(self):
        return _planning(self._clean().facts())

    def plan_again(self):
        return _planning(self.deployed.facts())

    def doctor(self):
        live = self.live()
        return lambda: shown(text.checkup(Checkup(live.fleet.names, tuple(faults(live)), 0)))

    def status(self):
        facts = self.deployed.facts()
        return lambda: shown(text.state(summarize(facts)))

    def proof_text(self):
        proof = self.proof()
        return lambda: shown(matrix_text.matrix(proof))

    def proof_page(self):
        proof = self.proof()
        return lambda: html(proof, fleets.AT)

    def _clean(self):
        site = SettledSite(self.wanted)
        for name, box in site.boxes.items():
            box.interfaces, box.routes = {"eth0": [1500, f"{box.address}/16"]}, {"10.8.0.0/16": "eth0"}
            box.containers = {f"app{n}-{name}": ["app", True, {}] for n in range(CONTAINERS)}
        return site

    @cached_property
    def deployed(self):
        site = self._clean()
        site.carry_out(plan_deployment(site.facts()))
        if self.in_swarm:
            driver, scope, subnets, options, *_ = site.shared["overweave"]
            site.shared["overweave"] = [driver, scope, subnets, options | {VNIS_OPTION: str(swarmed.VNI)}]
        return site

    def live(self):
        facts = self.deployed.facts()
        network = swarmed.NETWORK if self.in_swarm else overlay.NETWORK
        space = swarmed.swarm_space(1) if self.in_swarm else overlay.space(1)
        apps = [
            (_attachment(f"app{n}-{name}", network, 2 + at * CONTAINERS + n), vtep)
            for at, (name, vtep) in enumerate(self.addresses.items())
            for n in range(CONTAINERS)
        ]
        neighbours = tuple(Neighbour(app.address, app.mac, "vxlan0", True) for app, _ in apps)
        forwarding = tuple(FdbEntry(app.mac, "vxlan0", vtep, True) for app, vtep in apps)
        whole = replace(space, neighbours=neighbours, forwarding=forwarding)
        broken = replace(whole, forwarding=forwarding[1:])
        peers = {network: frozenset(self.addresses.values())} if self.in_swarm else {}
        hosts = {
            name: HostLive(
                tuple(app for app, _ in apps[at * CONTAINERS : (at + 1) * CONTAINERS]),
                Namespace("host", 100, (overlay.link("eth0", ""),), (), (), ()),
                {space.name: whole if (at + 1) % BROKEN_EVERY else broken},
                {},
                peers=peers,
            )
            for at, name in enumerate(self.addresses)
        }
        records = swarm_records.records(facts, ()) if self.in_swarm else self._records(apps)
        return Live(facts, hosts, records, self.addresses)

    def _records(self, apps):
        of_three = (store_records.ENDPOINTS, "docker/nodes/")
        tree = {k: v for k, v in overlay.tree(range(2, 2 + len(apps))).items() if not k.startswith(of_three)}
        tree |= {f"docker/nodes/{at}:2376": f"{at}:2376".encode() for at in self.addresses.values()}
        for app, vtep in apps:
            interface = {"addr": f"{app.address}/16", "mac": app.mac}
            record = {"name": app.container, "id": app.endpoint, "ep_iface": interface, "locator": vtep}
            tree[f"{store_records.ENDPOINTS}{app.network}/{app.endpoint}/"] = json.dumps(record).encode()
        return store_records.parse_records(tree)

    def proof(self):
        """The last host is cut off, the second is slow, and one pair before the last loses large packets."""
        hosts = tuple(self.addresses)
        fine, slow, small = (fleets.pair(*hosts[:2], **how) for how in ({}, {"trip": 40}, {"red": ["mtu"]}))
        cut = fleets.pair(*hosts[:2], red=("icmp", "udp", "connect"), under_red=("udp-4789",))

        def pair(*ends):
            like = cut if hosts[-1] in ends else slow if hosts[1] in ends else fine
            like = small if ends == hosts[-3:-1] else like
            return Pair(*ends, like.checks, like.underlay)

        pairs = tuple(pair(*ends) for ends in permutations(hosts, 2))
        red = tuple((p.source, p.target) for p in pairs if p.checks is cut.checks)
        cause = Cause("vxlan-port", hosts[-1], "UDP 4789 is dropped", "open it in the firewall", pairs=red)
        evidence = {name: Evidence(256, address, 1200, 1200) for name, address in self.addresses.items()}
        return Matrix("overweave", hosts, pairs, evidence, causes=(cause,))


def _planning(facts):
    return lambda: shown(text.plan(plan_deployment(facts), facts.fleet.names))


def _attachment(name, network, number):
    address = IPv4Address("10.211.0.0") + number
    mac = f"02:42:{address.packed.hex(':')}"
    return Attachment(name, True, number, network, "overweave", f"{number:064x}", str(address), mac)


def shown(*reports):
    """As on a terminal of 80 columns."""
    screen = io.StringIO()
    SafeConsole(file=screen, width=80).print(*reports)
    return screen.getvalue()
