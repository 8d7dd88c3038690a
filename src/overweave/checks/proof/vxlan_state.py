"""What each host's kernel shows of an overlay: where it sends packets, and how many went."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property

from overweave.checks.probing.verdict import Verdict
from overweave.core.frozen import frozen
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.protocols import Reader
from overweave.remote.facts.net import namespaces
from overweave.remote.facts.net.namespaces import Namespace

from .agents import DirectedPair, ProbeEndpoint
from .matrix import VxlanEvidence
from .proof_target import ProofTarget

EMPTY_NAMESPACE = Namespace("", 0, (), (), (), ())


def gather_namespaces(
    readers: Mapping[str, Reader], places: Sequence[ProofTarget], cancel: CancelFlag
) -> list[dict[str, Namespace]]:
    """Read the links, FDB and neighbour entries of each tested network, by host, in one round trip.

    They come from the overlay's network namespace or, for a routed network, from its device in the host's
    namespace. A host's result is empty if the namespace is missing or unreadable, or if the network uses
    no VXLAN.
    """
    patterns = {
        "" if place.transport.host_device else namespaces.ALL_OVERLAYS + place.network_id
        for place in places
        if place.has_vxlan
    }
    request = namespaces.build_namespace_query(*sorted(patterns))

    def read_namespaces(host: str) -> dict[str, Namespace]:
        return namespaces.parse_namespaces(readers[host].ask(request.query)[0], request.mark)

    # For a host that went away meanwhile, its agent or its missing entries say so.
    found = run_parallel(readers if patterns else (), read_namespaces, cancel=cancel).values
    return [{host: _pick_namespace(found.get(host, {}), place) for host in readers} for place in places]


def _pick_namespace(found: Mapping[str, Namespace], place: ProofTarget) -> Namespace:
    if device := place.transport.host_device:
        return found.get(namespaces.HOST_NAMESPACE, EMPTY_NAMESPACE).only(device)
    return namespaces.find_newest_namespace(found, place.network_id) or EMPTY_NAMESPACE


@frozen
class VxlanSnapshots:
    """The state of an overlay's network namespace on each host, before and after the connectivity checks.

    - ``place``: the network under test.
    - ``endpoints``: by host, the container from which it makes its checks.
    - ``before``, ``after``: the two states of the namespace, by host.
    """

    place: ProofTarget
    endpoints: Mapping[str, ProbeEndpoint]
    before: Mapping[str, Namespace]
    after: Mapping[str, Namespace]

    @cached_property
    def fdb(self) -> Mapping[DirectedPair, str]:
        """The VTEP to which a host sends packets for another one's container, "" without an FDB entry."""
        return {
            (a, b): namespace.vtep_of(endpoint.address, endpoint.mac)
            for a, namespace in self.after.items()
            for b, endpoint in self.endpoints.items()
            if a != b and namespace.links
        }

    @property
    def down(self) -> frozenset[str]:
        """Hosts with a vxlan device that is down."""
        return frozenset(
            host for host, namespace in self.after.items() if any(not link.up for link in namespace.vxlans())
        )

    @property
    def unknown(self) -> frozenset[DirectedPair]:
        """Pairs whose first host still has no neighbour entry for the container of the second."""
        return frozenset(
            (a, b)
            for a, b in self.fdb
            if self.after[a].bridged and not self.after[a].knows(self.endpoints[b].address)
        )

    def count_vxlan_packets(self, host: str) -> VxlanEvidence:
        """Return how many packets a host's VXLAN devices sent and received during the checks."""
        old, new = self.before[host].vxlans(), self.after[host].vxlans()
        return VxlanEvidence(
            vni=new[0].vni if new else 0,
            vtep=self.place.vteps[host],
            sent=sum(link.sent for link in new) - sum(link.sent for link in old),
            received=sum(link.received for link in new) - sum(link.received for link in old),
        )

    def is_unseen(self, host: str) -> bool:
        """Return whether no VXLAN device was found of a network whose devices Docker makes."""
        return not (self.place.transport.host_device or self.after[host].vxlans())

    def judge_vxlan_check(self, pair: DirectedPair, *, do_packets_pass: bool) -> Verdict | None:
        """Return a pair's verdict for the ``vxlan`` check: packets went through the device, and to the other
        host's advertised address. A missing FDB entry only explains why they don't pass."""
        if pair not in self.fdb:
            return None
        source, target = pair
        entry, evidence = self.fdb[pair], self.count_vxlan_packets(source)
        if not entry:
            crossed = do_packets_pass and evidence.sent > 0
            return Verdict(crossed, f"VNI {evidence.vni}" if crossed else "no FDB entry")
        if evidence.sent > 0:
            return Verdict(entry == self.place.vteps[target], f"VNI {evidence.vni} to {entry}")
        late = not self.before[source].knows(self.endpoints[target].address)
        why = ": the neighbour entry appeared during the check" if late else ""
        return Verdict(False, f"no packet went through the vxlan device{why}")
