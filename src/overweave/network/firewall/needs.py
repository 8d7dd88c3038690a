"""What each host's firewall has to let through, and where it does not. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from ipaddress import ip_address

from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED
from overweave.fleet.interface.advertise import Advertise
from overweave.fleet.interface.lookup import backend_of, describe_control_plane
from overweave.network.required_ports import (
    get_monitor_peer_port,
    list_required_ports_by_host,
    list_vxlan_udp_ports,
)
from overweave.network.tunnel.connections import list_unnamed_peers, predict_tunnel_connections
from overweave.network.underlay.addresses import choose_advertise_addresses, choose_underlay_addresses
from overweave.network.underlay.public_paths import find_public_sides
from overweave.network.underlay.tunnel_interface import get_tunnel_ips
from overweave.remote.facts.base.parsing import normalize_ip, normalize_ipv4
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.openings import ESP, IN, OUT, RELAY, TUNNEL_IN, TUNNEL_OUT, Openings
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.firewall.evaluate import PacketDrop, find_packet_drops, pick_sample_addresses
from overweave.remote.firewall.rules import Address, Packet


@frozen
class FirewallNeeds:
    """The traffic that each host's firewall has to let through."""

    facts: FleetFacts

    def compute_openings(self, name: str) -> Openings:
        """Return the peer addresses and ports that a host's firewall must allow. Which chains get the rules
        is decided later."""
        others = [other for other in self._source_addresses if other != name]
        peers = {address for other in others for address in self._source_addresses[other]}
        if self.has_unnamed_hosts and not self.facts.hosts[name].openings:
            peers.update(*(host.openings.peers for host in self.facts.hosts.values()))
        return Openings(
            peers=frozenset(peers - self._source_addresses.get(name, set())),
            ports=self._underlay_ports[name],
            peer_ports=frozenset().union(*{self._underlay_ports[other] for other in others}),
        )

    def list_traffic_kinds(self, name: str) -> tuple[str, ...]:
        """Return the kinds of traffic that a host must allow: in, out, through the tunnel, and relayed."""
        if not self.facts.fleet.tunnel:
            return (IN, OUT)
        return (IN, OUT, TUNNEL_IN, TUNNEL_OUT, *([RELAY] if name in self._relays else []))

    def find_drops(self, name: str, needed: Openings) -> Iterator[tuple[PacketDrop, str]]:
        """Yield each chain of a host that drops needed packets, with the kind of traffic. A drop is marked as
        certain unless a rule that can't be judged might let the packet pass."""
        firewall = self.facts.machines[name].firewall
        # The tunnel itself lets what it relays through the engine's table.
        engine_table = (firewall.tool, "ip", "filter")
        for traffic in self.list_traffic_kinds(name):
            tables = [
                t for t in firewall.tables if traffic != RELAY or (t.tool, t.family, t.name) != engine_table
            ]
            for packet in self._iter_sample_packets(name, traffic, needed):
                for dropped in find_packet_drops(tables, packet, skip_unknown=True):
                    certain = any(drop.certain for drop in find_packet_drops([dropped.table], packet))
                    yield replace(dropped, certain=certain), traffic

    @cached_property
    def has_unnamed_hosts(self) -> bool:
        """Whether the network has, or may have, member hosts that are not in this run's host list."""
        facts, backend = self.facts, backend_of(self.facts.fleet)
        if not describe_control_plane(facts).knows_all_members:
            return any(backend.is_member(facts.hosts[name]) for name in facts.fleet.names)
        return bool(
            describe_control_plane(facts).unnamed_engines
            or (facts.fleet.tunnel and list_unnamed_peers(facts))
        )

    @cached_property
    def _relays(self) -> frozenset[str]:
        """The hosts that will forward tunnel traffic between hosts that can't reach each other directly."""
        return predict_tunnel_connections(self.facts).relays

    @cached_property
    def _addresses_by_plane(self) -> tuple[Mapping[str, Advertise], ...]:
        """The hosts' addresses outside any tunnel: one mapping for data traffic, and a second if Swarm's
        control traffic uses other addresses."""
        underlay = choose_underlay_addresses(self.facts)[0]
        control = (
            underlay
            if self.facts.fleet.tunnel
            else backend_of(self.facts.fleet).control_addresses(self.facts)
        )
        return (underlay,) if control == underlay else (underlay, control)

    @cached_property
    def _advertised(self) -> Mapping[str, Advertise]:
        """The address that each host advertises to the others, by host name."""
        return choose_advertise_addresses(self.facts)[0]

    @cached_property
    def _source_addresses(self) -> dict[str, set[Address]]:
        """The addresses from which each host's packets may arrive: its own, and that of a router in front of
        it."""
        facts, backend = self.facts, backend_of(self.facts.fleet)
        known = [
            {name: advertise.address for name, advertise in plane.items()}
            for plane in self._addresses_by_plane
        ]
        if facts.fleet.tunnel:
            reached = {name: facts.hosts[name] for name in facts.fleet.names}
            known += [
                find_public_sides(facts),
                {n: h.reached_at for n, h in reached.items() if h.is_behind(normalize_ipv4(h.reached_at))},
                {host.name: normalize_ipv4(host.endpoint.rpartition(":")[0]) for host in facts.fleet.hosts},
            ]
        else:
            known += [backend.routers(facts), backend.routers(facts, control=True)]
        return {
            name: {
                ip_address(address) for by_host in known if (address := normalize_ip(by_host.get(name, "")))
            }
            for name in facts.fleet.names
        }

    @cached_property
    def _underlay_ports(self) -> dict[str, frozenset[Port]]:
        """The ports that each host's peers have to reach outside of any tunnel."""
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
        """The ports that the network needs on each host: for VXLAN, the control plane and any monitor."""
        monitors = get_monitor_peer_port(self.facts)
        common_ports = {*list_vxlan_udp_ports(self.facts), *([monitors.port] if monitors else [])}
        return {
            name: frozenset(common_ports | {need.port for need in needs if need.vital})
            for name, needs in list_required_ports_by_host(self.facts).items()
        }

    def _iter_sample_packets(self, name: str, traffic: str, needed: Openings) -> Iterator[Packet]:
        """Yield representative packets of one kind of traffic, to evaluate a host's firewall rules
        against."""
        tables, outgoing = self.facts.machines[name].firewall.tables, traffic in (OUT, TUNNEL_OUT)
        if traffic in (IN, OUT):
            local_ends = [
                (plane[name].address, plane[name].interface)
                for plane in self._addresses_by_plane
                if name in plane
            ]
            peers, ports = (
                pick_sample_addresses(tables, needed.peers),
                needed.peer_ports if outgoing else needed.ports,
            )
        else:
            local_ends = [(self._advertised[name].address, INTERFACE)] if name in self._advertised else []
            peers = pick_sample_addresses(
                tables, (inner_address for other, inner_address in self._tunnel_addresses if other != name)
            )
            ports = self._overlay_ports[name]
        for (address, interface), peer, port in ((o, a, p) for o in local_ends for a in peers for p in ports):
            local_address = ip_address(address)
            if local_address.version == peer.version:
                ends = (local_address, peer) if outgoing else (peer, local_address)
                out_interface = INTERFACE if traffic == RELAY else ""
                yield Packet(
                    port.protocol, *ends, port.number, interface, outgoing, forwarded_to=out_interface
                )

    @cached_property
    def _tunnel_addresses(self) -> list[tuple[str, Address]]:
        """The (host, address) pairs used inside the WireGuard tunnel. A host that keeps advertising its
        underlay address has two; Overweave's rules for that address are removed once the host's traffic uses
        the tunnel."""
        advertised = ((name, advertise.address) for name, advertise in self._advertised.items())
        return [
            (name, ip_address(address))
            for name, address in (*get_tunnel_ips(self.facts).items(), *advertised)
        ]
