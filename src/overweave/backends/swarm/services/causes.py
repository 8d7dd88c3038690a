"""Why paths to a service are red: what kernels, firewalls and the ingress network explain."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from ipaddress import ip_address

from overweave.core.findings import Severity
from overweave.core.frozen import frozen
from overweave.overlay.addresses import addresses
from overweave.overlay.preflight import firewall
from overweave.overlay.session import Session
from overweave.remote.facts.firewall import Firewall
from overweave.remote.facts.machine import gather_machine
from overweave.remote.facts.question import ask_all
from overweave.remote.facts.swarm.balancer import GET_IPVS, HAS_IPVS
from overweave.remote.firewall.evaluate import Dropped, drops
from overweave.remote.firewall.remedy import describe_rule, remedy
from overweave.remote.firewall.rules import Packet, Table
from overweave.remote.steps.networks import GATEWAY_BRIDGE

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


@frozen
class Published:
    """A TCP port of a host. ``target`` is the task's port, 0 for the routing mesh, which keeps the number."""

    port: int
    target: int = 0
    bridge: str = GATEWAY_BRIDGE


def no_ipvs(hosts: Iterable[str]) -> str:
    return (
        f"the kernel of {', '.join(hosts)} has no IPVS, which virtual addresses and the routing mesh need: "
        f"{GET_IPVS}"
    )


def without_ipvs(session: Session) -> tuple[str, ...]:
    has = session.each(session.hosts, lambda n: ask_all(session.hosts[n], HAS_IPVS)[HAS_IPVS])
    return tuple(name for name in session.hosts if has.values.get(name) is False)


def firewalls(
    session: Session, site: Site, ports: Mapping[str, Collection[Published]], no_mesh: Collection[str]
) -> tuple[str, ...]:
    """The rules that drop the overlays' own ports, or the ``ports`` that each host publishes.

    ``no_mesh``: hosts without IPVS. Their engines never open the mesh's ports, and no rule is to blame.
    """
    ports = {host: [p for p in its if p.target or host not in no_mesh] for host, its in ports.items()}
    chosen, _ = addresses(site.facts)
    machines = session.each(
        chosen, lambda name: gather_machine(session.hosts[name], site.facts.hosts[name], clock=session.clock)
    ).values
    facts = replace(site.facts, machines=machines)
    below = (*firewall.tunnel_port(facts), *firewall.rules(facts))
    found = [(one.host, one.seen, one.fix) for one in below if one.severity is Severity.ERROR]
    for host, machine in machines.items():
        own = firewall.own_address(facts.hosts[host], chosen[host].address)
        by_rule: dict[str, tuple[Dropped, list[Packet]]] = {}
        for drop, packet in _dropped(site, host, machine.firewall, chosen[host].interface, ports):
            by_rule.setdefault(describe_rule(drop), (drop, []))[1].append(packet)
        for rule, (drop, packets) in by_rule.items():
            what = ", ".join(dict.fromkeys(f"{p.protocol} {p.port}" for p in packets))
            fix = remedy(drop, packets, own=own, firewall=machine.firewall)
            found.append((host, f"{rule} {'drops' if drop.certain else 'may drop'} {what}", fix))
    return tuple(f"on {host}, {seen}: `{fix}` on {host}" for host, seen, fix in found)


def _dropped(
    site: Site, host: str, rules: Firewall, interface: str, ports: Mapping[str, Collection[Published]]
) -> Iterator[tuple[Dropped, Packet]]:
    """What the host drops of its calls to published ports, and of the calls to its own."""
    here = ip_address(site.addresses[host])
    for peer in (name for name in site.addresses if name != host):
        there = ip_address(site.address(peer, caller=host))
        for port in ports.get(peer, ()):
            call = Packet("tcp", here, there, port.port, interface, outgoing=True)
            yield from ((drop, call) for drop in drops(rules.tables, call) if drop.certain)
        for port in ports.get(host, ()):
            yield from _drops_published(rules.tables, Packet("tcp", there, here, port.port, interface), port)


def _drops_published(
    tables: Sequence[Table], packet: Packet, to: Published
) -> Iterator[tuple[Dropped, Packet]]:
    """Each drop, with the packet as the rule sees it. The engine rewrites the destination and forwards the
    packet to a bridge, so it meets the rules for forwarded packets, not those for the host's own ports."""
    yield from (
        (drop, packet) for drop in drops(tables, packet) if drop.certain and drop.chain.hook != "input"
    )
    unknown = type(packet.destination)(0)
    forwarded = replace(
        packet, destination=unknown, port=to.target or to.port, forwarded_to=to.bridge, dnat=True
    )
    for drop in drops(tables, forwarded):
        # Docker's manual has users match the first port with --ctorigdstport, which is not judged.
        if drop.certain or (drop.rule and str(packet.port) in drop.rule.text.split()):
            yield drop, forwarded
