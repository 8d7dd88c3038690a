"""Takes hosts out of a cluster store, and removes the overlay from it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from overweave.core.errors import EngineError, Refused, refuse
from overweave.core.findings import refusals
from overweave.core.model import OWN_PREFIXES, Host
from overweave.core.protocols import EngineReader
from overweave.core.waiting import holds_within
from overweave.overlay import occupied
from overweave.overlay.addresses import addresses
from overweave.overlay.backend_removal import Dead, Removal
from overweave.overlay.leaving import gather_live
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.facts.networks import NONE_HERE
from overweave.remote.facts.parsing import reading_answer, text
from overweave.remote.facts.store import consul as store_facts
from overweave.remote.facts.store.consul import ConsulMember
from overweave.remote.facts.store.records import NODES
from overweave.remote.gossip.exchange import PORT as GOSSIP_PORT
from overweave.remote.gossip.exchange import view
from overweave.remote.steps import Plan, RemoveNetwork, make_plan, some

from . import leave, obstacles, remaining, teardown
from .connection import consul_client, serving, store_client
from .leave import Known, remove_traces, settings_without_server, undeletable_endpoints, update_peers
from .placement import servers_known_to
from .preflight import store
from .remaining import endpoints_at, still_answers, without_engine, without_host
from .teardown import store_stays

SILENT_SECONDS = 20.0
"""How long peers may take to give up an engine that was switched off: 4 to 8 s in small fleets (measured)."""


class ClusterRemoval(Removal):
    readdress_cost = (
        "Its engine restarts for that; with a server of the store, the other engines may restart, too"
    )

    def plan_leave(
        self, session: Session, live: Live, name: str, address: str, *, disconnect: bool
    ) -> tuple[Plan, str]:
        address = address or live.chosen.get(name, "")
        refuse(obstacles.obstacles(live, name, address, disconnect=disconnect))
        return leave.leave(live, name, address, known_of_host(session), serving(session)), address

    def plan_forget(
        self, session: Session, live: Live, name: str, host: Host | None, address: str
    ) -> tuple[Plan, str]:
        if live.records is None:
            raise obstacles.no_store(name)
        known = known_of_host(session)
        address = _find_address(session, live, known, name, host, address)
        if not address:
            return Plan(), ""
        others = without_host(live, _others(session, name))
        _refuse_to_forget(live, others, name, address)
        if still_answers(others, known.members, address):
            _await_silence(session, others, name, address)
            return self.plan_forget(session, gather_live(session), name, host, address)
        others = without_engine(others, address)
        refuse(undeletable_endpoints(others, address))
        traces = remove_traces(others, name, address, known, serving(session), endpoints_at(others, address))
        if name in session.fleet.names:
            return Plan(traces), address
        store_settings = settings_without_server(others, address)
        refuse(obstacles.changes_to_others(store_settings))
        return make_plan(*traces, *(store_settings.stages or (update_peers(others),))), address

    def prepare_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        nodes = frozenset(a.node for a in addresses(facts)[0].values())
        # An external store stays as it is, together with the other engines that use it.
        others = [] if facts.fleet.store.external else store.others(facts, nodes)
        refuse([] if alone else refusals([*store.elsewhere(facts), *others]))
        return Plan()

    def plan_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        return teardown.teardown(facts, alone=alone)

    def unseen_users(self, session: Session, facts: FleetFacts, plan: Plan) -> list[Refused]:
        return unreached(facts, plan, lambda name: session.hosts[name].engine)

    def begin_destroy(self, session: Session) -> None:
        """The record of a proof goes with the store."""

    def absent(self, facts: FleetFacts) -> dict[str, int]:
        if facts.fleet.store.external:
            return {}
        engines = (node.rpartition(":")[0] for node in (facts.store.nodes if facts.store else ()))
        servers = (address for host in facts.hosts.values() for address in servers_known_to(host))
        return dict.fromkeys((*engines, *servers), GOSSIP_PORT)

    def plan_destroy_without(self, session: Session, facts: FleetFacts, dead: Dead) -> Plan:
        if not store_stays(facts):
            return super().plan_destroy_without(session, facts, dead)
        refuse(occupied.refusals(facts))
        return dead.forget() or dead.teardown(facts)


def known_of_host(session: Session) -> Known:
    in_etcd = session.fleet.store.in_etcd
    return Known(
        members=store_agents(session),
        peers=() if in_etcd else store_facts.peers(consul_client(session)),
        registered={
            key.removeprefix(NODES): value for key, value in store_client(session).tree(NODES).items()
        },
    )


def store_agents(session: Session) -> Sequence[ConsulMember]:
    """The agents of the Consul store; etcd has none."""
    return () if session.fleet.store.in_etcd else store_facts.members(consul_client(session))


def _others(session: Session, name: str) -> list[str]:
    return [other for other in session.fleet.names if other != name]


def _find_address(
    session: Session, live: Live, known: Known, name: str, host: Host | None, address: str
) -> str:
    """The address that the dead host had, "" if nobody knows one."""
    replaced = name in session.fleet.names
    strangers = remaining.strangers(live, known.members, _others(session, name))
    if replaced and is_deployed(live.facts, name):
        own = live.facts.hosts[name].ipv4_addresses
        strangers = {address: names for address, names in strangers.items() if address not in own}
    return remaining.find_address(name, host, strangers, address, moved=replaced)


def _refuse_to_forget(live: Live, others: Live, name: str, address: str) -> None:
    """``live`` includes the new machine if there is one; ``others`` are the hosts that stay."""
    if owner := others.facts.host_at(address):
        raise Refused(f"{address} belongs to {owner}, which answers", host=name, hint=remaining.HINT)
    refuse(obstacles.unnamed_engines(live, name, address))
    refuse(obstacles.dead_etcd_server(others, name, address))
    new_machine = live.facts.hosts.get(name)
    if new_machine and not new_machine.interfaces.holding(address):
        refuse(obstacles.moved_server(others, name, address))


def is_deployed(facts: FleetFacts, name: str) -> bool:
    """Whether a deployment has left anything on the host."""
    host = facts.hosts[name]
    return bool(host.drop_in or host.before or host.boot.files or host.store_config)


def _await_silence(session: Session, live: Live, name: str, address: str) -> None:
    """Raises `Refused` if an engine or a store agent at this address keeps answering its peers."""
    session.progress("", f"{address} answered a moment ago: waiting until the other hosts give it up")
    gossip = {other: str(gossip_view.address) for other, gossip_view in live.facts.views.items()}

    def silent() -> bool:
        answers = session.each(gossip, lambda other: view(session.hosts[other], gossip[other])).all()
        views = {other: answer for other, answer in answers.items() if answer is not None}
        now = replace(live, facts=replace(live.facts, views=views))
        return not still_answers(now, store_agents(session), address)

    if not holds_within(SILENT_SECONDS, silent, session.clock):
        raise Refused(
            f"the host is not dead: {address} still answers the other hosts' engines or store agents",
            host=name,
            hint=f"run `fab remove-host {name}` without --dead, or power the host off first",
        )


def unreached(facts: FleetFacts, plan: Plan, ask: Callable[[str], EngineReader]) -> list[Refused]:
    """Refuses for containers that only the cluster store knows: an engine that died did not remove its
    records. ``ask`` gives the engine of a host."""
    name = facts.fleet.network.name
    removed_by = next((s.host for s in plan.steps if isinstance(s, RemoveNetwork) and s.name == name), "")
    if not removed_by:
        return []
    try:
        network = ask(removed_by).network(name)
        with reading_answer(
            f"what the engine says of network {name} makes no sense", "`docker network inspect`"
        ):
            containers = network["Containers"].items()
            elsewhere = {text(one["Name"]) for key, one in containers if key.startswith(NONE_HERE)}
    except EngineError:
        return []
    here = {c.name for host in facts.hosts.values() for c in host.containers}
    left = sorted(container for container in elsewhere - here if not container.startswith(OWN_PREFIXES))
    if not left:
        return []
    return [
        Refused(
            f"containers on the overlay are on none of these hosts: {some(left)}",
            hint="name all hosts of the overlay; `fab remove-host NAME --dead` takes out one that is gone "
            "for good, `fab repair` removes what a crash has left",
        )
    ]
