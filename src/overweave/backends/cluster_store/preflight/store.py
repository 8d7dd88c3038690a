"""May the store run where it is wanted, with the hosts' programs, and were all of its hosts named?"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator

from overweave.backends.cluster_store import store_agent
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.host_facts import StoreHost
from overweave.backends.cluster_store.placement import detect_store_kind, list_configured_servers
from overweave.backends.cluster_store.stores import consul, etcd
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.model import SPEC_LABEL
from overweave.core.store_versions import check_store_version
from overweave.fleet.interface.advertise import ENGINE_PORT
from overweave.network.required_ports import list_required_ports
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names


def check_servers_in_fleet(facts: FleetFacts) -> list[Finding]:
    """Return an error for each host that is configured to use a store server outside the hosts given to
    this command. That means that the command names only part of an existing overlay."""
    fleet = facts.fleet
    fleet_addresses = facts.ipv4_addresses
    findings = []
    for name in fleet.names:
        servers = list_configured_servers(facts.hosts[name])
        if missing := [a for a in servers if a not in fleet_addresses and a != fleet.store.external]:
            relative_clause = "which is none" if len(missing) == 1 else "which are none"
            findings.append(
                error(
                    "store.elsewhere",
                    f"it is in an overlay whose store is at {', '.join(missing)}, "
                    f"{relative_clause} of the hosts given",
                    host=name,
                    fix=f"`overweave destroy-overlay` with `store: external: {missing[0]}` first"
                    if fleet.store.external
                    else "name all hosts of that overlay, including those with the store. If somebody else "
                    "runs the store, set `store: external:`",
                )
            )
    return findings


def check_ssh_forwarding(facts: FleetFacts) -> list[Finding]:
    """Return an error for each host whose ports can't be reached through ssh."""
    matters = "Overweave can't ask its store and its gossip"
    return [
        error("store.ports", problem.message, matters=matters, fix=problem.hint, host=name)
        for name, problem in facts.part(ClusterFacts).closed.items()
    ]


def check_no_foreign_engines(facts: FleetFacts, nodes: frozenset[str]) -> list[Finding]:
    """Return an error, before a teardown, if Docker engines outside the given hosts use the store. ``nodes``
    has the ``address:port`` that a deployment would now choose for each of the fleet's own engines."""
    # An engine is registered with the address that it advertised at the time.
    advertised_nodes = {f"{host.advertised}:{ENGINE_PORT}" for host in facts.hosts.values()}
    cluster = facts.part(ClusterFacts)
    foreign = sorted(cluster.store.nodes - nodes - advertised_nodes) if cluster.store else []
    fix = "name all hosts of the overlay: these engines would lose their overlay with the store"
    message = f"other engines use this store: {', '.join(foreign)}"
    return [error("store.others", message, fix=fix)] if foreign else []


def check_store_placement(facts: FleetFacts) -> Iterator[Finding]:
    """Yield errors for a server on an unwanted host, a taken container name, or an etcd server that is not a
    member yet."""
    fleet = facts.fleet
    if fleet.store.external:
        return
    for name in fleet.names:
        yield from _check_etcd_member(facts, name)
        part = store_agent.find_agent(facts.hosts[name])
        if part is None or (fleet.store.is_etcd and not part.ours):
            continue
        if not part.ours:
            if name in fleet.agents and fleet.store.runs_as_container:
                yield _make_name_taken_error(name, consul.CONTAINER, has_several_hosts=len(fleet.agents) > 1)
        elif name not in fleet.servers and _runs_server(facts, name):
            yield error(
                "store.place",
                "it runs the store already, and a second store would split the fleet",
                matters=f"the inventory wants the store on: {', '.join(fleet.servers)}",
                host=name,
                fix=f"mark {name} with `store: true` in the inventory; to take one of several servers "
                f"away, run `overweave store-remove-server {name}`; to take the only one away, `overweave "
                "destroy-overlay`",
            )


def _runs_server(facts: FleetFacts, name: str) -> bool:
    """Return whether Overweave's store container on the host ``name`` is a server rather than a client
    agent.

    A container without a configuration file counts as a server: it comes from an early Overweave, which
    ran only servers.
    """
    config = facts.hosts[name].part(StoreHost).store_config
    return (
        consul.is_server(config) or not config or (facts.fleet.store.is_etcd and etcd.is_etcd_config(config))
    )


def _check_etcd_member(facts: FleetFacts, name: str) -> Iterator[Finding]:
    """Yield an error if an etcd server can't start on the host ``name``.

    Either somebody else's container has the name that it needs, or the cluster already exists and this
    host has no etcd data, so it must first be added as a member.
    """
    fleet = facts.fleet
    host = facts.hosts[name]
    if not fleet.store.is_etcd or name not in fleet.servers or not host.running:
        return
    container = facts.engines[name].container(etcd.CONTAINER)
    if container is not None and SPEC_LABEL not in container.labels:
        yield _make_name_taken_error(name, etcd.CONTAINER, has_several_hosts=len(fleet.servers) > 1)
        return
    with_data = [n for n in fleet.servers if etcd.VOLUME in store_agent.list_store_volumes(facts.hosts[n])]
    if not with_data or name in with_data:
        return
    lacking = ",".join(n for n in fleet.servers if n not in with_data)
    yield error(
        "store.member",
        f"it should run a server of etcd, but has no data of one, unlike {', '.join(with_data)}",
        matters="the other servers have to know it before it starts",
        host=name,
        fix=f"`overweave store-add-server {lacking}`, also if its data were lost",
    )


