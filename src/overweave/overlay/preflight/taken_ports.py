"""Ports that the overlay needs, and that another program has."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from overweave.backends.cluster_store import agent as store_agent
from overweave.core.findings import Finding, error
from overweave.core.model import Fleet
from overweave.remote.facts.between.report import Port, Taken
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts

from .directions import some_names
from .needed_ports import CONSUL, ETCD, Need, needs


def ports(facts: FleetFacts) -> list[Finding]:
    if facts.pairs is None:
        return []
    wanted = {need.port: need for need in needs(facts)}
    findings: dict[tuple[str, Port], Finding] = {}
    stores: dict[str, set[Port]] = {}
    for name, end in facts.pairs.ends.items():
        for taken in end.taken:
            need = wanted.get(taken.port)
            if need is None or _ours(facts, name, taken.process, need):
                continue
            if need.owners in (CONSUL, ETCD) and taken.process in need.owners:
                stores.setdefault(name, set()).add(taken.port)
            else:
                findings.setdefault((name, taken.port), _port_taken(name, taken, need))
    return [*findings.values(), *([_another_store(facts.fleet, stores)] if stores else [])]


def _port_taken(name: str, taken: Taken, need: Need) -> Finding:
    who = f"{taken.process} (pid {taken.pid})" if taken.process else "something that has no process"
    state = f"is taken by {who}" if taken.errno == "EADDRINUSE" else f"can't be opened ({taken.errno})"
    return error(
        "ports.taken",
        f"{taken.port} at {taken.address} {state}",
        matters=need.matters,
        fix=f"`ss -Hlnp{taken.port.protocol[0]} sport = :{taken.port.number}` shows the program: stop it, or "
        "let it use another port",
        host=name,
    )


def _another_store(fleet: Fleet, stores: Mapping[str, Collection[Port]]) -> Finding:
    """One finding for all hosts and ports. To stop that store would end a company's service discovery."""
    taken = some_names([str(port) for port in sorted({port for ports in stores.values() for port in ports})])
    program = "an etcd" if fleet.store.in_etcd else "a Consul"
    only_host = next(iter(stores)) if len(stores) == 1 else ""
    fix = "leave it running, and use another backend: `--backend swarm` or `--backend consul`"
    if not fleet.store.in_etcd:
        fix = (
            "leave it running. If every host has an agent of it, use it: `store: {external: "
            '"127.0.0.1:8500"}` in the inventory. If not, use another backend: `--backend swarm` or '
            "`--backend etcd`"
        )
    return error(
        "ports.taken",
        f"{program} that Overweave did not start runs {'here' if only_host else f'on {some_names(stores)}'}, "
        f"on ports that the store needs: {taken}",
        fix=fix,
        host=only_host,
    )


def _ours(facts: FleetFacts, host: str, process: str, need: Need) -> bool:
    if process not in need.owners or need.owners not in (CONSUL, ETCD):
        return process in need.owners
    engine = facts.hosts[host].engine
    store = store_agent.find_part(facts.hosts[host])
    # While the engine is down, nobody can say whose store it is.
    return (store is not None and store.running) or not isinstance(engine, Engine) or not engine.running
