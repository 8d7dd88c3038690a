"""What would break BGP, and what is wrong with it. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import ip_network

from overweave.agent.routed_bgp import Bgp, of_family
from overweave.agent.routed_config import FLANNEL, Config
from overweave.core.findings import Finding, Severity, error, warning
from overweave.overlay.addresses import addresses
from overweave.overlay.doctor.engines import DEPLOY
from overweave.overlay.doctor.fault import Fault
from overweave.remote.facts.bgp import NAME, UNIT, BgpFacts, down
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.firewall.remedy import FORWARD_TO_DOCKER
from overweave.remote.steps import some
from overweave.remote.steps.bgp import SESSION_HINT

from . import slices
from .bgp import ORIGIN, announce, facts_of, interfaces_of, protocol, routers_of, sample, slice_for, wanted
from .deploy import RoutedPlanner

RECONNECT_SECONDS = 7.0
"""BIRD calls a silent router every five seconds."""
CUT_OFF = "its containers and the admitted networks don't reach each other"


def findings(facts: FleetFacts) -> Iterator[Finding]:
    """Before a deployment."""
    fleet, bgp = facts.fleet, wanted(facts.fleet, facts.hosts)
    if not bgp or addresses(facts)[1]:
        return
    if fleet.routed.mode == FLANNEL:
        seen = "beside flannel, the subnets and their masquerading are flannel's"
        yield error(
            "bgp.backend", seen, fix="write `bgp: false`, or deploy a routed network with a range of its own"
        )
        return
    if not fleet.network.ipv6 and (routers := of_family((one.address for one in bgp.routers), "::")):
        seen = f"the network has no IPv6 slices to announce to {some(routers)}"
        yield error("bgp.ipv6", seen, fix="deploy with --ipv6, or name only IPv4 addresses in `bgp:`")
        return
    plan, latest = RoutedPlanner(facts), slices.newest(fleet, facts.hosts)
    for one in bgp.admitted:
        if any(ip_network(one).subnet_of(ip_network(whole)) for whole in of_family(plan.shared.ranges, one)):  # type: ignore[arg-type]
            yield error("bgp.admit", f"{one} is a part of the network itself", fix="admit outside networks")
    if fleet.tunnel and not (latest and latest.bgp and latest.bgp.admitted == bgp.admitted):
        seen = f"packets between containers and {some(bgp.admitted)} are not encrypted"
        yield warning("bgp.encryption", seen, matters="the tunnel is only between the hosts")
    for name in plan.slices.numbers:
        host, config = facts.hosts[name], plan.config(name)
        yield from (*_routes(host, bgp), *_firewalld(host), *_program(host, config))
        if facts_of(host).runs and latest and latest.bgp == config.bgp:
            yield from (replace(one, severity=Severity.WARNING) for one in _sessions(host, bgp))


def _routes(host: HostFacts, bgp: Bgp) -> Iterator[Finding]:
    found = facts_of(host)
    routers = [router.address for router in routers_of(bgp, found)]
    if lost := [address for address in routers if address not in found.hops]:
        fix = "add a route, or correct `bgp: routers:`"
        yield error("bgp.route", f"it has no route to the router {some(lost)}", fix=fix, host=host.name)
        return
    interfaces = interfaces_of(bgp, found)
    for network in bgp.admitted:
        hop, router = found.hops.get(sample(network)), of_family(routers, network)[0]
        if not (hop and hop.interface in interfaces):
            via = found.hops[router]
            command = f"ip route replace {network} via {via.router or router} dev {via.interface}"
            yield warning(
                "bgp.route",
                f"its route to {network} does not go by {some(interfaces)}",
                matters="it learns no routes from the routers, so its containers' replies may be lost",
                fix=f"`{command}`, and in the host's network settings",
                host=host.name,
            )


def _firewalld(host: HostFacts) -> Iterator[Finding]:
    if host.running and facts_of(host).rejects:
        yield error(
            "bgp.firewalld",
            "its firewalld lacks the policy docker-forwarding, which Docker 27 and later add",
            matters="it rejects what the admitted networks send to containers",
            fix=FORWARD_TO_DOCKER,
            host=host.name,
        )


def _program(host: HostFacts, config: Config) -> Iterator[Finding]:
    found = facts_of(host)
    if found.is_foreign:
        yield warning(
            "bgp.daemon",
            f"it has a routing daemon of its own ({found.daemon}), which is left alone",
            matters=f"unless that announces the slice, {CUT_OFF}",
            fix=lines_to_add(config, found),
            host=host.name,
        )
    elif found.version.startswith("1.") or not (found.version or host.package_manager):
        seen = f"BGP needs BIRD 2 or later, and it has {found.version or 'none'}"
        yield error("bgp.program", seen, fix="install that, and leave its service disabled", host=host.name)


def lines_to_add(config: Config, found: BgpFacts) -> str:
    """For the host's own daemon. Sessions that it has already keep their settings."""
    assert config.bgp
    routers = routers_of(config.bgp, found)
    new = [router for router in routers if router.address not in found.peers]
    announced = {slice_for(config, one): f"ipv{6 if ':' in one.address else 4}" for one in routers}
    what, old = " and ".join(announced), [router.address for router in routers if router not in new]
    more = f"; let the filters for {some(old)} pass {what}" * bool(old)
    more += "; add the password to each new session, if it has one" * bool(new)
    if found.daemon.startswith("bird") and not found.version.startswith("1."):
        lines = [ORIGIN, *(protocol(config, router, found) for router in new)]
        return f"add `{' '.join(lines)}` to its bird.conf, and run `birdc configure`{more}"
    if found.daemon not in ("bgpd", "frr", "zebra"):
        return f"let it announce {what} from AS {config.bgp.asn} to {some(one.address for one in routers)}"
    lines, sessions = ["configure terminal"], [f"router bgp {config.bgp.asn}"]
    for router in new:
        sessions += [f"neighbor {router.address} remote-as {router.asn}"]
        is_far = router.address in found.hops and found.hops[router.address].router
        sessions += [f"neighbor {router.address} ebgp-multihop"] * bool(
            is_far and router.asn != config.bgp.asn
        )
    for own, family in announced.items():
        ip = family.removesuffix("v4")
        sessions += [f"address-family {family} unicast", f"network {own}"]
        for address in of_family((router.address for router in new), own):
            lines += [
                f"{ip} prefix-list overweave-out permit {own}",
                f"{ip} prefix-list overweave-in deny any",
            ]
            sessions += [f"neighbor {address} activate"]
            sessions += [f"neighbor {address} prefix-list overweave-{way} {way}" for way in ("in", "out")]
        sessions += ["exit-address-family"]
    words = (word for line in (*dict.fromkeys(lines), *sessions, "end", "write") for word in ("-c", line))
    return f"`{shlex.join(('vtysh', *words))}`{more}"


