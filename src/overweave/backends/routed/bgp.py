"""Plans the BIRD that announces each host's slice to the site's routers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from ipaddress import ip_network

from overweave.agent.routed_bgp import Bgp, Router, Uplink, of_family
from overweave.agent.routed_config import BRIDGE, TUNNEL_DEVICE, Config
from overweave.core.command import Secret
from overweave.core.model import Fleet
from overweave.overlay.session import Session
from overweave.remote.facts.bgp import PACKAGES, BgpFacts, question, session_name
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.question import ask_all
from overweave.remote.steps import RemoveFile, Stage, Step
from overweave.remote.steps.bgp import InstallBird, RemoveBgp, RemoveBird, RunBgp, unit_text

from . import slices

ORIGIN = f'protocol direct overweave_slice {{ ipv4; ipv6; interface "{BRIDGE}"; }}'
"""Unlike a static route, this does no harm in a BIRD that exports to the kernel."""


def wanted(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Bgp | None:
    """The inventory's, or else what the hosts have."""
    latest = slices.newest(fleet, hosts)
    bgp = fleet.bgp or (latest.bgp if latest else None)
    return bgp if bgp and bgp.routers else None


def sample(network: str) -> str:
    """An address whose route stands for that of the network."""
    whole = ip_network(network)
    return str(whole[-2 if whole.num_addresses > 1 else 0])


def with_facts(session: Session, hosts: Mapping[str, HostFacts]) -> dict[str, HostFacts]:
    bgp = wanted(session.fleet, hosts) or Bgp()
    asked = question([*(router.address for router in bgp.routers), *map(sample, bgp.admitted)])
    found = session.each(session.fleet.names, lambda n: ask_all(session.hosts[n], asked)[asked]).all()
    return {n: replace(host, routed=replace(host.routed, bgp=found.get(n))) for n, host in hosts.items()}


def facts_of(host: HostFacts) -> BgpFacts:
    return host.routed.bgp or BgpFacts()


def routers_of(bgp: Bgp, found: BgpFacts) -> list[Router]:
    """In each family, those on the host's links, or else all. So each rack has its own."""
    near = [router.address for router in bgp.routers if _is_near(router, found)]
    return [one for one in bgp.routers if one.address in near or not of_family(near, one.address)]


def _is_near(router: Router, found: BgpFacts) -> bool:
    return router.address in found.hops and not found.hops[router.address].router


def interfaces_of(bgp: Bgp, found: BgpFacts) -> tuple[str, ...]:
    hops = (found.hops.get(router.address) for router in routers_of(bgp, found))
    return tuple(sorted({hop.interface for hop in hops if hop}))


def shared(facts: FleetFacts, assigned: slices.Slices) -> Bgp | None:
    """What the settings of all hosts say of BGP."""
    if not (bgp := wanted(facts.fleet, facts.hosts)):
        return None
    latest, admitted = slices.newest(facts.fleet, facts.hosts), [ip_network(one) for one in bgp.admitted]
    others = {member.number for member in assigned.others}
    uplinks = [one for one in (latest.bgp.uplinks if latest and latest.bgp else ()) if one.number in others]
    for name, number in assigned.numbers.items():
        host = facts.hosts[name]
        own = [i for i in host.interfaces.all if not i.is_dockers and i.name != TUNNEL_DEVICE]
        # Not the temporary addresses of IPv6, which come last: they would change the settings every day.
        addresses = [
            *(a.ip for i in own for a in i.addresses),
            *(a.ip for i in own for a in i.addresses6[:1]),
        ]
        inside = sorted({str(a) for a in addresses if any(a in network for network in admitted)})
        uplinks.append(Uplink(number, interfaces_of(bgp, facts_of(host)), tuple(inside)))
    return bgp._replace(uplinks=tuple(sorted(uplinks)))


def slice_for(config: Config, router: Router) -> str:
    """The host's slice in the router's family; "" if the network lacks that."""
    return next(iter(of_family(map(str, config.slices(config.number)), router.address)), "")


def protocol(config: Config, router: Router, found: BgpFacts, password: Secret | None = None) -> str:
    """A session in BIRD's language, on one line."""
    assert config.bgp
    routes = f"import none; export where net = {slice_for(config, router)}; next hop self;"
    settings = (
        f"local as {config.bgp.asn}; neighbor {router.address} as {router.asn};",
        "direct;" if _is_near(router, found) else "multihop;",
        f'password "{password.reveal()}";' if password else "",
        "connect delay time 1; connect retry time 5; error wait time 1, 16;",
        f"ipv{6 if ':' in router.address else 4} {{ {routes} }};",
    )
    return f"protocol bgp {session_name(router.address)} {{ {' '.join(filter(None, settings))} }}"


def _password(facts: FleetFacts) -> Secret | None:
    if facts.fleet.bgp:
        return facts.fleet.bgp_password
    found = (facts_of(facts.hosts[name]) for name in facts.fleet.names)
    return next((one for one, _ in Counter(its.password for its in found if its.config).most_common(1)), None)


def announce(host: HostFacts, config: Config, password: Secret | None) -> Iterator[Step]:
    found = facts_of(host)
    if not config.bgp or found.is_foreign:
        return
    if not found.version:
        package = "bird2" if host.package_manager == "apt-get" else "bird"
        yield InstallBird(host.name, "it announces the host's slice", host.package_manager, (package,))
    routers = routers_of(config.bgp, found)
    lines = (
        "# Written by Overweave.",
        "log stderr { info, remote, warning, error, auth, fatal, bug };",
        f"router id {config.gateways(config.number)[0]};",
        "protocol device {}",
        ORIGIN,
        *(protocol(config, router, found, password) for router in routers),
    )
    text = Secret("\n".join(lines) + "\n")
    reasons = {
        "the routers need a route to the host's containers": not found.there,
        "its settings have changed": text != found.config,
        "its unit is not that of this version": found.unit != unit_text(),
        "it does not run": not found.runs,
        "it is disabled": not found.enabled,
    }
    if why := next((reason for reason, holds in reasons.items() if holds), ""):
        announced = tuple(dict.fromkeys(slice_for(config, router) for router in routers))
        yield RunBgp(host.name, why, text, announced, tuple(one.address for one in routers), found.there)


def withdraw(host: HostFacts, why: str) -> Iterator[Step]:
    found = facts_of(host)
    if found.there or (host.routed.has_bgp_files and not found.has_packages):
        yield RemoveBgp(host.name, why)
    if found.has_packages and found.daemon.startswith("bird"):
        yield RemoveFile(host.name, "BIRD stays, because somebody else uses it", PACKAGES, with_folder=True)
    elif found.has_packages:
        yield RemoveBird(host.name, "BGP needed it", host.package_manager, ("BIRD",))


def around(stages: Sequence[Stage], facts: FleetFacts, configs: Mapping[str, Config]) -> list[Stage]:
    """Containers give up NAT only while the routers have sessions to learn their slices from."""
    hosts, password = facts.hosts, _password(facts)
    first = (step for name, config in configs.items() for step in announce(hosts[name], config, password))
    off = (hosts[name] for name, config in configs.items() if not config.bgp)
    last = (step for host in off for step in withdraw(host, "BGP is turned off"))
    return [Stage("bgp", tuple(first)), *stages, Stage("end of bgp", tuple(last))]
