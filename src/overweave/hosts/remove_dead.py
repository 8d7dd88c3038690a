"""`fab remove-host --dead`, for a host that is gone for good."""

from __future__ import annotations

import contextlib
from dataclasses import replace

from overweave.backends.cluster_store import lost_address
from overweave.backends.cluster_store import obstacles as hosts_preflight
from overweave.backends.cluster_store.leave import (
    Known,
    remove_traces,
    settings_without_server,
    undeletable_endpoints,
    update_peers,
)
from overweave.backends.cluster_store.remaining import (
    endpoints_at,
    still_answers,
    without_engine,
    without_host,
)
from overweave.backends.swarm import leave as leave_swarm
from overweave.core.errors import DeadlineExceeded, EngineError, Refused, refuse
from overweave.core.model import Host
from overweave.core.parallel import each
from overweave.core.waiting import wait_until
from overweave.overlay.session import Session
from overweave.overlay.tunnel import connections as tunnel
from overweave.overlay.tunnel.phases import forget as forget_peer
from overweave.remote.apply.gossip import view
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.facts.parsing import ip
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.steps import Plan, make_plan

from .change import (
    Before,
    Change,
    gather_live,
    known_of_host,
    prove_others,
    refuse_living_address,
    store_agents,
    until_gone,
)

SILENT_SECONDS = 20.0
"""How long peers may take to give up an engine that was switched off: 4 to 8 s in small fleets (measured)."""
MISSED_SECONDS = 30.0
"""How long a swarm's managers may take to miss a node: three heartbeats of 5 s, and 1 s (swarmkit)."""


def make_forget(session: Session, name: str, host: Host | None, *, address: str = "") -> tuple[Plan, str]:
    """What removing a dead host would do, and the address that it had.

    If the session has a host of that name, it is a new machine, and only the old machine's traces are
    removed. ``host`` is the inventory's entry; ``address`` is the old address, if the user named it.

    Raises `Refused`, or `FleetError` with several of them, for everything that prevents it.
    """
    live = gather_live(session)
    lost = tunnel.lost_address(live.facts, {name, address, host.access.address if host else name} - {""})
    plan, address = _forget(session, live, name, host, lost or address)
    if not lost:
        return plan, address
    hosts = tuple(other for other in live.fleet.hosts if other.name != name)
    others = live.facts.with_fleet(replace(live.fleet, hosts=hosts))
    return Plan(plan.stages + forget_peer(others, lost).stages), address


def _forget(session: Session, live: Live, name: str, host: Host | None, address: str) -> tuple[Plan, str]:
    """As `make_forget`, without the tunnel."""
    if session.fleet.in_swarm:
        return _forget_in_swarm(session, live, name, host, address)
    if live.records is None:
        raise hosts_preflight.no_store(name)
    known = known_of_host(session)
    address = _find_address(session, live, known, name, host, address)
    if not address:
        return Plan(), ""
    others = without_host(live, _others(session, name))
    _refuse_to_forget(live, others, name, address)
    if still_answers(others, known.members, address):
        _await_silence(session, others, name, address)
        return _forget(session, gather_live(session), name, host, address)
    others = without_engine(others, address)
    refuse(undeletable_endpoints(others, address))
    traces = remove_traces(others, name, address, known, session.serving, endpoints_at(others, address))
    if name in session.fleet.names:
        return Plan(traces), address
    store_settings = settings_without_server(others, address)
    refuse(hosts_preflight.changes_to_others(store_settings))
    return make_plan(*traces, *(store_settings.stages or (update_peers(others),))), address


def _forget_in_swarm(
    session: Session, live: Live, name: str, host: Host | None, address: str
) -> tuple[Plan, str]:
    # Managers know a host by the address that it advertises, which may differ from the one for ssh.
    listed = {node.address for node in live.facts.swarm.nodes.values()} if live.facts.swarm else set()
    reached = host.access.address if host and name not in session.fleet.names else ""
    address = ip(address or (reached if reached in listed else ""))
    if leave_swarm.answers(live.facts.swarm, name, address):
        live = _await_down(session, live, name, address)
    return leave_swarm.remove_dead(live, name, address)


