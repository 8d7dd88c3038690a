"""Can these engines be in a swarm, in the same one, and with this address pool?"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Network

from overweave.backends.swarm.expiry import check_expired_nodes
from overweave.backends.swarm.nodes import is_removed_node
from overweave.backends.swarm.strays import REMOVED
from overweave.checks.preflight.engine import format_swarm_leave_hint, list_swarm_blocking_settings
from overweave.checks.preflight.no_engine import check_missing_engine
from overweave.checks.preflight.subnet_overlaps import find_needed_subnet_overlaps, find_swarm_pool_overlaps
from overweave.core.declared_networks import COMPOSE_LABEL, STACK_LABEL
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.engine_versions import parse_docker_version
from overweave.core.findings import Finding, error, note, warning
from overweave.core.ip import strip_port
from overweave.core.model import VXLAN_PORT
from overweave.core.names import SWARM_NAME_RULE, is_valid_swarm_name
from overweave.core.printable import to_safe_line
from overweave.fleet.networks import find_fleet_networks
from overweave.network.underlay.addresses import get_vxlan_port
from overweave.network.underlay.free_subnets import (
    ENGINES_POOL_START,
    find_free_swarm_pool,
    is_default_pool_taken,
)
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.needed_subnets import NeededSubnet
from overweave.remote.facts.swarm.nodes import ERROR, LOCKED
from overweave.remote.steps import abbreviate_names

FIRST_WITH_ATTACHABLE = (1, 13)
FIRST_WITH_POOL, FIRST_WITH_PORT = (18, 9), (19, 3)
"""The first engines that heed a swarm's address pool, and its port for VXLAN."""
FIX_BY_NODE_STATE = {
    LOCKED: "`overweave repair` unlocks it with the key that another manager knows, "
    "`overweave unlock-swarm --key FILE` "
    "with one that was kept",
    "pending": "wait until it is back. If it stays away, does TCP 2377 of a manager answer? `journalctl -u "
    "docker` says more",
}


def check_engine_support(facts: FleetFacts) -> list[Finding]:
    """Return an error for each engine whose version or settings prevent swarm mode."""
    return [
        finding
        for name in facts.fleet.names
        for finding in _check_host_engine_support(facts, facts.hosts[name])
    ]


def _check_host_engine_support(facts: FleetFacts, host: HostFacts) -> Iterator[Finding]:
    engine, unit, name = host.engine, host.unit, host.name
    if isinstance(engine, Absent) or isinstance(unit, Absent):
        yield from check_missing_engine(facts, host)
    elif parse_docker_version(engine.version) < FIRST_WITH_ATTACHABLE:
        message = f"Docker {engine.version} has no swarm networks that containers can join"
        fix = "upgrade the engine, or use a cluster store: `backend: consul`"
        yield error(
            "engine.version", message, matters="attachable networks came with 1.13", fix=fix, host=name
        )
    elif unit.will_use_store:
        message = "the engine uses a cluster store, which forbids swarm mode"
        fix = "if nobody needs that overlay any more, run `overweave destroy-overlay` first"
        yield error("swarm.cluster-store", message, fix=fix, host=name)
    else:
        matters = "the engine does not start again" if engine.swarm or not engine.running else ""
        for setting in list_swarm_blocking_settings(host):
            message, fix = f"{setting.seen}, which forbids swarm mode", setting.format_disable_hint(host)
            yield error(f"swarm.{setting.key}", message, matters=matters, fix=fix, host=name)


def check_settings_supported(facts: FleetFacts) -> Iterator[Finding]:
    """Yield errors for swarm settings that old engines would silently ignore."""
    fleet, port = facts.fleet, get_vxlan_port(facts)
    gets_pool = fleet.swarm.pool is not None and not any(host.member.there for host in facts.hosts.values())
    for name in fleet.names:
        yield from check_port_and_pool_support(
            facts.hosts[name], port=port, pool=gets_pool and name in fleet.managers
        )


def check_port_and_pool_support(host: HostFacts, *, port: int, pool: bool) -> Iterator[Finding]:
    """Yield errors if the host's Docker is too old for a custom VXLAN ``port`` or, if ``pool`` is set, for
    a custom default address pool."""
    if not isinstance(host.engine, Engine):
        return
    docker = f"Docker {host.engine.version}"
    if port != VXLAN_PORT and parse_docker_version(host.engine.version) < FIRST_WITH_PORT:
        yield error(
            "swarm.port",
            f"{docker} uses UDP {VXLAN_PORT} for VXLAN, and the others would use {port}",
            matters="containers would not reach each other",
            fix="upgrade the engine to 19.03 or later, or use a swarm without `port`",
            host=host.name,
        )
    if pool and parse_docker_version(host.engine.version) < FIRST_WITH_POOL:
        yield error(
            "swarm.pool",
            f"{docker} can't give a swarm the range that `swarm: pool:` names",
            matters="it would take the subnets of new networks from 10.0.0.0/8",
            fix="upgrade the engine to 18.09 or later, or remove `pool` from the inventory",
            host=host.name,
        )


