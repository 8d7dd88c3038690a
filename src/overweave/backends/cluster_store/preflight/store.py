"""May the store run where it is wanted, with the hosts' programs, and were all of its hosts named?"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator

from overweave.backends.cluster_store import store_agent
from overweave.backends.cluster_store.placement import kind_known_to, servers_known_to
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import grouped
from overweave.core.model import SPEC_LABEL
from overweave.core.store_versions import unfit
from overweave.overlay.addresses import ENGINE_PORT
from overweave.overlay.preflight.needed_ports import needs
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import some
from overweave.remote.stores import consul, etcd


def elsewhere(facts: FleetFacts) -> list[Finding]:
    """Hosts in an overlay whose store is on none of the hosts given: only a part of that overlay was
    named."""
    fleet = facts.fleet
    owned = facts.ipv4_addresses
    findings = []
    for name in fleet.names:
        servers = servers_known_to(facts.hosts[name])
        if missing := [a for a in servers if a not in owned and a != fleet.store.external]:
            which = "which is none" if len(missing) == 1 else "which are none"
            findings.append(
                error(
                    "store.elsewhere",
                    f"it is in an overlay whose store is at {', '.join(missing)}, {which} of the hosts given",
                    host=name,
                    fix=f"`fab destroy-overlay` with `store: external: {missing[0]}` first"
                    if fleet.store.external
                    else "name all hosts of that overlay, including those with the store. If somebody else "
                    "runs the store, set `store: external:`",
                )
            )
    return findings


def forwarding(facts: FleetFacts) -> list[Finding]:
    """Hosts whose ports can't be reached through ssh."""
    matters = "Overweave can't ask its store and its gossip"
    return [
        error("store.ports", problem.message, matters=matters, fix=problem.hint, host=name)
        for name, problem in facts.closed.items()
    ]


def others(facts: FleetFacts, nodes: frozenset[str]) -> list[Finding]:
    """For a teardown: engines that use the store and were not named. ``nodes`` are the fleet's own, as a
    deployment would choose them now."""
    # An engine is registered with the address that it advertised at the time.
    own = {f"{host.advertised}:{ENGINE_PORT}" for host in facts.hosts.values()}
    foreign = sorted(facts.store.nodes - nodes - own) if facts.store else []
    fix = "name all hosts of the overlay: these engines would lose their overlay with the store"
    seen = f"other engines use this store: {', '.join(foreign)}"
    return [error("store.others", seen, fix=fix)] if foreign else []


def place(facts: FleetFacts) -> Iterator[Finding]:
    fleet = facts.fleet
    if fleet.store.external:
        return
    for name in fleet.names:
        yield from _unknown_server(facts, name)
        part = store_agent.find_part(facts.hosts[name])
        if part is None or (fleet.store.in_etcd and not part.ours):
            continue
        if not part.ours:
            if name in fleet.agents and fleet.store.in_engine:
                yield _name_taken(name, consul.CONTAINER, several=len(fleet.agents) > 1)
        elif name not in fleet.servers and _runs_server(facts, name):
            yield error(
                "store.place",
                "it runs the store already, and a second store would split the fleet",
                matters=f"the inventory wants the store on: {', '.join(fleet.servers)}",
                host=name,
                fix=f"mark {name} with `store: true` in the inventory; to take one of several servers "
                f"away, run `fab store-remove-server {name}`; to take the only one away, `fab "
                "destroy-overlay`",
            )


def _runs_server(facts: FleetFacts, name: str) -> bool:
    """Whether the host's store container, which is ours, runs a server. One without a configuration file
    comes from an early version, which had only servers."""
    config = facts.hosts[name].store_config
    return consul.is_server(config) or not config or (facts.fleet.store.in_etcd and etcd.is_config(config))


