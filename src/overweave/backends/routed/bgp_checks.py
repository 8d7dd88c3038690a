"""What would break BGP, and what is wrong with it. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import ip_network

from overweave.agent.model.routed_bgp import BgpConfig, filter_same_family
from overweave.agent.model.routed_config import FLANNEL, RoutedConfig
from overweave.checks.doctor.engines import DEPLOY_HINT
from overweave.core.findings import Finding, Severity, error, warning
from overweave.fleet.fault import Fault
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.firewall.remedy import FORWARD_TO_DOCKER
from overweave.remote.steps import abbreviate_names

from . import slices
from .bgp import (
    SLICE_ORIGIN_PROTOCOL,
    format_bird_session,
    get_announced_slice,
    get_bgp_facts,
    list_uplink_interfaces,
    pick_sample_address,
    plan_announcement,
    resolve_bgp_settings,
    select_routers,
)
from .deploy import RoutedPlanner
from .facts.bgp import NAME, UNIT, BgpFacts, find_down_sessions
from .steps.bgp import SESSION_HINT

RECONNECT_SECONDS = 7.0
"""BIRD calls a silent router every five seconds."""
CUT_OFF_IMPACT = "its containers and the admitted networks don't reach each other"


def check_bgp_preconditions(facts: FleetFacts) -> Iterator[Finding]:
    """Yield what would break BGP, before a deployment."""
    fleet, bgp = facts.fleet, resolve_bgp_settings(facts.fleet, facts.hosts)
    if not bgp or choose_advertise_addresses(facts)[1]:
        return
    if fleet.routed.mode == FLANNEL:
        message = "beside flannel, the subnets and their masquerading are flannel's"
        yield error(
            "bgp.backend",
            message,
            fix="write `bgp: false`, or deploy a routed network with a range of its own",
        )
        return
    if not fleet.network.ipv6 and (
        routers := filter_same_family((item.address for item in bgp.routers), "::")
    ):
        message = f"the network has no IPv6 slices to announce to {abbreviate_names(routers)}"
        yield error("bgp.ipv6", message, fix="deploy with --ipv6, or name only IPv4 addresses in `bgp:`")
        return
    planner, latest = RoutedPlanner(facts), slices.find_newest_config(fleet, facts.hosts)
    for one in bgp.admitted:
        if any(
            ip_network(one).subnet_of(ip_network(network_range))  # type: ignore[arg-type]
            for network_range in filter_same_family(planner.shared.ranges, one)
        ):
            yield error("bgp.admit", f"{one} is a part of the network itself", fix="admit outside networks")
    if fleet.tunnel and not (latest and latest.bgp and latest.bgp.admitted == bgp.admitted):
        message = f"packets between containers and {abbreviate_names(bgp.admitted)} are not encrypted"
        yield warning("bgp.encryption", message, matters="the tunnel is only between the hosts")
    for name in planner.slices.numbers:
        host, config = facts.hosts[name], planner.build_host_config(name)
        yield from (
            *_check_routes(host, bgp),
            *_check_firewalld_forwarding(host),
            *_check_routing_daemon(host, config),
        )
        if get_bgp_facts(host).runs and latest and latest.bgp == config.bgp:
            yield from (replace(item, severity=Severity.WARNING) for item in _check_sessions_up(host, bgp))


def _check_routes(host: HostFacts, bgp: BgpConfig) -> Iterator[Finding]:
    """Check the host's routes to its BGP routers, and to the outside networks that may reach its
    containers."""
    bgp_facts = get_bgp_facts(host)
    routers = [router.address for router in select_routers(bgp, bgp_facts)]
    if unreachable := [address for address in routers if address not in bgp_facts.hops]:
        fix = "add a route, or correct `bgp: routers:`"
        yield error(
            "bgp.route",
            f"it has no route to the router {abbreviate_names(unreachable)}",
            fix=fix,
            host=host.name,
        )
        return
    interfaces = list_uplink_interfaces(bgp, bgp_facts)
    for network in bgp.admitted:
        hop, router = (
            bgp_facts.hops.get(pick_sample_address(network)),
            filter_same_family(routers, network)[0],
        )
        if not (hop and hop.interface in interfaces):
            router_hop = bgp_facts.hops[router]
            command = (
                f"ip route replace {network} via {router_hop.router or router} dev {router_hop.interface}"
            )
            yield warning(
                "bgp.route",
                f"its route to {network} does not go by {abbreviate_names(interfaces)}",
                matters="it learns no routes from the routers, so its containers' replies may be lost",
                fix=f"`{command}`, and in the host's network settings",
                host=host.name,
            )


def _check_firewalld_forwarding(host: HostFacts) -> Iterator[Finding]:
    if host.running and get_bgp_facts(host).rejects:
        yield error(
            "bgp.firewalld",
            "its firewalld lacks the policy docker-forwarding, which Docker 27 and later add",
            matters="it rejects what the admitted networks send to containers",
            fix=FORWARD_TO_DOCKER,
            host=host.name,
        )


def _check_routing_daemon(host: HostFacts, config: RoutedConfig) -> Iterator[Finding]:
    """Warn if the host runs a routing daemon of its own, and yield an error if BIRD is too old or can't be
    installed."""
    bgp_facts = get_bgp_facts(host)
    if bgp_facts.is_foreign:
        yield warning(
            "bgp.daemon",
            f"it has a routing daemon of its own ({bgp_facts.daemon}), which is left alone",
            matters=f"unless that announces the slice, {CUT_OFF_IMPACT}",
            fix=format_foreign_daemon_hint(config, bgp_facts),
            host=host.name,
        )
    elif bgp_facts.version.startswith("1.") or not (bgp_facts.version or host.package_manager):
        message = f"BGP needs BIRD 2 or later, and it has {bgp_facts.version or 'none'}"
        yield error(
            "bgp.program", message, fix="install that, and leave its service disabled", host=host.name
        )


def format_foreign_daemon_hint(config: RoutedConfig, bgp_facts: BgpFacts) -> str:
    """Return advice on what to add to a routing daemon that Overweave does not manage, so that it announces
    the host's container subnet. Existing BGP sessions keep their settings."""
    assert config.bgp
    routers = select_routers(config.bgp, bgp_facts)
    new_routers = [router for router in routers if router.address not in bgp_facts.peers]
    announced = {
        get_announced_slice(config, peer): f"ipv{6 if ':' in peer.address else 4}" for peer in routers
    }
    prefixes, existing_peers = (
        " and ".join(announced),
        [router.address for router in routers if router not in new_routers],
    )
    extra_advice = (
        f"; let the filters for {abbreviate_names(existing_peers)} pass {prefixes}" if existing_peers else ""
    )
    extra_advice += "; add the password to each new session, if it has one" if new_routers else ""
    if bgp_facts.daemon.startswith("bird") and not bgp_facts.version.startswith("1."):
        lines = [
            SLICE_ORIGIN_PROTOCOL,
            *(format_bird_session(config, router, bgp_facts) for router in new_routers),
        ]
        return f"add `{' '.join(lines)}` to its bird.conf, and run `birdc configure`{extra_advice}"
    if bgp_facts.daemon not in ("bgpd", "frr", "zebra"):
        return (
            f"let it announce {prefixes} from AS {config.bgp.asn} to "
            f"{abbreviate_names(peer.address for peer in routers)}"
        )
    lines, sessions = ["configure terminal"], [f"router bgp {config.bgp.asn}"]
    for router in new_routers:
        sessions += [f"neighbor {router.address} remote-as {router.asn}"]
        is_multihop = router.address in bgp_facts.hops and bgp_facts.hops[router.address].router
        sessions += (
            [f"neighbor {router.address} ebgp-multihop"]
            if is_multihop and router.asn != config.bgp.asn
            else []
        )
    for prefix, family in announced.items():
        ip = family.removesuffix("v4")
        sessions += [f"address-family {family} unicast", f"network {prefix}"]
        for address in filter_same_family((router.address for router in new_routers), prefix):
            lines += [
                f"{ip} prefix-list overweave-out permit {prefix}",
                f"{ip} prefix-list overweave-in deny any",
            ]
            sessions += [f"neighbor {address} activate"]
            sessions += [
                f"neighbor {address} prefix-list overweave-{direction} {direction}"
                for direction in ("in", "out")
            ]
        sessions += ["exit-address-family"]
    words = (word for line in (*dict.fromkeys(lines), *sessions, "end", "write") for word in ("-c", line))
    return f"`{shlex.join(('vtysh', *words))}`{extra_advice}"