def _others(session: Session, name: str) -> list[str]:
    return [other for other in session.fleet.names if other != name]


def _find_address(
    session: Session, live: Live, known: Known, name: str, host: Host | None, address: str
) -> str:
    """The address that the dead host had, "" if nobody knows one."""
    replaced = name in session.fleet.names
    strangers = lost_address.strangers(live, known.members, _others(session, name))
    if replaced and is_deployed(live.facts, name):
        own = {str(a.ip) for i in live.facts.hosts[name].interfaces.all for a in i.addresses}
        strangers = {address: names for address, names in strangers.items() if address not in own}
    return lost_address.find_address(name, host, strangers, address, moved=replaced)


def _refuse_to_forget(live: Live, others: Live, name: str, address: str) -> None:
    """``live`` includes the new machine if there is one; ``others`` are the hosts that stay."""
    refuse_living_address(others, name, address)
    refuse(hosts_preflight.unnamed_engines(live, name, address))
    refuse(hosts_preflight.dead_etcd_server(others, name, address))
    new_machine = live.facts.hosts.get(name)
    if new_machine and not new_machine.interfaces.holding(address):
        refuse(hosts_preflight.moved_server(others, name, address))


def forget(session: Session, name: str, host: Host | None, before: Before, *, address: str = "") -> Change:
    """Remove a host that is gone for good, and prove the others."""
    plan, address = make_forget(session, name, host, address=address)
    steps, done = until_gone(
        session, plan, lambda: make_forget(session, name, host, address=address)[0], before
    )
    return prove_others(session, session.fleet.names, Change(steps, done, address, None))


def is_deployed(facts: FleetFacts, name: str) -> bool:
    """Whether a deployment has left anything on the host."""
    host = facts.hosts[name]
    drop_in = isinstance(host.unit, Unit) and bool(host.unit.drop_in)
    return drop_in or host.before is not None or bool(host.boot.files) or bool(host.store_config)


def _await_down(session: Session, live: Live, name: str, address: str) -> Live:
    """Managers call a host ready until it has missed three heartbeats. If it is still ready after that, it
    does answer, and `leave_swarm.forgetting` refuses."""
    manager = live.facts.manager(session.fleet.names, besides=name)
    if not manager:
        return live
    session.progress("", f"the swarm's managers still see {name}: waiting until they miss it")
    latest = live.facts.swarm

    def missed() -> bool:
        nonlocal latest
        with contextlib.suppress(EngineError):
            latest = swarm.gather_nodes(session.hosts[manager].engine)
        return not leave_swarm.answers(latest, name, address)

    with contextlib.suppress(DeadlineExceeded):
        wait_until(missed, what="", seconds=MISSED_SECONDS, clock=session.clock)
    return replace(live, facts=replace(live.facts, swarm=latest))


def _await_silence(session: Session, live: Live, name: str, address: str) -> None:
    """Raises `Refused` if an engine or a store agent at this address keeps answering its peers."""
    session.progress("", f"{address} answered a moment ago: waiting until the other hosts give it up")
    gossip = {other: str(gossip_view.address) for other, gossip_view in live.facts.views.items()}

    def silent() -> bool:
        answers = each(
            gossip, lambda other: view(session.hosts[other], gossip[other]), cancel=session.cancel
        ).all()
        views = {other: answer for other, answer in answers.items() if answer is not None}
        now = replace(live, facts=replace(live.facts, views=views))
        return not still_answers(now, store_agents(session), address)

    try:
        wait_until(silent, what="", seconds=SILENT_SECONDS, clock=session.clock)
    except DeadlineExceeded:
        raise Refused(
            f"the host is not dead: {address} still answers the other hosts' engines or store agents",
            host=name,
            hint=f"run `fab remove-host {name}` without --dead, or power the host off first",
        ) from None
