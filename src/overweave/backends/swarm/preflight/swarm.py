"""Can these engines be in a swarm, in the same one, and with this address pool?"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Network

from overweave.core.engine_versions import version
from overweave.core.findings import Finding, error, note, warning
from overweave.core.model import VXLAN_PORT
from overweave.core.names import SWARM_NAMES, fits_swarm
from overweave.core.printable import one_line
from overweave.overlay.addresses import vxlan_port
from overweave.overlay.free_subnets import FIRST_OF_POOL, engines_pool_is_taken, free_swarm_pool
from overweave.overlay.preflight.covered import covered_by, covered_by_pools
from overweave.overlay.preflight.engine import how_to_leave, missing
from overweave.overlay.preflight.engine_settings import forbidding_swarm
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.known import Known
from overweave.remote.facts.swarm.nodes import ERROR, LOCKED, Member

ATTACHABLE = (1, 13)
WITH_POOL, WITH_PORT = (18, 9), (19, 3)
"""The first engines that heed a swarm's address pool, and its port for VXLAN."""
FIXES = {
    LOCKED: "`fab repair` unlocks it with the key that another manager knows, `fab unlock-swarm --key FILE` "
    "with one that was kept",
    "pending": "wait until it is back. If it stays away, does TCP 2377 of a manager answer? `journalctl -u "
    "docker` says more",
}


def engine_support(facts: FleetFacts) -> list[Finding]:
    return [finding for name in facts.fleet.names for finding in _engine_support(facts.hosts[name])]


def _engine_support(host: HostFacts) -> list[Finding]:
    engine, unit = host.engine, host.unit
    if isinstance(engine, Absent) or isinstance(unit, Absent):
        return missing(host)
    if version(engine.version) < ATTACHABLE:
        return [
            error(
                "engine.version",
                f"Docker {engine.version} has no swarm networks that containers can join",
                matters="attachable networks came with 1.13",
                host=host.name,
                fix="upgrade the engine, or use a cluster store: `backend: consul`",
            )
        ]
    if unit.will_use_store:
        return [
            error(
                "swarm.cluster-store",
                "the engine uses a cluster store, which forbids swarm mode",
                host=host.name,
                fix="if nobody needs that overlay any more, run `fab destroy-overlay` first",
            )
        ]
    return [
        error(
            f"swarm.{setting.key}",
            f"{setting.seen}, which forbids swarm mode",
            matters="the engine does not start again" if engine.swarm or not engine.running else "",
            host=host.name,
            fix=setting.turning_off(host),
        )
        for setting in forbidding_swarm(host)
    ]


def new_settings(facts: FleetFacts) -> list[Finding]:
    """Settings of the swarm that old engines ignore without an error."""
    swarm = facts.fleet.swarm
    is_new = not any(host.engine.swarm for host in facts.hosts.values() if isinstance(host.engine, Engine))
    return [
        finding
        for name in facts.fleet.names
        for finding in ignored_settings(
            facts.hosts[name],
            port=vxlan_port(facts),
            pool=is_new and name in facts.fleet.managers and swarm.pool is not None,
        )
    ]


def ignored_settings(host: HostFacts, *, port: int, pool: bool) -> Iterator[Finding]:
    """``port`` is that of VXLAN. ``pool``: the engine may have to keep to the pool of the inventory."""
    if not isinstance(host.engine, Engine):
        return
    docker = f"Docker {host.engine.version}"
    if port != VXLAN_PORT and version(host.engine.version) < WITH_PORT:
        yield error(
            "swarm.port",
            f"{docker} uses UDP {VXLAN_PORT} for VXLAN, and the others would use {port}",
            matters="containers would not reach each other",
            fix="upgrade the engine to 19.03 or later, or use a swarm without `port`",
            host=host.name,
        )
    if pool and version(host.engine.version) < WITH_POOL:
        yield error(
            "swarm.pool",
            f"{docker} can't give a swarm the range that `swarm: pool:` names",
            matters="it would take the subnets of new networks from 10.0.0.0/8",
            fix="upgrade the engine to 18.09 or later, or remove `pool` from the inventory",
            host=host.name,
        )