def _unknown_server(facts: FleetFacts, name: str) -> Iterator[Finding]:
    """Somebody else's container, or a server of ours that the other servers don't know: they have to be told
    about it before it starts."""
    fleet = facts.fleet
    host = facts.hosts[name]
    if not fleet.store.in_etcd or name not in fleet.servers or not host.running:
        return
    container = facts.engines[name].container(etcd.CONTAINER)
    if container is not None and SPEC_LABEL not in container.labels:
        yield _name_taken(name, etcd.CONTAINER, several=len(fleet.servers) > 1)
        return
    with_data = [n for n in fleet.servers if etcd.VOLUME in store_agent.store_volumes(facts.hosts[n])]
    if not with_data or name in with_data:
        return
    lacking = ",".join(n for n in fleet.servers if n not in with_data)
    yield error(
        "store.member",
        f"it should run a server of etcd, but has no data of one, unlike {', '.join(with_data)}",
        matters="the other servers have to know it before it starts",
        host=name,
        fix=f"`fab store-add-server {lacking}`, also if its data were lost",
    )


def kinds(facts: FleetFacts) -> Iterator[Finding]:
    """Engines that use another kind of store than the one that was asked for."""
    fleet = facts.fleet
    for name in fleet.names:
        if (kind := kind_known_to(facts.hosts[name])) not in ("", fleet.store.kind):
            seen = f"its engine uses a store in {kind}, but one in {fleet.store.kind} was asked for"
            matters = "networks can't move from one to the other"
            fix = "run `fab destroy-overlay` first, or don't ask for a kind"
            yield error("store.kind", seen, matters=matters, fix=fix, host=name)


def _name_taken(name: str, container: str, *, several: bool) -> Finding:
    seen = f"a container named {container} exists that Overweave did not make"
    fix = f"rename it with `docker rename {container} other`"
    fix += "" if several else ", or choose another store host"
    return error("store.name", seen, fix=fix, host=name)


def ports(facts: FleetFacts) -> Iterator[Finding]:
    """The store's own port may be one that it also needs for something else."""
    if facts.fleet.store.external:
        return
    store = facts.fleet.store
    fix = "give `store: port:` another number"
    fix += "" if store.in_etcd else "; Consul also takes the next one, for HTTPS"
    for port, count in Counter(need.port for need in needs(facts)).items():
        if count > 1:
            seen = f"with `port: {store.port}` the store needs {port} for two things"
            yield error("store.ports", seen, matters="it does not start", fix=fix)


def servers(facts: FleetFacts) -> list[Finding]:
    return [] if facts.fleet.store.external else quorum(len(facts.fleet.servers))


def quorum(count: int) -> list[Finding]:
    """An even number of servers tolerates no more failures than the odd number below it."""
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


MOST = 2
"""How many minor versions apart the agents of one store may be, by Consul's upgrade instructions."""


def programs(facts: FleetFacts) -> list[Finding]:
    if facts.fleet.store.in_engine:
        return []
    return [*_not_installed(facts), *_too_old(facts), *_versions(facts)]


def _not_installed(facts: FleetFacts) -> Iterator[Finding]:
    for name in facts.fleet.agents:
        if not facts.hosts[name].service.program:
            yield error(
                "store.program",
                "Consul is not installed, and the store is to run as a service",
                host=name,
                fix="`apt-get install consul`, or remove `run_as: service` from the inventory",
            )


def _too_old(facts: FleetFacts) -> Iterator[Finding]:
    for name, version in facts.programs.items():
        if refused := unfit(facts.fleet.store.kind, version):
            yield error("store.version", refused.message, host=name, fix=refused.hint)


def _versions(facts: FleetFacts) -> Iterator[Finding]:
    by_version = grouped((version, name) for name, version in facts.programs.items() if version)
    known = sorted(by_version, key=_numbers)
    if len({_numbers(version)[:2] for version in known}) < 2:
        return
    old, new = _numbers(known[0]), _numbers(known[-1])
    seen = "hosts have Consul " + ", ".join(f"{version} ({some(by_version[version])})" for version in known)
    fix = "install the same version on all of them"
    if old[0] != new[0] or new[1] - old[1] > MOST:
        matters = "agents of such different versions don't understand each other"
        yield error("store.versions", seen, matters=matters, fix=fix)
    else:
        matters = "a store may have several versions only during an upgrade"
        yield warning("store.versions", seen, matters=matters, fix=fix)


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)))
