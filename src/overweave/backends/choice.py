"""Choose the backend of an overlay: the inventory's, else the one in use, else one that all engines have.
Pure.

If no backend fits all hosts, the choice is the best store, and preflight names the engines that can't use it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Network

from overweave.core.engine_versions import FIRST_FOR_ROUTED, FIRST_WITHOUT_A_STORE, version
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.core.model import AUTO, CONSUL, ETCD, ROUTED, SWARM, TITLES, Fleet, Network
from overweave.core.protocols import Progress
from overweave.overlay.preflight.engine import forbidding_swarm
from overweave.overlay.tunnel.interface import is_in_overlay
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.host import HostFacts

from .cluster_store import placement

FIRST_WITH_ATTACHABLE = (1, 13)
ANNOUNCED = {
    ETCD: "the overlay has a store in etcd",
    SWARM: "the overlay uses Docker's own swarm mode",
    ROUTED: "the network is routed",
}


def with_choice(fleet: Fleet, hosts: Mapping[str, HostFacts], progress: Progress | None) -> Fleet:
    """The fleet with the backend that ``auto`` stands for."""
    if network := _find_only_network(fleet, hosts):
        fleet = replace(fleet, network=network)
        if progress:
            progress("", f"the hosts' network is {network.name}")
    name, why = choose_backend(fleet, hosts)
    if progress and name in ANNOUNCED:
        progress("", f"{ANNOUNCED[name]}: {why}")
    return replace(fleet, backend=name)


def _find_only_network(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Network | None:
    """Find a routed network that has taken the place of the default one, as after a move from a swarm."""
    wanted = fleet.network
    found = {(c.network, c.subnet) for host in hosts.values() if (c := host.routed.config)}
    is_default = not wanted.decided and (wanted.name, wanted.subnet) == (Network.name, Network.subnet)
    if not is_default or len(found) != 1 or any(map(is_in_overlay, hosts.values())):
        return None
    ((name, subnet),) = found
    return None if name == wanted.name else replace(wanted, name=name, subnet=IPv4Network(subnet))


def choose_backend(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> tuple[str, str]:
    """The backend that ``auto`` stands for, and why."""
    engines = {n: e for n in fleet.names if isinstance(e := hosts[n].engine, Engine)}
    existing = [network for name in fleet.names if (network := hosts[name].network(fleet.network.name))]
    if name := next((n for n in fleet.names if hosts[n].routed.is_of(fleet.network.name)), ""):
        return ROUTED, f"{name} has a slice of it already"
    if any(network.routed for network in existing):
        return ROUTED, "its bridges are there already"
    only = {
        "IPv6": fleet.network.ipv6,
        "direct routes": fleet.routed.mode == "direct",
        "flannel's subnets": fleet.routed.mode == "flannel",
        "a policy": fleet.policy,
        "BGP": fleet.bgp and fleet.bgp.routers,
    }
    if not existing and (feature := next((what for what, wanted in only.items() if wanted), "")):
        return ROUTED, f"no other backend has {feature}"
    for name in fleet.names:
        if kind := placement.kind_known_to(hosts[name]):
            return kind, f"{name} uses a cluster store already"
    if name := next((n for n, engine in engines.items() if engine.member.there), ""):
        return SWARM, f"{name} is in a swarm already"
    if name := next((n for n, e in engines.items() if not e.running and hosts[n].before), ""):
        # It has the record of a deployment, but no cluster flags.
        return SWARM, f"{name}, whose engine is down, was deployed in a swarm"
    if fleet.store.external:
        return CONSUL, "the inventory names a store"
    bare = [name for name in fleet.names if name not in engines]
    if bare and (fleet.install_docker or not engines) and not fleet.store.decided:
        return SWARM, f"{bare[0]} has no Docker yet, and a swarm works with every version"
    kinds = [fleet.store.kind] if fleet.store.decided else list(TITLES)
    without, *_ = reasons = [
        {n: why for n, engine in engines.items() if (why := no_store(engine, kind))} for kind in kinds
    ]
    if not without:
        return kinds[0], "all engines have a cluster store"
    if {} in reasons:
        name, why = next(iter(without.items()))
        return kinds[reasons.index({})], f"{name} has {why}"
    barred = {n: why for n, engine in engines.items() if (why := no_swarm(hosts[n], engine))}
    if barred and not any(map(no_routed, engines.values())):
        name, why = next(iter(barred.items()))
        return ROUTED, f"for a swarm, {name} has {why}"
    if all(version(engine.version) >= FIRST_WITH_ATTACHABLE for engine in engines.values()):
        name, why = next(iter(without.items()))
        more = f", and {len(without) - 1} more" if len(without) > 1 else ""
        return SWARM, f"{name} has {why}{more}"
    return kinds[0], "no backend fits all engines"


def without_restart(wanted: Fleet, hosts: Mapping[str, HostFacts]) -> str:
    """A sentence for a user who has left the choice to ``auto``, and gets a new store where a swarm would
    work, too. "" for all others."""
    if wanted.backend != AUTO or wanted.store.external or wanted.store.decided:
        return ""
    able = [_ability(host) for host in hosts.values()]
    is_open = all(SWARM not in host.cannot and not host.uses for host in able)
    has_store = any(all(kind not in host.cannot for host in able) for kind in TITLES)
    return "With `--backend swarm`, no engine restarts." if able and is_open and has_store else ""


def no_store(engine: Engine, kind: str) -> str:
    """Why an engine can't use a store of this kind; "" if it can."""
    if version(engine.version) >= FIRST_WITHOUT_A_STORE:
        return f"Docker {engine.version}, without a cluster store"
    if not engine.speaks(kind):
        return f"Docker {engine.version}, built without {TITLES[kind]}"
    return ""


