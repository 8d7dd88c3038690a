"""An in-memory fleet of any size with 20 containers per host, and the work that grows with it.

As on real hosts, each has FDB and neighbour entries for all containers, lists all engines in its gossip, and
has a path to each other host. Equal values are shared, or a thousand hosts would not fit into a test's
memory.
"""

from __future__ import annotations

import io
import json
from dataclasses import replace
from functools import cached_property
from ipaddress import IPv4Address
from itertools import permutations

from tests.golden.site import Site, inventory_of
from tests.unit.checks.doctor import overlay, swarmed
from tests.unit.checks.preflight.test_machines import HEALTHY_MACHINE
from tests.unit.checks.preflight.test_pairs import GOOD_UNDERLAY_PINGS, GOOD_VXLAN_PINGS, GOSSIP_PORTS
from tests.unit.cli.report import fleets

from overweave.backends.cluster_store.facts.records import parse_records
from overweave.checks.doctor.checks import run_doctor_checks
from overweave.checks.preflight.checks import run_preflight_checks
from overweave.checks.proof.matrix import Cause, Matrix, PairResult, VxlanEvidence
from overweave.checks.status import summarize
from overweave.cli.report import findings_text, plan_text, text
from overweave.cli.report.proof import matrix as matrix_text
from overweave.cli.report.proof.html import render_proof_page
from overweave.cli.report.terminal import SafeConsole
from overweave.core.model import VNIS_OPTION
from overweave.deploy.plan import plan_deployment
from overweave.fleet.fault import Checkup
from overweave.remote.facts.between.paths import HostEnd, MeasuredPath, PairFacts
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.live import HostLive, Live
from overweave.remote.facts.net.namespaces import FdbEntry, Namespace, Neighbour
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.swarm import records as swarm_records
from overweave.remote.gossip.islands import GossipView

CONTAINERS_PER_HOST = 20
BROKEN_EVERY = 10
"""One host in this many has lost an FDB entry."""


class CachedSite(Site):
    """A site whose wanted state and gossip never change, and so are computed once."""

    fleet = cached_property(Site.fleet.fget)
    _members = ()

    def _view(self, name, talking):
        self._members = self._members or super()._view(name, talking).members
        return GossipView(IPv4Address(self.boxes[name].at), self._members)