def _check_sessions_up(host: HostFacts, bgp: BgpConfig) -> Iterator[Finding]:
    bgp_facts = get_bgp_facts(host)
    routers = [router.address for router in select_routers(bgp, bgp_facts)]
    for address, state in (down_sessions := find_down_sessions(bgp_facts.sessions, routers)).items():
        effect = (
            CUT_OFF_IMPACT
            if down_sessions.keys() >= {*filter_same_family(routers, address)}
            else "another router has to serve"
        )
        message = f"its BGP session with {address} is down"
        yield error("bgp.session", message, matters=f"{effect} ({state})", fix=SESSION_HINT, host=host.name)


def find_bgp_faults(facts: FleetFacts) -> Iterator[Fault]:
    """Yield the BGP faults of a network in use."""
    bgp = resolve_bgp_settings(facts.fleet, facts.hosts)
    for name, config in slices.collect_configs(facts.fleet, facts.hosts).items():
        host, bgp_facts = facts.hosts[name], get_bgp_facts(facts.hosts[name])
        if (config.bgp or BgpConfig())._replace(uplinks=()) != (bgp or BgpConfig())._replace(uplinks=()):
            reference = "the inventory's" if facts.fleet.bgp else "the others'"
            yield Fault(
                error("bgp.differs", f"its settings of BGP are not {reference}", fix=DEPLOY_HINT, host=name)
            )
        elif bgp:
            yield from map(Fault, (*_check_routes(host, bgp), *_check_firewalld_forwarding(host)))
            yield from (
                _find_foreign_daemon_faults(host, config, bgp)
                if bgp_facts.is_foreign
                else _find_managed_bird_faults(host, config, bgp)
            )


