"""Choose the backend of an overlay: the inventory's, else the one in use, else one that all engines have.
Pure.

If no backend fits all hosts, the choice is the best store, and preflight names the engines that can't use it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Network

from overweave.checks.preflight.engine import list_swarm_blocking_settings
from overweave.core.engine_versions import FIRST_WITHOUT_A_STORE, MIN_VERSION_FOR_ROUTED, parse_docker_version
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.model import AUTO, CONSUL, ETCD, ROUTED, STORE_TITLES, SWARM, Fleet, Network
from overweave.core.protocols import Activity, Progress
from overweave.network.underlay.tunnel_interface import is_in_overlay
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.host import HostFacts

from .cluster_store import placement
from .routed.facts.routed import RoutedFacts

FIRST_WITH_ATTACHABLE = (1, 13)
CHOICE_MESSAGES = {
    ETCD: "the overlay has a store in etcd",
    SWARM: "the overlay uses Docker's own swarm mode",
    ROUTED: "the network is routed",
}


def resolve_auto_backend(fleet: Fleet, hosts: Mapping[str, HostFacts], progress: Progress | None) -> Fleet:
    """Return the fleet with ``backend: auto`` replaced by a concrete backend, and report the choice to
    ``progress``. If the hosts run a routed network in place of the default network, use that network."""
    if network := _find_replacement_network(fleet, hosts):
        fleet = replace(fleet, network=network)
        if progress:
            progress("", f"the hosts' network is {network.name}")
    name, reason = choose_backend(fleet, hosts)
    if progress and name in CHOICE_MESSAGES:
        message = f"{CHOICE_MESSAGES[name]}: {reason}"
        is_in_use = all(_assess_host_support(host).uses == name for host in hosts.values())
        progress("", Activity(message) if is_in_use else message)
    return replace(fleet, backend=name)


def _find_replacement_network(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Network | None:
    """Return the routed network that the hosts run in place of the default network, as after a migration from
    Swarm. Return None if there is none, or if the inventory specifies a network."""
    wanted = fleet.network
    found = {(c.network, c.subnet) for host in hosts.values() if (c := host.part(RoutedFacts).config)}
    is_default = not wanted.decided and (wanted.name, wanted.subnet) == (Network.name, Network.subnet)
    if not is_default or len(found) != 1 or any(map(is_in_overlay, hosts.values())):
        return None
    ((name, subnet),) = found
    return None if name == wanted.name else replace(wanted, name=name, subnet=IPv4Network(subnet))


def choose_backend(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> tuple[str, str]:
    """Choose Consul, etcd, Swarm or routed for the setting ``backend: auto``, and return it with the
    reason."""
    engines = {n: e for n in fleet.names if isinstance(e := hosts[n].engine, Engine)}
    existing = [network for name in fleet.names if (network := hosts[name].network(fleet.network.name))]
    if name := next(
        (n for n in fleet.names if hosts[n].part(RoutedFacts).belongs_to_network(fleet.network.name)), ""
    ):
        return ROUTED, f"{name} has a slice of it already"
    if any(network.routed for network in existing):
        return ROUTED, "its bridges are there already"
    routed_only_features = {
        "IPv6": fleet.network.ipv6,
        "direct routes": fleet.routed.mode == "direct",
        "flannel's subnets": fleet.routed.mode == "flannel",
        "a policy": fleet.policy,
        fleet.routed_feature: fleet.routed_feature,
        "BGP": fleet.bgp and fleet.bgp.routers,
    }
    if not existing and (
        feature := next((feature_name for feature_name, wanted in routed_only_features.items() if wanted), "")
    ):
        return ROUTED, f"no other backend has {feature}"
    for name in fleet.names:
        if kind := placement.detect_store_kind(hosts[name]):
            return kind, f"{name} uses a cluster store already"
    if name := next((n for n, engine in engines.items() if engine.member.there), ""):
        return SWARM, f"{name} is in a swarm already"
    if name := next((n for n, e in engines.items() if not e.running and hosts[n].before), ""):
        # It has the record of a deployment, but no cluster flags.
        return SWARM, f"{name}, whose engine is down, was deployed in a swarm"
    if fleet.store.external:
        return CONSUL, "the inventory names a store"
    without_docker = [name for name in fleet.names if name not in engines]
    if without_docker and (fleet.install_docker or not engines) and not fleet.store.decided:
        return SWARM, f"{without_docker[0]} has no Docker yet, and a swarm works with every version"
    kinds = [fleet.store.kind] if fleet.store.decided else list(STORE_TITLES)
    store_obstacles, *_ = reasons = [
        {n: reason for n, engine in engines.items() if (reason := find_store_obstacle(engine, kind))}
        for kind in kinds
    ]
    if not store_obstacles:
        return kinds[0], "all engines have a cluster store"
    if {} in reasons:
        name, reason = next(iter(store_obstacles.items()))
        return kinds[reasons.index({})], f"{name} has {reason}"
    swarm_obstacles = {
        n: reason for n, engine in engines.items() if (reason := find_swarm_obstacle(hosts[n], engine))
    }
    if swarm_obstacles and not any(map(find_routed_obstacle, engines.values())):
        name, reason = next(iter(swarm_obstacles.items()))
        return ROUTED, f"for a swarm, {name} has {reason}"
    if all(parse_docker_version(engine.version) >= FIRST_WITH_ATTACHABLE for engine in engines.values()):
        name, reason = next(iter(store_obstacles.items()))
        more = f", and {len(store_obstacles) - 1} more" if len(store_obstacles) > 1 else ""
        return SWARM, f"{name} has {reason}{more}"
    return kinds[0], "no backend fits all engines"


def suggest_swarm_backend(requested_fleet: Fleet, hosts: Mapping[str, HostFacts]) -> str:
    """Return a hint that ``--backend swarm`` avoids Docker restarts, or "" if it does not apply.

    It applies if ``backend: auto`` would set up a new Consul or etcd store on hosts that all support
    Swarm.
    """
    if requested_fleet.backend != AUTO or requested_fleet.store.external or requested_fleet.store.decided:
        return ""
    host_support = [_assess_host_support(host) for host in hosts.values()]
    can_use_swarm = all(SWARM not in host.cannot and not host.uses for host in host_support)
    can_use_store = any(all(kind not in host.cannot for host in host_support) for kind in STORE_TITLES)
    return (
        "With `--backend swarm`, no engine restarts."
        if host_support and can_use_swarm and can_use_store
        else ""
    )


def find_store_obstacle(engine: Engine, kind: str) -> str:
    """Return why an engine can't use a store of this kind, or "" if it can."""
    if parse_docker_version(engine.version) >= FIRST_WITHOUT_A_STORE:
        return f"Docker {engine.version}, without a cluster store"
    if not engine.speaks(kind):
        return f"Docker {engine.version}, built without {STORE_TITLES[kind]}"
    return ""