def _sessions(host: HostFacts, bgp: Bgp) -> Iterator[Finding]:
    found = facts_of(host)
    routers = [router.address for router in routers_of(bgp, found)]
    for address, state in (lost := down(found.sessions, routers)).items():
        effect = CUT_OFF if lost.keys() >= {*of_family(routers, address)} else "another router has to serve"
        seen = f"its BGP session with {address} is down"
        yield error("bgp.session", seen, matters=f"{effect} ({state})", fix=SESSION_HINT, host=host.name)


def faults(facts: FleetFacts) -> Iterator[Fault]:
    """Of a network in use."""
    bgp = wanted(facts.fleet, facts.hosts)
    for name, config in slices.configs(facts.fleet, facts.hosts).items():
        host, found = facts.hosts[name], facts_of(facts.hosts[name])
        if (config.bgp or Bgp())._replace(uplinks=()) != (bgp or Bgp())._replace(uplinks=()):
            whose = "the inventory's" if facts.fleet.bgp else "the others'"
            yield Fault(error("bgp.differs", f"its settings of BGP are not {whose}", fix=DEPLOY, host=name))
        elif bgp:
            yield from map(Fault, (*_routes(host, bgp), *_firewalld(host)))
            yield from _foreign(host, config, bgp) if found.is_foreign else _own(host, config, bgp)


def _foreign(host: HostFacts, config: Config, bgp: Bgp) -> Iterator[Fault]:
    found = facts_of(host)
    if lost := [one.address for one in routers_of(bgp, found) if one.address not in found.peers]:
        # Only a warning: it may announce the slice to others, or by another protocol.
        seen = f"its own routing daemon ({found.daemon}) has no BGP session with {some(lost)}"
        finding = warning("bgp.session", seen, fix=lines_to_add(config, found), host=host.name)
        yield Fault(finding, moment=RECONNECT_SECONDS)


def _own(host: HostFacts, config: Config, bgp: Bgp) -> Iterator[Fault]:
    found = facts_of(host)
    if found.runs:
        yield from (Fault(finding, moment=RECONNECT_SECONDS) for finding in _sessions(host, bgp))
    if found.runs and found.enabled:
        return
    # Without its file, only a deployment knows the password.
    steps = tuple(announce(host, config, found.password)) if found.config and found.version else ()
    fix = f"`fab repair` starts it; `journalctl -u {NAME}` shows what BIRD says" if steps else DEPLOY
    if found.runs:
        yield Fault(warning("bgp.program", f"{UNIT} does not start at boot", fix=fix, host=host.name), steps)
    else:
        yield Fault(
            error("bgp.program", f"{UNIT} does not run", matters=CUT_OFF, fix=fix, host=host.name), steps
        )
