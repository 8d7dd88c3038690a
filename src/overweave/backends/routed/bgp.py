"""Plans the BIRD that announces each host's slice to the site's routers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_network

from overweave.agent.model.routed_bgp import BgpConfig, Router, Uplink, filter_same_family
from overweave.agent.model.routed_config import BRIDGE, TUNNEL_DEVICE, RoutedConfig
from overweave.core.command import Secret
from overweave.core.model import Fleet
from overweave.fleet.session import Session
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import RemoveFile, Stage, Step

from . import slices
from .facts.bgp import PACKAGES, BgpFacts, make_bgp_session_name, question
from .facts.routed import RoutedFacts
from .steps.bgp import InstallBird, RemoveBgp, RemoveBird, RunBgp, render_bgp_unit

SLICE_ORIGIN_PROTOCOL = f'protocol direct overweave_slice {{ ipv4; ipv6; interface "{BRIDGE}"; }}'
"""The BIRD protocol that originates the route to the host's slice.

Unlike a static route, this does no harm in a BIRD that exports to the kernel.
"""


def resolve_bgp_settings(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> BgpConfig | None:
    """Return the inventory's BGP settings, or else those that the hosts have; None without routers."""
    latest = slices.find_newest_config(fleet, hosts)
    bgp = fleet.bgp or (latest.bgp if latest else None)
    return bgp if bgp and bgp.routers else None


def pick_sample_address(network: str) -> str:
    """Return one address inside the CIDR ``network``, with which to look up the route to that network."""
    parsed = ip_network(network)
    return str(parsed[-2 if parsed.num_addresses > 1 else 0])


def gather_bgp_facts(session: Session, hosts: Mapping[str, HostFacts]) -> dict[str, HostFacts]:
    """Query each host's BGP state, and return the hosts' facts with it added."""
    bgp = resolve_bgp_settings(session.fleet, hosts) or BgpConfig()
    query = question([*(router.address for router in bgp.routers), *map(pick_sample_address, bgp.admitted)])
    bgp_by_host = session.each(session.fleet.names, lambda n: ask_all(session.hosts[n], query)[query]).all()
    return {n: host.with_part(RoutedFacts, bgp=bgp_by_host.get(n)) for n, host in hosts.items()}


def get_bgp_facts(host: HostFacts) -> BgpFacts:
    return host.part(RoutedFacts).bgp or BgpFacts()


def select_routers(bgp: BgpConfig, bgp_facts: BgpFacts) -> list[Router]:
    """Return the BGP routers that a host peers with: per address family the directly connected routers, or
    all if there are none.

    This lets hosts in each rack peer with that rack's routers.
    """
    on_link = [router.address for router in bgp.routers if _is_on_link(router, bgp_facts)]
    return [
        candidate
        for candidate in bgp.routers
        if candidate.address in on_link or not filter_same_family(on_link, candidate.address)
    ]


def _is_on_link(router: Router, bgp_facts: BgpFacts) -> bool:
    return router.address in bgp_facts.hops and not bgp_facts.hops[router.address].router


def list_uplink_interfaces(bgp: BgpConfig, bgp_facts: BgpFacts) -> tuple[str, ...]:
    hops = (bgp_facts.hops.get(router.address) for router in select_routers(bgp, bgp_facts))
    return tuple(sorted({hop.interface for hop in hops if hop}))


def build_shared_bgp(facts: FleetFacts, assigned: slices.SliceAssignment) -> BgpConfig | None:
    """Return the BGP settings that all hosts share, including each host's interfaces towards the routers;
    None if BGP is off."""
    if not (bgp := resolve_bgp_settings(facts.fleet, facts.hosts)):
        return None
    latest, admitted = (
        slices.find_newest_config(facts.fleet, facts.hosts),
        [ip_network(entry) for entry in bgp.admitted],
    )
    unnamed_numbers = {member.number for member in assigned.others}
    uplinks = [
        entry
        for entry in (latest.bgp.uplinks if latest and latest.bgp else ())
        if entry.number in unnamed_numbers
    ]
    for name, number in assigned.numbers.items():
        host = facts.hosts[name]
        host_interfaces = [i for i in host.interfaces.all if not i.is_dockers and i.name != TUNNEL_DEVICE]
        # Not the temporary addresses of IPv6, which come last: they would change the settings every day.
        addresses = [
            *(a.ip for i in host_interfaces for a in i.addresses),
            *(a.ip for i in host_interfaces for a in i.addresses6[:1]),
        ]
        admitted_addresses = sorted({str(a) for a in addresses if any(a in network for network in admitted)})
        uplinks.append(
            Uplink(number, list_uplink_interfaces(bgp, get_bgp_facts(host)), tuple(admitted_addresses))
        )
    return bgp._replace(uplinks=tuple(sorted(uplinks)))


