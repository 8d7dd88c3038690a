"""In-memory facts of a healthy three-host swarm with one app per host on its overlay, for tests to modify."""

from __future__ import annotations

from dataclasses import replace

from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site
from tests.unit.checks.doctor.overlay import VXLAN, Overlay, make_attachment, make_overlay_namespace, vtep

from overweave.core.model import VNIS_OPTION
from overweave.remote.facts.swarm import records as swarm_records
from overweave.remote.facts.swarm.nodes import SwarmFacts

NETWORK = "id of overweave"
SWARM_NAMESPACE = f"1-{NETWORK[:10]}"
VNI = 4097
DEVICE = replace(VXLAN, vni=VNI)


def make_swarm_attachment(number, **changes):
    """Return the attachment of a host's app to the swarm's overlay."""
    return make_attachment(number, **{"network": NETWORK, "fixed": True} | changes)


def make_swarm_namespace(number):
    """Return a host's overlay namespace, with neighbour and FDB entries for the other hosts' apps."""
    namespace = make_overlay_namespace(number)
    links = tuple(DEVICE if link.kind == "vxlan" else link for link in namespace.links)
    return replace(namespace, name=SWARM_NAMESPACE, links=links, network=NETWORK[:10])


class SwarmOverlay(Overlay):
    """The modifiable parts of a healthy swarm overlay.

    ``nodes`` overrides what the managers list, by host number or node ID. ``peers`` is what each engine sees
    in the network's gossip. ``balancers`` are the endpoints of services.
    """

    def __init__(self, managers=3):
        wanted = inventory_of(3, backend="swarm", store={}, swarm={"managers": managers})
        super().__init__(make_deployed_site(wanted))
        options = {VNIS_OPTION: str(VNI)}
        self.site.shared["overweave"] = ["overlay", "swarm", ["10.211.0.0/16"], options]
        self.attachments = {n: (make_swarm_attachment(n),) for n in (1, 2, 3)}
        self.spaces = {n: {SWARM_NAMESPACE: make_swarm_namespace(n)} for n in (1, 2, 3)}
        self.peers = {n: {NETWORK: frozenset(map(vtep, (1, 2, 3)))} for n in (1, 2, 3)}
        self.nodes = {}
        self.balancers = ()

    def live(self):
        base = super().live()
        hosts = {name: replace(seen, peers=self.peers[int(name[-1])]) for name, seen in base.hosts.items()}
        facts = replace(base.facts, swarm=self.told_by_managers(base.facts.swarm))
        records = swarm_records.records(facts, self.balancers)
        return replace(base, facts=facts, hosts=hosts, records=records)

    def told_by_managers(self, swarm):
        """Return the swarm's facts with the node overrides applied."""
        if swarm is None:
            return None
        changes = {f"n{key}" if isinstance(key, int) else key: its for key, its in self.nodes.items()}
        return SwarmFacts({id_: replace(node, **changes.get(id_, {})) for id_, node in swarm.nodes.items()})

    def forget(self, name):
        super().forget(name)
        self.site.wanted = self.site.wanted | {"swarm": {}}

    def change(self, number, **changes):
        self.spaces[number][SWARM_NAMESPACE] = replace(self.spaces[number][SWARM_NAMESPACE], **changes)
