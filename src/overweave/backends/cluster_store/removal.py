"""Takes hosts out of a cluster store, and removes the overlay from it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from overweave.agent.model.docker_insides import GOSSIP_PORT
from overweave.checks.doctor.examine import gather_live
from overweave.core.errors import EngineError, Refused, raise_refusals
from overweave.core.findings import findings_to_refusals
from overweave.core.model import OWN_PREFIXES, Host
from overweave.core.not_asked import NAME_ALL_HOSTS
from overweave.core.protocols import EngineReader, Wait
from overweave.core.waiting import holds_within
from overweave.fleet.interface.removal import Dead, Removal
from overweave.fleet.session import Session
from overweave.network.planning import network_in_use
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.base.parsing import require_text, translate_parse_errors
from overweave.remote.facts.docker.networks import NO_SANDBOX_PREFIX
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.facts.store.records import NODES_PREFIX
from overweave.remote.gossip.exchange import fetch_gossip_view
from overweave.remote.steps import Plan, RemoveNetwork, abbreviate_names, make_plan

from . import leave, obstacles, remaining, teardown
from .connection import get_store_host, make_consul_client, make_store_client
from .facts import consul as store_facts
from .facts.cluster import ClusterFacts
from .facts.consul import ConsulMember
from .host_facts import StoreHost
from .leave import (
    StoreMembership,
    check_endpoints_deletable,
    plan_boot_peer_update,
    plan_dead_server_removal,
    plan_trace_removal,
)
from .placement import list_configured_servers
from .preflight import store
from .remaining import derive_remaining_fleet, exclude_engine, is_alive_in_gossip, list_endpoints_at
from .teardown import must_keep_store

FAILURE_DETECTION_SECONDS = 20.0
"""How long peers may take to give up an engine that was switched off: 4 to 8 s in small fleets (measured)."""


class ClusterRemoval(Removal):
    """The removal of hosts, and of the whole overlay, for the cluster store backends."""

    readdress_cost = (
        "Its engine restarts for that; with a server of the store, the other engines may restart, too"
    )

    def plan_leave(
        self, session: Session, live: Live, name: str, address: str, *, disconnect: bool
    ) -> tuple[Plan, str]:
        """Plan the removal of a reachable host, and return the plan with the host's advertised address.

        Containers on the overlay cause a refusal, unless ``disconnect`` allows disconnecting them.
        """
        address = address or live.chosen.get(name, "")
        raise_refusals(obstacles.check_host_can_leave(live, name, address, disconnect=disconnect))
        return leave.plan_host_removal(
            live, name, address, read_store_membership(session), get_store_host(session)
        ), address

    def plan_forget(
        self, session: Session, live: Live, name: str, host: Host | None, address: str
    ) -> tuple[Plan, str]:
        """Plan deleting a dead host's entries from the store and the other hosts, and return the plan with
        the address that the host had."""
        if live.records is None:
            raise obstacles.make_no_leader_refusal(name)
        membership = read_store_membership(session)
        address = _find_dead_host_address(session, live, membership, name, host, address)
        if not address:
            return Plan(), ""
        others = derive_remaining_fleet(live, _list_other_hosts(session, name))
        _require_forgettable(live, others, name, address)
        if is_alive_in_gossip(others, membership.members, address):
            _wait_until_declared_dead(session, others, name, address)
            return self.plan_forget(session, gather_live(session), name, host, address)
        others = exclude_engine(others, address)
        raise_refusals(check_endpoints_deletable(others, address))
        traces = plan_trace_removal(
            others, name, address, membership, get_store_host(session), list_endpoints_at(others, address)
        )
        if name in session.fleet.names:
            return Plan(traces), address
        store_settings = plan_dead_server_removal(others, address)
        raise_refusals(obstacles.check_only_settings_change(store_settings))
        return make_plan(*traces, *(store_settings.stages or (plan_boot_peer_update(others),))), address

    def prepare_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        """Refuse a teardown if hosts of the overlay are missing from the command, unless ``alone`` says to go
        on without them. Return an empty plan, since nothing needs preparing."""
        nodes = frozenset(a.node for a in choose_advertise_addresses(facts)[0].values())
        # An external store stays as it is, together with the other engines that use it.
        others = [] if facts.fleet.store.external else store.check_no_foreign_engines(facts, nodes)
        raise_refusals([] if alone else findings_to_refusals([*store.check_servers_in_fleet(facts), *others]))
        return Plan()

    def plan_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        """Plan removing the overlay, the store and Docker's cluster flags. ``alone`` means that the overlay's
        other hosts are dead."""
        return teardown.plan_teardown(facts, alone=alone)

    def absent(self, facts: FleetFacts) -> dict[str, int]:
        """Map the address of every registered Docker engine and store server to a port that shows whether
        it is alive.

        This serves to find hosts that were not given to the command. The result is empty for an external
        store.
        """
        if facts.fleet.store.external:
            return {}
        cluster = facts.part(ClusterFacts)
        engines = (node.rpartition(":")[0] for node in (cluster.store.nodes if cluster.store else ()))
        servers = (address for host in facts.hosts.values() for address in list_configured_servers(host))
        return dict.fromkeys((*engines, *servers), GOSSIP_PORT)

    def plan_destroy_without(self, session: Session, facts: FleetFacts, dead: Dead) -> Plan:
        """Plan the teardown of an overlay of which some hosts are dead."""
        if not must_keep_store(facts):
            return super().plan_destroy_without(session, facts, dead)
        raise_refusals(network_in_use.check_network_unused(facts))
        return dead.forget() or dead.teardown(facts)


def read_store_membership(session: Session) -> StoreMembership:
    """Fetch the Docker engines registered in the store, and Consul's agents and Raft peers."""
    in_etcd = session.fleet.store.is_etcd
    return StoreMembership(
        members=list_store_agents(session),
        peers=() if in_etcd else store_facts.fetch_raft_peers(make_consul_client(session)),
        registered={
            key.removeprefix(NODES_PREFIX): value
            for key, value in make_store_client(session).tree(NODES_PREFIX).items()
        },
    )