def get_announced_slice(config: RoutedConfig, router: Router) -> str:
    """Return the host's container subnet to announce to ``router``; "" if the network lacks the router's
    address family."""
    return next(iter(filter_same_family(map(str, config.slices(config.number)), router.address)), "")


def format_bird_session(
    config: RoutedConfig, router: Router, bgp_facts: BgpFacts, password: Secret | None = None
) -> str:
    """Format a BGP session in BIRD's language, on one line."""
    assert config.bgp
    routes = f"import none; export where net = {get_announced_slice(config, router)}; next hop self;"
    settings = (
        f"local as {config.bgp.asn}; neighbor {router.address} as {router.asn};",
        "direct;" if _is_on_link(router, bgp_facts) else "multihop;",
        f'password "{password.reveal()}";' if password else "",
        "connect delay time 1; connect retry time 5; error wait time 1, 16;",
        f"ipv{6 if ':' in router.address else 4} {{ {routes} }};",
    )
    return f"protocol bgp {make_bgp_session_name(router.address)} {{ {' '.join(filter(None, settings))} }}"


def _resolve_password(facts: FleetFacts) -> Secret | None:
    """Return the inventory's BGP password, or the hosts' most common one if the inventory has no BGP
    settings."""
    if facts.fleet.bgp:
        return facts.fleet.bgp_password
    all_bgp_facts = (get_bgp_facts(facts.hosts[name]) for name in facts.fleet.names)
    return next(
        (
            password
            for password, _ in Counter(
                bgp_facts.password for bgp_facts in all_bgp_facts if bgp_facts.config
            ).most_common(1)
        ),
        None,
    )


def plan_announcement(host: HostFacts, config: RoutedConfig, password: Secret | None) -> Iterator[Step]:
    """Yield the steps that install and run BIRD to announce the host's container subnet over BGP."""
    bgp_facts = get_bgp_facts(host)
    if not config.bgp or bgp_facts.is_foreign:
        return
    if not bgp_facts.version:
        package = "bird2" if host.package_manager == "apt-get" else "bird"
        yield InstallBird(host.name, "it announces the host's slice", host.package_manager, (package,))
    routers = select_routers(config.bgp, bgp_facts)
    lines = (
        "# Written by Overweave.",
        "log stderr { info, remote, warning, error, auth, fatal, bug };",
        f"router id {config.gateways(config.number)[0]};",
        "protocol device {}",
        SLICE_ORIGIN_PROTOCOL,
        *(format_bird_session(config, router, bgp_facts, password) for router in routers),
    )
    text = Secret("\n".join(lines) + "\n")
    reasons = {
        "the routers need a route to the host's containers": not bgp_facts.there,
        "its settings have changed": text != bgp_facts.config,
        "its unit is not that of this version": bgp_facts.unit != render_bgp_unit(),
        "it does not run": not bgp_facts.runs,
        "it is disabled": not bgp_facts.enabled,
    }
    if why := next((reason for reason, holds in reasons.items() if holds), ""):
        announced = tuple(dict.fromkeys(get_announced_slice(config, router) for router in routers))
        yield RunBgp(
            host.name, why, text, announced, tuple(peer.address for peer in routers), bgp_facts.there
        )


def plan_bgp_removal(host: HostFacts, why: str) -> Iterator[Step]:
    bgp_facts = get_bgp_facts(host)
    if bgp_facts.there or (host.part(RoutedFacts).has_bgp_files and not bgp_facts.has_packages):
        yield RemoveBgp(host.name, why)
    if bgp_facts.has_packages and bgp_facts.daemon.startswith("bird"):
        yield RemoveFile(host.name, "BIRD stays, because somebody else uses it", PACKAGES, with_folder=True)
    elif bgp_facts.has_packages:
        yield RemoveBird(host.name, "BGP needed it", host.package_manager, ("BIRD",))


def add_bgp_stages(
    stages: Sequence[Stage], facts: FleetFacts, configs: Mapping[str, RoutedConfig]
) -> list[Stage]:
    """Return a deployment's ``stages``, preceded by a stage that starts BGP and followed by one that
    removes it where it is no longer wanted. ``configs`` has each host's wanted settings.

    Containers that send without NAT need the routers to know their subnets. So BGP must start before NAT
    is turned off, and stop only after NAT is back.
    """
    hosts, password = facts.hosts, _resolve_password(facts)
    start_steps = (
        step for name, config in configs.items() for step in plan_announcement(hosts[name], config, password)
    )
    hosts_without_bgp = (hosts[name] for name, config in configs.items() if not config.bgp)
    removal_steps = (
        step for host in hosts_without_bgp for step in plan_bgp_removal(host, "BGP is turned off")
    )
    return [Stage("bgp", tuple(start_steps)), *stages, Stage("end of bgp", tuple(removal_steps))]
