"""Can these engines be in a swarm, in the same one, and with this address pool?"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Network

from overweave.core.engine_versions import version
from overweave.core.findings import Finding, error, note, warning
from overweave.core.ip import without_port
from overweave.core.model import VXLAN_PORT
from overweave.core.names import SWARM_NAMES, fits_swarm
from overweave.core.printable import one_line
from overweave.overlay.addresses import vxlan_port
from overweave.overlay.free_subnets import FIRST_OF_POOL, engines_pool_is_taken, free_swarm_pool
from overweave.overlay.preflight.covered import covered_by, covered_by_pools
from overweave.overlay.preflight.engine import forbidding_swarm, how_to_leave
from overweave.overlay.preflight.no_engine import missing
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.known import NeededSubnet
from overweave.remote.facts.swarm.nodes import ERROR, LOCKED
from overweave.remote.steps import some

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
    return [finding for name in facts.fleet.names for finding in _engine_support(facts, facts.hosts[name])]


def _engine_support(facts: FleetFacts, host: HostFacts) -> Iterator[Finding]:
    engine, unit, name = host.engine, host.unit, host.name
    if isinstance(engine, Absent) or isinstance(unit, Absent):
        yield from missing(facts, host)
    elif version(engine.version) < ATTACHABLE:
        seen = f"Docker {engine.version} has no swarm networks that containers can join"
        fix = "upgrade the engine, or use a cluster store: `backend: consul`"
        yield error("engine.version", seen, matters="attachable networks came with 1.13", fix=fix, host=name)
    elif unit.will_use_store:
        seen = "the engine uses a cluster store, which forbids swarm mode"
        fix = "if nobody needs that overlay any more, run `fab destroy-overlay` first"
        yield error("swarm.cluster-store", seen, fix=fix, host=name)
    else:
        matters = "the engine does not start again" if engine.swarm or not engine.running else ""
        for setting in forbidding_swarm(host):
            seen, fix = f"{setting.seen}, which forbids swarm mode", setting.turning_off(host)
            yield error(f"swarm.{setting.key}", seen, matters=matters, fix=fix, host=name)


def new_settings(facts: FleetFacts) -> Iterator[Finding]:
    """Settings of the swarm that old engines ignore without an error."""
    fleet, port = facts.fleet, vxlan_port(facts)
    gets_pool = fleet.swarm.pool is not None and not any(host.member.there for host in facts.hosts.values())
    for name in fleet.names:
        yield from ignored_settings(facts.hosts[name], port=port, pool=gets_pool and name in fleet.managers)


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


def network_name(facts: FleetFacts) -> Iterator[Finding]:
    name = facts.fleet.network.name
    if not fits_swarm(name):
        seen, fix = f"a swarm can't have a network called {name}", "choose another name with --network"
        yield error("swarm.network-name", seen, matters=SWARM_NAMES, fix=fix)


def _inactive(host: HostFacts) -> Finding:
    member = host.member
    seen = f"the engine is in a swarm that is {one_line(member.state, 40)}"
    seen += f": {one_line(member.error, 200)}" if member.error and member.state != LOCKED else ""
    fix = FIXES.get(member.state) or f"fix that; or, {how_to_leave(host)}"
    # An engine that has started its node again forgets the reason, but not the state (measured with 20.10.5).
    if member.state == ERROR and not member.error:
        fix = "its node has failed before, and the engine says so until it restarts: `systemctl restart "
        fix += "docker` there, which stops its containers"
    return error("swarm.state", seen, fix=fix, host=host.name)


def membership(facts: FleetFacts) -> Iterator[Finding]:
    """Hosts that are in a swarm have to be in the same one, and a manager has to be there to let others
    in."""
    peers = [facts.hosts[name] for name in facts.fleet.names if facts.hosts[name].member.there]
    if inactive := [host for host in peers if not host.member.active]:
        yield from map(_inactive, inactive)
    elif facts.led_swarm:
        for host in peers:
            if host.member.node not in facts.nodes:
                seen = "the engine is in a different swarm than the other hosts"
                yield error("swarm.other", seen, fix=how_to_leave(host), host=host.name)
    # An engine that is down may be a manager, and starts first.
    elif peers and all(engine.running for engine in facts.engines.values()):
        names = some(host.name for host in peers)
        remotes = {remote for host in peers for remote in host.member.remotes}
        named = {host.member.address for host in peers}
        others = ", ".join(sorted(remote for remote in remotes if without_port(remote) not in named))
        seen = (
            f"no host can join the swarm of {names}: none of the hosts given is a manager that has a leader"
        )
        if others:
            fix = f"name its managers, too: {others}"
        elif remotes:
            fix = "its managers may be electing one: run this again, and `fab doctor` if it stays so"
        else:
            fix = "see `docker info` there"
        yield error("swarm.leader", seen, fix=fix)


def pools(facts: FleetFacts) -> Iterator[Finding]:
    """Whether new networks of a swarm would cover something that a host reaches."""
    if any(host.member.there for host in facts.hosts.values()):
        for used, covered in covered_by_pools(facts):
            yield note(
                "covered.by-the-pool",
                f"the swarm takes new subnets from {used}, and {covered.why}",
                matters="containers of a network that gets that range would not reach it",
                fix="create networks with `--subnet`; `fab apply-networks` chooses free ones",
            )
    elif pool := facts.fleet.swarm.pool:
        yield from (_given_pool(pool, covered) for _, covered in covered_by(facts, [pool]))
    elif engines_pool_is_taken(facts) and not free_swarm_pool(facts):
        fix = f"name a range that no host needs in the inventory: `swarm: {{pool: {FIRST_OF_POOL}}}`"
        yield error("covered.no-pool", "no private range is free for the swarm's own networks", fix=fix)


def _given_pool(pool: IPv4Network, covered: NeededSubnet) -> Finding:
    """The swarm's ingress gets the first /24 at once. Other networks get the rest when they are created."""
    at_once = covered.subnet.overlaps(next(pool.subnets(new_prefix=max(pool.prefixlen, 24))))
    return (error if at_once else warning)(
        "covered.by-the-pool",
        f"`swarm: pool:` is {pool}, and {covered.why}",
        matters="containers of the swarm's own networks would not reach it",
        fix="remove it: Overweave then chooses a free range",
    )