def _find_foreign_daemon_faults(host: HostFacts, config: RoutedConfig, bgp: BgpConfig) -> Iterator[Fault]:
    """Warn if a routing daemon that Overweave does not manage lacks a BGP session with one of the routers."""
    bgp_facts = get_bgp_facts(host)
    if missing_peers := [
        router.address for router in select_routers(bgp, bgp_facts) if router.address not in bgp_facts.peers
    ]:
        # Only a warning: it may announce the slice to others, or by another protocol.
        message = (
            f"its own routing daemon ({bgp_facts.daemon}) has no BGP session with "
            f"{abbreviate_names(missing_peers)}"
        )
        finding = warning(
            "bgp.session", message, fix=format_foreign_daemon_hint(config, bgp_facts), host=host.name
        )
        yield Fault(finding, moment=RECONNECT_SECONDS)


def _find_managed_bird_faults(host: HostFacts, config: RoutedConfig, bgp: BgpConfig) -> Iterator[Fault]:
    """Yield faults if the BIRD that Overweave set up is stopped, is disabled, or has sessions down."""
    bgp_facts = get_bgp_facts(host)
    if bgp_facts.runs:
        yield from (Fault(finding, moment=RECONNECT_SECONDS) for finding in _check_sessions_up(host, bgp))
    if bgp_facts.runs and bgp_facts.enabled:
        return
    # Without its file, only a deployment knows the password.
    steps = (
        tuple(plan_announcement(host, config, bgp_facts.password))
        if bgp_facts.config and bgp_facts.version
        else ()
    )
    fix = (
        f"`overweave repair` starts it; `journalctl -u {NAME}` shows what BIRD says" if steps else DEPLOY_HINT
    )
    if bgp_facts.runs:
        yield Fault(warning("bgp.program", f"{UNIT} does not start at boot", fix=fix, host=host.name), steps)
    else:
        yield Fault(
            error("bgp.program", f"{UNIT} does not run", matters=CUT_OFF_IMPACT, fix=fix, host=host.name),
            steps,
        )
