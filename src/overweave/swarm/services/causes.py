"""Why ways to a service are red: what kernels, firewalls and the ingress network explain."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface

from overweave.core.parallel import each
from overweave.core.printable import one_line
from overweave.overlay.addresses import Advertise, addresses, vxlan_port
from overweave.overlay.session import Session
from overweave.overlay.swarm_mode.endpoints import control_addresses, routers
from overweave.remote.facts import firewall
from overweave.remote.facts.firewall import Firewall
from overweave.remote.facts.question import ask_all
from overweave.remote.facts.swarm.balancer import GET_IPVS, HAS_IPVS
from overweave.remote.firewall.judge import Dropped, drops
from overweave.remote.firewall.remedy import remedy
from overweave.remote.firewall.rules import Packet
from overweave.remote.gossip.exchange import PORT as GOSSIP_PORT

from .published import Published, drops_published
from .site import Site

NO_INGRESS = (
    "the swarm has no ingress network, which the routing mesh needs: run `docker network create "
    "--driver overlay --ingress ingress` on a manager; --publish mode=host works without it"
)
TOO_LARGE = (
    "small packets pass the routing mesh and large ones don't: run `fab preflight` to measure the MTU "
    "between the hosts; the ingress network assumes 1500 unless it was created with "
    "--opt com.docker.network.driver.mtu"
)
BELOW = (
    "run `fab validate-overlay` to test the network below the services, and `fab preflight` to find firewall "
    "rules that drop a port"
)


def no_ipvs(hosts: Iterable[str]) -> str:
    return (
        f"the kernel of {', '.join(hosts)} has no IPVS, which virtual addresses and the routing mesh need: "
        f"{GET_IPVS}"
    )


def without_ipvs(session: Session) -> tuple[str, ...]:
    """Hosts whose kernel has no IPVS."""
    has = each(session.hosts, lambda n: ask_all(session.hosts[n], HAS_IPVS)[HAS_IPVS], cancel=session.cancel)
    return tuple(name for name in session.hosts if has.values.get(name) is False)


def firewalls(
    session: Session, site: Site, ports: Mapping[str, Collection[Published]], no_mesh: Collection[str]
) -> tuple[str, ...]:
    """The rules that drop the overlays' own ports, or the ``ports`` that each host publishes.

    ``no_mesh``: hosts without IPVS. Their engines never open the mesh's ports, and no rule is to blame.
    """
    ports = {host: [p for p in its if p.target or host not in no_mesh] for host, its in ports.items()}
    chosen, _ = addresses(site.facts)
    control, control_routers = control_addresses(site.facts), routers(site.facts, control=True)
    frames, gossip = [("udp", vxlan_port(site.facts))], [("tcp", GOSSIP_PORT), ("udp", GOSSIP_PORT)]

    def look(host: str) -> list[str]:
        rules = ask_all(session.hosts[host], firewall.QUESTION)[firewall.QUESTION]
        dropped = [
            *_dropped(host, rules, chosen, site.routers, frames, ports),
            *_dropped(host, rules, control, control_routers, gossip, {}),
        ]
        return list(_sentences(host, rules, chosen[host], dropped))

    found = each(chosen, look, cancel=session.cancel).values
    return tuple(line for host in chosen for line in found.get(host, ()))


def _dropped(
    host: str,
    rules: Firewall,
    chosen: Mapping[str, Advertise],
    behind: Mapping[str, str],
    own: Iterable[tuple[str, int]],
    ports: Mapping[str, Collection[Published]],
) -> Iterator[tuple[Dropped, Packet]]:
    here, interface = IPv4Address(chosen[host].address), chosen[host].interface
    for peer in (name for name in chosen if name != host):
        there = IPv4Address(behind.get(peer, chosen[peer].address))
        coming, going = (
            Packet("tcp", there, here, 0, interface),
            Packet("tcp", here, there, 0, interface, True),
        )
        packets = [replace(p, protocol=kind, port=port) for kind, port in own for p in (coming, going)]
        packets += [replace(going, port=port.port) for port in ports.get(peer, ())]
        yield from ((drop, p) for p in packets for drop in drops(rules.tables, p) if drop.certain)
        for port in ports.get(host, ()):
            yield from drops_published(rules.tables, replace(coming, port=port.port), port)


def _sentences(
    host: str, rules: Firewall, own: Advertise, dropped: Iterable[tuple[Dropped, Packet]]
) -> Iterator[str]:
    by_rule: dict[tuple[str, str], tuple[Dropped, list[Packet]]] = {}
    for drop, packet in dropped:
        chain = one_line(drop.chain.name, 60)
        rule = f"`{one_line(drop.rule.text, 200)}`" if drop.rule else f"the policy of {chain}"
        by_rule.setdefault((rule, chain), (drop, []))[1].append(packet)
    for (rule, _), (drop, packets) in by_rule.items():
        fix = remedy(drop, packets, own=IPv4Interface(own.address), tool=rules.tool)
        what = ", ".join(dict.fromkeys(f"{p.protocol.upper()} {p.port}" for p in packets))
        yield f"on {host}, {rule} {'drops' if drop.certain else 'may drop'} {what}: `{fix}` on {host}"
