"""What each host's kernel shows of an overlay: where it sends packets, and how many went."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property

from overweave.core.frozen import frozen
from overweave.core.parallel import Cancel, each
from overweave.core.protocols import Reader
from overweave.remote.facts import namespaces
from overweave.remote.facts.namespaces import Namespace

from .agents import Directed, ProbeEndpoint
from .matrix import Evidence, Verdict
from .place import Place

NOWHERE = Namespace("", 0, (), (), (), ())


def gather_namespaces(readers: Mapping[str, Reader], place: Place, cancel: Cancel) -> dict[str, Namespace]:
    """The network's namespace on each host; an empty one where it has none. If its device is in the
    host's own namespace, that part of it."""
    device = place.transport.host_device
    asked = namespaces.ask("" if device else namespaces.pattern(place.network_id))

    def of_host(name: str) -> Namespace:
        (result,) = readers[name].ask(asked.query)
        found = namespaces.parse_namespaces(result, asked.mark)
        if device:
            return found.get(namespaces.HOST, NOWHERE).only(device)
        return namespaces.newest(found, place.network_id) or NOWHERE

    if not place.has_vxlan:
        return dict.fromkeys(readers, NOWHERE)
    # For a host that went away meanwhile, its agent or its missing entries say so.
    return dict.fromkeys(readers, NOWHERE) | each(readers, of_host, cancel=cancel).values


@frozen
class Tunnels:
    """The network's namespace on each host, ``before`` the checks and ``after`` them."""

    place: Place
    endpoints: Mapping[str, ProbeEndpoint]
    before: Mapping[str, Namespace]
    after: Mapping[str, Namespace]

    @cached_property
    def fdb(self) -> Mapping[Directed, str]:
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
    def unknown(self) -> frozenset[Directed]:
        """Pairs whose first host still has no neighbour entry for the container of the second."""
        return frozenset(
            (a, b)
            for a, b in self.fdb
            if self.after[a].bridged and not self.after[a].knows(self.endpoints[b].address)
        )

    def evidence(self, host: str) -> Evidence:
        old, new = self.before[host].vxlans(), self.after[host].vxlans()
        return Evidence(
            vni=new[0].vni if new else 0,
            vtep=self.place.vteps[host],
            sent=sum(link.sent for link in new) - sum(link.sent for link in old),
            received=sum(link.received for link in new) - sum(link.received for link in old),
        )

    def verdict(self, pair: Directed) -> Verdict | None:
        """Of the check ``vxlan``: the entry leads to the other host, and packets went through the device."""
        if pair not in self.fdb:
            return None
        source, target = pair
        entry, evidence = self.fdb[pair], self.evidence(source)
        if not entry:
            return Verdict(False, "no FDB entry")
        if evidence.sent > 0:
            return Verdict(entry == self.place.vteps[target], f"VNI {evidence.vni} to {entry}")
        late = not self.before[source].knows(self.endpoints[target].address)
        why = ": the neighbour entry appeared during the check" if late else ""
        return Verdict(False, f"no packet went through the vxlan device{why}")
