"""A cluster store in `fab status`. Pure."""

from __future__ import annotations

from overweave.core.printable import one_line
from overweave.overlay.addresses import addresses, own_addresses
from overweave.overlay.interface.status import Membership, Status, Words
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.gossip.islands import unseen

from . import store_agent
from .placement import all_known_servers


class ClusterStatus(Status):
    words = Words("store", "server of the store", "has the store", "store: ", gossip=True)

    def hosts(self, facts: FleetFacts) -> dict[str, Membership]:
        advertise, unseen_by = addresses(facts)[0], unseen(facts.views)
        nodes = facts.store.nodes if facts.store else frozenset()
        return {
            name: Membership(
                name in advertise and advertise[name].node in nodes,
                len(facts.views) - 1 - len(unseen_by.get(name, ())) if name in facts.views else 0,
                _describe_store_part(facts.hosts[name]),
                _part_of_store(facts, facts.hosts[name]),
            )
            for name in facts.fleet.names
        }

    def summary(self, facts: FleetFacts) -> str:
        fleet, store = facts.fleet, facts.store
        if store is None:
            return "none runs"
        where = f"at {fleet.store.place}" if fleet.store.external else f"on {', '.join(fleet.servers)}"
        leader = f"leader {store.leader}, {len(store.nodes)} engines registered"
        return f"{fleet.store.title} {where}, {leader if store.leader else 'no leader'}"

    def down(self, facts: FleetFacts) -> str:
        if facts.led_store:
            return ""
        return "the store has no leader" if facts.store else "the store does not answer"

    def is_led_elsewhere(self, facts: FleetFacts) -> bool:
        known = all_known_servers(facts)
        silent = facts.store is None and not facts.fleet.store.external
        return silent and bool(known) and not known & own_addresses(facts)

    def unlisted(self, facts: FleetFacts) -> list[str]:
        if facts.store is None or facts.fleet.store.external:
            return []
        known = {node.rpartition(":")[0] for node in facts.store.nodes} | {*facts.store.members.values()}
        return [
            f"{one_line(address, 60)} is in the store and not in the inventory"
            for address in sorted(known - own_addresses(facts))
        ]


def _describe_store_part(host: HostFacts) -> str:
    part = store_agent.find_our_part(host)
    return f"{part.label} {'up' if part.running else 'STOPPED'}" if part else "-"


def _part_of_store(facts: FleetFacts, host: HostFacts) -> str:
    if (part := store_agent.find_our_part(host)) and not part.running:
        return "its part of the store is stopped"
    if facts.led_store and host.advertised not in {node.rpartition(":")[0] for node in facts.led_store.nodes}:
        return "the engine is not registered in the store"
    if facts.views and host.name not in facts.views:
        return "the engine is not in the gossip"
    return ""