class LargeFleet:
    """A fleet for scaling tests.

    A method for each kind of work prepares its input, and returns the product's part as a function.
    """

    def __init__(self, count, backend):
        self.addresses = {
            name: str(IPv4Address("10.8.0.1") + n) for n, name in enumerate(fleets.make_host_names(count))
        }
        self.in_swarm = backend == "swarm"
        store = {} if self.in_swarm else {"image": "consul:1.8.7", "servers": 3}
        hosts = {name: {"address": address} for name, address in self.addresses.items()}
        self.wanted = inventory_of(0, hosts=hosts, backend=backend, store=store)

    def preflight(self):
        ends = {name: HostEnd(address) for name, address in self.addresses.items()}
        paths = dict.fromkeys(
            permutations(ends, 2),
            MeasuredPath(dict.fromkeys(GOSSIP_PORTS, "ok"), GOOD_UNDERLAY_PINGS, GOOD_VXLAN_PINGS),
        )
        machines = dict.fromkeys(ends, HEALTHY_MACHINE)
        facts = replace(self._clean().facts(), pairs=PairFacts(1500, ends, paths), machines=machines)
        return lambda: render_reports(*findings_text.render_findings(run_preflight_checks(facts)))

    def plan(self):
        return _prepare_planning(self._clean().facts())

    def plan_again(self):
        return _prepare_planning(self.deployed.facts())

    def doctor(self):
        live = self.live()
        return lambda: render_reports(
            findings_text.render_checkup(Checkup(live.fleet.names, tuple(run_doctor_checks(live)), 0))
        )

    def status(self):
        facts = self.deployed.facts()
        return lambda: render_reports(text.render_status(summarize(facts), has_store=True))

    def proof_text(self):
        proof = self.proof()
        return lambda: render_reports(matrix_text.matrix(proof))

    def proof_page(self):
        proof = self.proof()
        return lambda: render_proof_page(proof, fleets.REPORT_TIME)

    def _clean(self):
        site = CachedSite(self.wanted)
        for name, box in site.boxes.items():
            box.interfaces, box.routes = {"eth0": [1500, f"{box.address}/16"]}, {"10.8.0.0/16": "eth0"}
            box.containers = {f"app{n}-{name}": ["app", True, {}] for n in range(CONTAINERS_PER_HOST)}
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
        space = swarmed.make_swarm_namespace(1) if self.in_swarm else overlay.make_overlay_namespace(1)
        apps = [
            (_make_attachment(f"app{n}-{name}", network, 2 + index * CONTAINERS_PER_HOST + n), vtep)
            for index, (name, vtep) in enumerate(self.addresses.items())
            for n in range(CONTAINERS_PER_HOST)
        ]
        neighbours = tuple(Neighbour(app.address, app.mac, "vxlan0", True) for app, _ in apps)
        forwarding = tuple(FdbEntry(app.mac, "vxlan0", vtep, True) for app, vtep in apps)
        intact = replace(space, neighbours=neighbours, forwarding=forwarding)
        broken = replace(intact, forwarding=forwarding[1:])
        peers = {network: frozenset(self.addresses.values())} if self.in_swarm else {}
        hosts = {
            name: HostLive(
                tuple(
                    app for app, _ in apps[index * CONTAINERS_PER_HOST : (index + 1) * CONTAINERS_PER_HOST]
                ),
                Namespace("host", 100, (overlay.make_link("eth0", ""),), (), (), ()),
                {space.name: intact if (index + 1) % BROKEN_EVERY else broken},
                {},
                peers=peers,
            )
            for index, name in enumerate(self.addresses)
        }
        records = swarm_records.records(facts, ()) if self.in_swarm else self._records(apps)
        return Live(facts, hosts, records, self.addresses)

    def _records(self, apps):
        of_three = (store_records.ENDPOINTS_PREFIX, "docker/nodes/")
        tree = {
            k: v
            for k, v in overlay.make_store_tree(range(2, 2 + len(apps))).items()
            if not k.startswith(of_three)
        }
        tree |= {f"docker/nodes/{at}:2376": f"{at}:2376".encode() for at in self.addresses.values()}
        for app, vtep in apps:
            interface = {"addr": f"{app.address}/16", "mac": app.mac}
            record = {"name": app.container, "id": app.endpoint, "ep_iface": interface, "locator": vtep}
            tree[f"{store_records.ENDPOINTS_PREFIX}{app.network}/{app.endpoint}/"] = json.dumps(
                record
            ).encode()
        return parse_records(tree)

    def proof(self):
        """The last host is cut off, the second is slow, and one pair before the last loses large packets."""
        hosts = tuple(self.addresses)
        fine, slow, small = (
            fleets.make_pair(*hosts[:2], **how) for how in ({}, {"trip": 40}, {"red": ["mtu"]})
        )
        cut = fleets.make_pair(*hosts[:2], red=("icmp", "udp", "connect"), under_red=("udp-4789",))

        def pair(*ends):
            like = cut if hosts[-1] in ends else slow if hosts[1] in ends else fine
            like = small if ends == hosts[-3:-1] else like
            return PairResult(*ends, like.checks, like.underlay)

        pairs = tuple(pair(*ends) for ends in permutations(hosts, 2))
        red = tuple((p.source, p.target) for p in pairs if p.checks is cut.checks)
        cause = Cause("vxlan-port", hosts[-1], "UDP 4789 is dropped", "open it in the firewall", pairs=red)
        evidence = {name: VxlanEvidence(256, address, 1200, 1200) for name, address in self.addresses.items()}
        return Matrix("overweave", hosts, pairs, evidence, causes=(cause,))


def _prepare_planning(facts):
    return lambda: render_reports(plan_text.render_plan(plan_deployment(facts), facts.fleet.names))


def _make_attachment(name, network, number):
    """Return a running container's attachment. On a swarm's overlay, the swarm has assigned its address."""
    address = IPv4Address("10.211.0.0") + number
    mac = f"02:42:{address.packed.hex(':')}"
    fixed = network == swarmed.NETWORK
    return Attachment(name, True, number, network, "overweave", f"{number:064x}", str(address), mac, fixed)


def render_reports(*reports):
    """Render reports as on a terminal of 80 columns."""
    screen = io.StringIO()
    SafeConsole(file=screen, width=80).print(*reports)
    return screen.getvalue()