def check_store_kind(facts: FleetFacts) -> Iterator[Finding]:
    """Yield an error for each engine that uses another kind of store than was asked for."""
    fleet = facts.fleet
    for name in fleet.names:
        if (kind := detect_store_kind(facts.hosts[name])) not in ("", fleet.store.kind):
            message = f"its engine uses a store in {kind}, but one in {fleet.store.kind} was asked for"
            matters = "networks can't move from one to the other"
            fix = "run `overweave destroy-overlay` first, or don't ask for a kind"
            yield error("store.kind", message, matters=matters, fix=fix, host=name)


def _make_name_taken_error(name: str, container: str, *, has_several_hosts: bool) -> Finding:
    """Build the error that the store's container name, ``container``, is already taken on the host
    ``name``.

    The fix suggests choosing another host, unless ``has_several_hosts`` says that the store runs on
    several.
    """
    message = f"a container named {container} exists that Overweave did not make"
    fix = f"rename it with `docker rename {container} other`"
    fix += "" if has_several_hosts else ", or choose another store host"
    return error("store.name", message, fix=fix, host=name)


def check_port_collisions(facts: FleetFacts) -> Iterator[Finding]:
    """Yield an error if the store's configured port is one that it also needs for something else."""
    if facts.fleet.store.external:
        return
    store = facts.fleet.store
    fix = "give `store: port:` another number"
    fix += "" if store.is_etcd else "; Consul also takes the next one, for HTTPS"
    for port, count in Counter(need.port for need in list_required_ports(facts)).items():
        if count > 1:
            message = f"with `port: {store.port}` the store needs {port} for two things"
            yield error("store.ports", message, matters="it does not start", fix=fix)


def check_server_count(facts: FleetFacts) -> list[Finding]:
    """Return a warning if Overweave's own store would have an even number of servers."""
    return [] if facts.fleet.store.external else check_odd_server_count(len(facts.fleet.servers))


def check_odd_server_count(count: int) -> list[Finding]:
    """Return a warning for an even number of servers, which tolerates no more failures than the odd number
    below it."""
    if count % 2:
        return []
    return [
        warning(
            "store.servers",
            f"{count} servers would run the store",
            matters=f"they tolerate no more failures than {count - 1}, and there is one more that can fail "
            "(docker/libnetwork#651)",
            fix="mark an odd number of hosts with `store: true`",
        )
    ]


MAX_MINOR_VERSION_SKEW = 2
"""How many minor versions apart the agents of one store may be, by Consul's upgrade instructions."""


def check_consul_binaries(facts: FleetFacts) -> list[Finding]:
    """Check that Consul is installed in supported, compatible versions, if the store runs as a service."""
    if facts.fleet.store.runs_as_container:
        return []
    return [*_check_consul_installed(facts), *_check_minimum_version(facts), *_check_version_skew(facts)]


def _check_consul_installed(facts: FleetFacts) -> Iterator[Finding]:
    for name in facts.fleet.agents:
        if not facts.hosts[name].part(StoreHost).service.program:
            yield error(
                "store.program",
                "Consul is not installed, and the store is to run as a service",
                host=name,
                fix="`apt-get install consul`, or remove `run_as: service` from the inventory",
            )


def _check_minimum_version(facts: FleetFacts) -> Iterator[Finding]:
    """Yield an error for each host whose installed Consul is too old."""
    for name, version in facts.part(ClusterFacts).programs.items():
        if refused := check_store_version(facts.fleet.store.kind, version):
            yield error("store.version", refused.message, host=name, fix=refused.hint)


def _check_version_skew(facts: FleetFacts) -> Iterator[Finding]:
    """Warn if hosts have different minor versions of Consul, or yield an error if those are too far apart."""
    by_version = group_by_key(
        (version, name) for name, version in facts.part(ClusterFacts).programs.items() if version
    )
    versions = sorted(by_version, key=_parse_version)
    if len({_parse_version(version)[:2] for version in versions}) < 2:
        return
    oldest, newest = _parse_version(versions[0]), _parse_version(versions[-1])
    message = "hosts have Consul " + ", ".join(
        f"{version} ({abbreviate_names(by_version[version])})" for version in versions
    )
    fix = "install the same version on all of them"
    if oldest[0] != newest[0] or newest[1] - oldest[1] > MAX_MINOR_VERSION_SKEW:
        matters = "agents of such different versions don't understand each other"
        yield error("store.versions", message, matters=matters, fix=fix)
    else:
        matters = "a store may have several versions only during an upgrade"
        yield warning("store.versions", message, matters=matters, fix=fix)


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)))
