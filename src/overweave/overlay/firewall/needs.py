"""What each host's firewall has to let through, and where it does not. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from ipaddress import ip_address

from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED
from overweave.overlay.addresses import Advertise, addresses, underlay_addresses
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.preflight.firewall_tunnel import as_it_will_run
from overweave.overlay.preflight.needed_ports import needs_by_host, peer_need, vxlan_udp_ports
from overweave.overlay.tunnel.connections import unnamed_peers
from overweave.overlay.tunnel.interface import inner_addresses
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.openings import ESP, IN, OUT, RELAY, TUNNEL_IN, TUNNEL_OUT, Openings
from overweave.remote.facts.parsing import ip, ipv4
from overweave.remote.facts.tunnel import INTERFACE
from overweave.remote.firewall.evaluate import Dropped, drops, samples
from overweave.remote.firewall.rules import Address, Packet


@frozen
class Needs:
    facts: FleetFacts

    def of(self, name: str) -> Openings:
        """The addresses and ports for a host, without places."""
        others = [other for other in self._addresses if other != name]
        peers = {address for other in others for address in self._addresses[other]}
        if self.has_unnamed_hosts and not self.facts.hosts[name].openings:
            peers.update(*(host.openings.peers for host in self.facts.hosts.values()))
        return Openings(
            peers=frozenset(peers - self._addresses.get(name, set())),
            ports=self._ports[name],
            peer_ports=frozenset().union(*{self._ports[other] for other in others}),
        )

    def traffic(self, name: str) -> tuple[str, ...]:
        if not self.facts.fleet.tunnel:
            return (IN, OUT)
        return (IN, OUT, TUNNEL_IN, TUNNEL_OUT, *([RELAY] if name in self._relays else []))

    def dropped(self, name: str, needed: Openings) -> Iterator[tuple[Dropped, str]]:
        """Each chain of a host that drops some of this traffic, unless a rule that can't be judged lets it
        pass. ``certain`` says whether there is none."""
        firewall = self.facts.machines[name].firewall
        # The tunnel itself lets what it relays through the engine's table.
        own = (firewall.tool, "ip", "filter")
        for traffic in self.traffic(name):
            tables = [t for t in firewall.tables if traffic != RELAY or (t.tool, t.family, t.name) != own]
            for packet in self._packets(name, traffic, needed):
                for dropped in drops(tables, packet, guess=True):
                    certain = any(one.certain for one in drops([dropped.table], packet))
                    yield replace(dropped, certain=certain), traffic

    @cached_property
    def has_unnamed_hosts(self) -> bool:
        """Whether the overlay has more hosts than this run knows, or may have."""
        facts, backend = self.facts, backend_of(self.facts.fleet)
        if not backend.checks.knows_all_members(facts):
            return any(backend.is_member(facts.hosts[name]) for name in facts.fleet.names)
        return bool(backend.checks.unnamed_engines(facts) or (facts.fleet.tunnel and unnamed_peers(facts)))

    @cached_property
    def _relays(self) -> frozenset[str]:
        return as_it_will_run(self.facts).relays

    @cached_property
    def _planes(self) -> tuple[Mapping[str, Advertise], ...]:
        """The hosts' own addresses outside of any tunnel. A swarm may have others for its control plane."""
        own = underlay_addresses(self.facts)[0]
        control = (
            own if self.facts.fleet.tunnel else backend_of(self.facts.fleet).control_addresses(self.facts)
        )
        return (own,) if control == own else (own, control)

    @cached_property
    def _inside(self) -> Mapping[str, Advertise]:
        return addresses(self.facts)[0]

    @cached_property
    def _addresses(self) -> dict[str, set[Address]]:
        """Those from which a host's packets may arrive: its own, and that of a router in front of it."""
        facts, backend = self.facts, backend_of(self.facts.fleet)
        known = [{name: own.address for name, own in plane.items()} for plane in self._planes]
        if facts.fleet.tunnel:
            reached = {name: facts.hosts[name] for name in facts.fleet.names}
            known += [
                {n: h.reached_at for n, h in reached.items() if h.is_behind(ipv4(h.reached_at))},
                {host.name: ipv4(host.endpoint.rpartition(":")[0]) for host in facts.fleet.hosts},
            ]
        else:
            known += [backend.routers(facts), backend.routers(facts, control=True)]
        return {
            name: {ip_address(address) for by_host in known if (address := ip(by_host.get(name, "")))}
            for name in facts.fleet.names
        }

    @cached_property
    def _ports(self) -> dict[str, frozenset[Port]]:
        """Those that a host's peers have to reach outside of any tunnel."""
        facts, fleet = self.facts, self.facts.fleet
        if fleet.tunnel:
            return dict.fromkeys(fleet.names, frozenset({Port("udp", fleet.tunnel.port)}))
        encrypted = (
            ENCRYPTED in fleet.network.options
            or any(network.encrypted for network in fleet.networks or ())
            or any(ENCRYPTED in network.options for host in facts.hosts.values() for network in host.networks)
        )
        return {name: ports | {ESP} if encrypted else ports for name, ports in self._overlay_ports.items()}

    @cached_property
    def _overlay_ports(self) -> dict[str, frozenset[Port]]:
        monitors = peer_need(self.facts)
        of_all = {*vxlan_udp_ports(self.facts), *([monitors.port] if monitors else [])}
        return {
            name: frozenset(of_all | {need.port for need in needs if need.vital})
            for name, needs in needs_by_host(self.facts).items()
        }

    def _packets(self, name: str, traffic: str, needed: Openings) -> Iterator[Packet]:
        tables, outgoing = self.facts.machines[name].firewall.tables, traffic in (OUT, TUNNEL_OUT)
        if traffic in (IN, OUT):
            owns = [(plane[name].address, plane[name].interface) for plane in self._planes if name in plane]
            peers, ports = samples(tables, needed.peers), needed.peer_ports if outgoing else needed.ports
        else:
            owns = [(self._inside[name].address, INTERFACE)] if name in self._inside else []
            peers = samples(tables, (at for other, at in self._inside_addresses if other != name))
            ports = self._overlay_ports[name]
        for (address, interface), peer, port in ((o, a, p) for o in owns for a in peers for p in ports):
            own = ip_address(address)
            if own.version == peer.version:
                ends = (own, peer) if outgoing else (peer, own)
                leaves = INTERFACE if traffic == RELAY else ""
                yield Packet(port.protocol, *ends, port.number, interface, outgoing, forwarded_to=leaves)

    @cached_property
    def _inside_addresses(self) -> list[tuple[str, Address]]:
        """A host that keeps its own address has two. Our rules for that one go when it has moved in."""
        advertised = ((name, own.address) for name, own in self._inside.items())
        return [(name, ip_address(at)) for name, at in (*inner_addresses(self.facts).items(), *advertised)]