def network_name(facts: FleetFacts) -> list[Finding]:
    name = facts.fleet.network.name
    if fits_swarm(name):
        return []
    return [
        error(
            "swarm.network-name",
            f"a swarm can't have a network called {name}",
            matters=SWARM_NAMES,
            fix="choose another name with --network",
        )
    ]


def _fix_of_state(member: Member, host: HostFacts) -> str:
    # An engine that has started its node again forgets the reason, but not the state (measured with 20.10.5).
    if member.state == ERROR and not member.error:
        return (
            "its node has failed before, and the engine says so until it restarts: `systemctl restart "
            "docker` there, which stops its containers"
        )
    return FIXES.get(member.state) or f"fix that; or, {how_to_leave(host)}"


def membership(facts: FleetFacts) -> list[Finding]:
    """Hosts that are in a swarm have to be in the same one, and a manager has to be there to let others
    in."""
    asked = {n: e for n in facts.fleet.names if isinstance(e := facts.hosts[n].engine, Engine)}
    peers = {name: engine.member for name, engine in asked.items() if engine.member.there}
    inactive = [
        error(
            "swarm.state",
            f"the engine is in a swarm that is {one_line(member.state, 40)}"
            + (f": {one_line(member.error, 200)}" if member.error and member.state != LOCKED else ""),
            host=name,
            fix=_fix_of_state(member, facts.hosts[name]),
        )
        for name, member in peers.items()
        if not member.active
    ]
    if inactive or not peers:
        return inactive
    swarm = facts.swarm
    if swarm is None or not swarm.leader:
        if not all(engine.running for engine in asked.values()):
            return []  # what is down may be its managers: it starts first
        names = ", ".join(peers)
        managers = sorted({remote for member in peers.values() for remote in member.remotes})
        return [
            error(
                "swarm.leader",
                f"no host can join the swarm of {names}: none of the hosts given is a manager that has a "
                "leader",
                fix=f"name its managers, too: {', '.join(managers)}"
                if managers
                else "see `docker info` there",
            )
        ]
    return [
        error(
            "swarm.other",
            "the engine is in a different swarm than the other hosts",
            host=name,
            fix=how_to_leave(facts.hosts[name]),
        )
        for name, member in peers.items()
        if member.node not in swarm.nodes
    ]


def pools(facts: FleetFacts) -> list[Finding]:
    """Whether new networks of a swarm would cover something that a host reaches."""
    engines = [host.engine for host in facts.hosts.values() if isinstance(host.engine, Engine)]
    if any(engine.member.there for engine in engines):
        return [
            note(
                "covered.by-the-pool",
                f"the swarm takes new subnets from {pool}, and {covered.why}",
                matters="containers of a network that gets that range would not reach it",
                fix="create networks with `--subnet`; `fab apply-networks` chooses free ones",
            )
            for pool, covered in covered_by_pools(facts)
        ]
    if pool := facts.fleet.swarm.pool:
        return [_given_pool(pool, covered) for _, covered in covered_by(facts, [pool])]
    if not engines_pool_is_taken(facts) or free_swarm_pool(facts):
        return []
    return [
        error(
            "covered.no-pool",
            "no private range is free for the swarm's own networks",
            fix=f"name a range that no host needs in the inventory: `swarm: {{pool: {FIRST_OF_POOL}}}`",
        )
    ]


def _given_pool(pool: IPv4Network, covered: Known) -> Finding:
    """The swarm's ingress gets the first /24 at once. Other networks get the rest when they are created."""
    at_once = covered.subnet.overlaps(next(pool.subnets(new_prefix=max(pool.prefixlen, 24))))
    return (error if at_once else warning)(
        "covered.by-the-pool",
        f"`swarm: pool:` is {pool}, and {covered.why}",
        matters="containers of the swarm's own networks would not reach it",
        fix="remove it: Overweave then chooses a free range",
    )