def no_swarm(host: HostFacts, engine: Engine) -> str:
    """Why a host's engine can't be in a swarm with attachable networks; "" if it can."""
    if version(engine.version) < FIRST_WITH_ATTACHABLE:
        return f"Docker {engine.version}, without attachable networks"
    return next((setting.reason for setting in forbidding_swarm(host)), "")


def no_routed(engine: Engine) -> str:
    return f"Docker {engine.version}, before 20.10" if version(engine.version) < FIRST_FOR_ROUTED else ""


@frozen
class Ability:
    """The backends of one host's engine: ``cannot`` has the reason for each that does not work, ``uses`` is
    the one in use, "" for none. ``advisories`` has the sources of known faults that harm the overlay."""

    host: str
    engine: str
    cannot: Mapping[str, str]
    uses: str
    advisories: tuple[str, ...] = ()


@frozen
class Abilities:
    """The backends of all hosts. ``chosen`` is the one that ``auto`` stands for, and ``why``; ``fits``: all
    hosts can use it."""

    hosts: tuple[Ability, ...]
    chosen: str
    why: str

    @property
    def fits(self) -> bool:
        return not any(self.chosen in host.cannot for host in self.hosts)


def abilities(fleet: Fleet, hosts: Mapping[str, HostFacts], known: Sequence[Finding] = ()) -> Abilities:
    """The backends that each host can use, whatever the inventory wants. ``known``: their advisories."""
    chosen, why = choose_backend(fleet, hosts)
    sources = grouped((finding.host, finding.matters) for finding in known)
    able = (replace(_ability(hosts[n]), advisories=tuple(sources.get(n, ()))) for n in fleet.names)
    return Abilities(tuple(able), chosen, why)


def _ability(host: HostFacts) -> Ability:
    engine = host.engine
    if not isinstance(engine, Engine):
        return Ability(host.name, "no Docker", dict.fromkeys((*TITLES, SWARM, ROUTED), engine.why), "")
    reasons = {kind: no_store(engine, kind) for kind in TITLES} | {
        SWARM: no_swarm(host, engine),
        ROUTED: no_routed(engine),
    }
    uses = SWARM if engine.member.there else placement.kind_known_to(host) or ROUTED * host.routed.there
    return Ability(host.name, engine.version, {name: why for name, why in reasons.items() if why}, uses)