def find_swarm_obstacle(host: HostFacts, engine: Engine) -> str:
    """Return why a host's engine can't be in a swarm with attachable networks, or "" if it can."""
    if parse_docker_version(engine.version) < FIRST_WITH_ATTACHABLE:
        return f"Docker {engine.version}, without attachable networks"
    return next((setting.reason for setting in list_swarm_blocking_settings(host)), "")


def find_routed_obstacle(engine: Engine) -> str:
    """Return why an engine can't use the routed backend, or "" if it can."""
    return (
        f"Docker {engine.version}, before 20.10"
        if parse_docker_version(engine.version) < MIN_VERSION_FOR_ROUTED
        else ""
    )


@frozen
class HostBackendSupport:
    """The network backends that one host's Docker engine supports.

    - ``engine``: the engine's version, or "no Docker".
    - ``cannot``: for each backend that does not work on this host, the reason.
    - ``uses``: the backend in use; "" for none.
    - ``advisories``: references to known faults that harm the overlay.
    """

    host: str
    engine: str
    cannot: Mapping[str, str]
    uses: str
    advisories: tuple[str, ...] = ()


@frozen
class FleetBackendSupport:
    """The network backends that each host supports, and the automatic choice among them.

    - ``chosen``: the backend that the setting ``auto`` stands for.
    - ``why``: the reason for that choice.
    """

    hosts: tuple[HostBackendSupport, ...]
    chosen: str
    why: str

    @property
    def fits(self) -> bool:
        """Whether every host can use the chosen backend."""
        return not any(self.chosen in host.cannot for host in self.hosts)


def assess_backend_support(
    fleet: Fleet, hosts: Mapping[str, HostFacts], known: Sequence[Finding] = ()
) -> FleetBackendSupport:
    """Return the network backends that each host can use, regardless of the configured one, and the
    backend that ``auto`` would choose.

    ``known`` are findings about known faults, which become the ``advisories`` of the affected hosts.
    """
    chosen, why = choose_backend(fleet, hosts)
    sources = group_by_key((finding.host, finding.matters) for finding in known)
    host_support = (
        replace(_assess_host_support(hosts[n]), advisories=tuple(sources.get(n, ()))) for n in fleet.names
    )
    return FleetBackendSupport(tuple(host_support), chosen, why)


def _assess_host_support(host: HostFacts) -> HostBackendSupport:
    """Return which network backend a host uses, and why it can't use others."""
    engine = host.engine
    if not isinstance(engine, Engine):
        return HostBackendSupport(
            host.name, "no Docker", dict.fromkeys((*STORE_TITLES, SWARM, ROUTED), engine.why), ""
        )
    reasons = {kind: find_store_obstacle(engine, kind) for kind in STORE_TITLES} | {
        SWARM: find_swarm_obstacle(host, engine),
        ROUTED: find_routed_obstacle(engine),
    }
    uses = (
        SWARM
        if engine.member.there
        else placement.detect_store_kind(host) or (ROUTED if host.part(RoutedFacts).there else "")
    )
    return HostBackendSupport(
        host.name, engine.version, {name: reason for name, reason in reasons.items() if reason}, uses
    )