def list_store_agents(session: Session) -> Sequence[ConsulMember]:
    """Return the agents of the Consul store; etcd has none."""
    return () if session.fleet.store.is_etcd else store_facts.fetch_members(make_consul_client(session))


def _list_other_hosts(session: Session, name: str) -> list[str]:
    return [other for other in session.fleet.names if other != name]


def _find_dead_host_address(
    session: Session, live: Live, membership: StoreMembership, name: str, host: Host | None, address: str
) -> str:
    """Return the address that the dead host ``name`` advertised, or "" if it is unknown. ``host`` is its
    inventory entry and ``address`` the address given by the user, if any."""
    is_replaced = name in session.fleet.names
    foreign_engines = remaining.find_foreign_engines(
        live, membership.members, _list_other_hosts(session, name)
    )
    if is_replaced and is_deployed(live.facts, name):
        new_addresses = live.facts.hosts[name].ipv4_addresses
        foreign_engines = {
            address: names for address, names in foreign_engines.items() if address not in new_addresses
        }
    return remaining.find_advertised_address(name, host, foreign_engines, address, moved=is_replaced)


def _require_forgettable(live: Live, others: Live, name: str, address: str) -> None:
    """Refuse if the entries of the dead host at ``address`` can't safely be deleted from the store and the
    other hosts.

    ``others`` is the state of the remaining hosts. ``live`` also includes the machine that replaces the
    dead host under the same ``name``, if there is one.
    """
    if owner := others.facts.host_at(address):
        raise Refused(
            f"{address} belongs to {owner}, which answers", host=name, hint=remaining.GIVE_ADDRESS_HINT
        )
    raise_refusals(obstacles.check_no_unnamed_engines(live, name, address))
    raise_refusals(obstacles.check_not_etcd_server(others, name, address))
    new_machine = live.facts.hosts.get(name)
    if new_machine and not new_machine.interfaces.find_by_address(address):
        raise_refusals(obstacles.check_server_not_moved(others, name, address))


def is_deployed(facts: FleetFacts, name: str) -> bool:
    """Whether a deployment has left anything on the host."""
    host = facts.hosts[name]
    return bool(host.drop_in or host.before or host.boot.files or host.part(StoreHost).store_config)


def _wait_until_declared_dead(session: Session, live: Live, name: str, address: str) -> None:
    """Wait until the peers consider the engine and the store agent at this address dead. Raises `Refused` if
    either keeps answering them."""
    session.progress("", Wait(f"{address} answered a moment ago: waiting until the other hosts give it up"))
    gossip = {other: str(gossip_view.address) for other, gossip_view in live.facts.views.items()}

    def is_silent() -> bool:
        """Return whether neither Docker's nor Consul's gossip still lists the address as alive."""
        answers = session.each(
            gossip, lambda other: fetch_gossip_view(session.hosts[other], gossip[other])
        ).all()
        views = {other: answer for other, answer in answers.items() if answer is not None}
        current = replace(live, facts=replace(live.facts, views=views))
        return not is_alive_in_gossip(current, list_store_agents(session), address)

    if not holds_within(FAILURE_DETECTION_SECONDS, is_silent, session.clock):
        raise Refused(
            f"the host is not dead: {address} still answers the other hosts' engines or store agents",
            host=name,
            hint=f"run `overweave remove-host {name}` without --dead, or power the host off first",
        )


def check_store_only_containers(
    facts: FleetFacts, plan: Plan, get_engine: Callable[[str], EngineReader]
) -> list[Refused]:
    """Return a refusal if ``plan`` removes the overlay while the store lists containers on it that none of
    the fleet's hosts has, as after a host has died.

    ``get_engine`` returns the Docker client for a host name.
    """
    name = facts.fleet.network.name
    removed_by = next((s.host for s in plan.steps if isinstance(s, RemoveNetwork) and s.name == name), "")
    if not removed_by:
        return []
    try:
        network = get_engine(removed_by).network(name)
        with translate_parse_errors(
            f"what the engine says of network {name} makes no sense", "`docker network inspect`"
        ):
            containers = network["Containers"].items()
            remote_containers = {
                require_text(endpoint["Name"])
                for key, endpoint in containers
                if key.startswith(NO_SANDBOX_PREFIX)
            }
    except EngineError:
        return []
    fleet_containers = {c.name for host in facts.hosts.values() for c in host.containers}
    orphans = sorted(
        container
        for container in remote_containers - fleet_containers
        if not container.startswith(OWN_PREFIXES)
    )
    if not orphans:
        return []
    return [
        Refused(
            f"containers on the overlay are on none of these hosts: {abbreviate_names(orphans)}",
            hint=f"{NAME_ALL_HOSTS}. `overweave repair` removes what a crash has left",
        )
    ]