def check_stack_names(facts: FleetFacts) -> Iterator[Finding]:
    """Note the projects whose networks a stack of the same name can't use. Docker can't add the label."""
    labels = (network.labels for network in find_fleet_networks(facts).values())
    for project in sorted(
        {its[COMPOSE_LABEL] for its in labels if COMPOSE_LABEL in its and STACK_LABEL not in its}
    ):
        yield note(
            "swarm.stack",
            f"`docker stack deploy` would fail for a stack called {to_safe_line(project)}",
            matters="an earlier version has created that project's networks, without the stack's label",
            fix="give such a stack another name, or remove the project's networks and deploy them again",
        )


def check_network_name(facts: FleetFacts) -> Iterator[Finding]:
    name = facts.fleet.network.name
    if not is_valid_swarm_name(name):
        message, fix = f"a swarm can't have a network called {name}", "choose another name with --network"
        yield error("swarm.network-name", message, matters=SWARM_NAME_RULE, fix=fix)


def _report_inactive_member(host: HostFacts) -> Finding:
    """Return the error for a host whose swarm state is not active, such as locked or pending."""
    member = host.member
    message = f"the engine is in a swarm that is {to_safe_line(member.state, 40)}"
    message += f": {to_safe_line(member.error, 200)}" if member.error and member.state != LOCKED else ""
    fix = FIX_BY_NODE_STATE.get(member.state) or f"fix that; or, {format_swarm_leave_hint(host)}"
    # An engine that has started its node again forgets the reason, but not the state (measured with 20.10.5).
    if member.state == ERROR and not member.error:
        fix = "its node has failed before, and the engine says so until it restarts: "
        fix += f"`{RESTART_COMMAND}` there, which restarts its containers"
    return error("swarm.state", message, fix=fix, host=host.name)


def check_membership(facts: FleetFacts) -> Iterator[Finding]:
    """Check that all hosts in a swarm are in the same one, and that a manager is there to let others in."""
    peers = [facts.hosts[name] for name in facts.fleet.names if facts.hosts[name].member.there]
    if expired := check_expired_nodes(facts):
        yield from expired
    elif removed := [host for host in peers if host.before and is_removed_node(facts, host.name)]:
        fix = (
            "`overweave repair` on all hosts lets it join again, with its containers; then repeat this "
            "command"
        )
        yield from (error("swarm.other", REMOVED, fix=fix, host=host.name) for host in removed)
    elif inactive := [host for host in peers if not host.member.active]:
        yield from map(_report_inactive_member, inactive)
    elif facts.led_swarm:
        for host in peers:
            if host.member.node not in facts.nodes:
                message = "the engine is in a different swarm than the other hosts"
                yield error("swarm.other", message, fix=format_swarm_leave_hint(host), host=host.name)
    # An engine that is down may be a manager, and starts first.
    elif peers and all(engine.running for engine in facts.engines.values()):
        names = abbreviate_names(host.name for host in peers)
        remotes = {remote for host in peers for remote in host.member.remotes}
        named = {host.member.address for host in peers}
        unnamed_managers = ", ".join(sorted(remote for remote in remotes if strip_port(remote) not in named))
        message = (
            f"no host can join the swarm of {names}: none of the hosts given is a manager that has a leader"
        )
        if unnamed_managers:
            fix = f"name its managers, too: {unnamed_managers}"
        elif remotes:
            fix = "its managers may be electing one: run this again, and `overweave doctor` if it stays so"
        else:
            fix = "see `docker info` there"
        yield error("swarm.leader", message, fix=fix)


def check_address_pools(facts: FleetFacts) -> Iterator[Finding]:
    """Yield findings if new networks of the swarm would overlap a range that a host needs to reach."""
    if any(host.member.there for host in facts.hosts.values()):
        for used, covered in find_swarm_pool_overlaps(facts):
            yield note(
                "covered.by-the-pool",
                f"the swarm takes new subnets from {used}, and {covered.why}",
                matters="containers of a network that gets that range would not reach it",
                fix="create networks with `--subnet`; `overweave apply-networks` chooses free ones",
            )
    elif pool := facts.fleet.swarm.pool:
        yield from (
            _report_pool_overlap(pool, covered) for _, covered in find_needed_subnet_overlaps(facts, [pool])
        )
    elif is_default_pool_taken(facts) and not find_free_swarm_pool(facts):
        fix = f"name a range that no host needs in the inventory: `swarm: {{pool: {ENGINES_POOL_START}}}`"
        yield error("covered.no-pool", "no private range is free for the swarm's own networks", fix=fix)


def _report_pool_overlap(pool: IPv4Network, covered: NeededSubnet) -> Finding:
    """Report that the configured pool overlaps a needed subnet.

    An overlap with the first /24 is an error, because the ingress network gets it at once. Other networks get
    the rest when they are created.
    """
    overlaps_ingress = covered.subnet.overlaps(next(pool.subnets(new_prefix=max(pool.prefixlen, 24))))
    return (error if overlaps_ingress else warning)(
        "covered.by-the-pool",
        f"`swarm: pool:` is {pool}, and {covered.why}",
        matters="containers of the swarm's own networks would not reach it",
        fix="remove it: Overweave then chooses a free range",
    )
