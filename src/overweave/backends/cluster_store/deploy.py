"""A deployment on engines up to 20.10, phase by phase: a key-value store, two flags, and serf gossip. Pure.

The order makes the gossip complete at the first try: first the engines of the store's hosts, then the store
and its leader, then the other engines, which find a live store. Any other order splits the gossip, or waits
for a heartbeat (measured). If a store with several servers is live, only a minority of them may stop at once,
so their engines restart in the batches. A store that runs as a service comes before all engines.
"""

from __future__ import annotations

from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.overlay.phases import make_plan_of
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan

from . import phases
from .phases import Deployment

PHASES = (
    phases.pull_images,
    phases.configure_hosts_and_start_store,
    phases.wait_for_leader,
    phases.let_engines_in,
    phases.check_moved_stores,
    phases.restart_engines_of_servers,
    phases.restart_engines_in_batches,
    phases.join_gossip,
    phases.remove_old_network,
    phases.restart_engines_of_old_network,
    phases.create_network,
    phases.run_anchors,
)
PHASES_WHILE_STORE_IS_DOWN = (phases.start_engines_of_store,)
"""The other phases are planned when these engines run."""


def deployment(facts: FleetFacts, *, batch: Batch = ALL_AT_ONCE) -> Plan:
    """The plan of what is missing."""
    known = Deployment(facts, batch)
    return make_plan_of(PHASES_WHILE_STORE_IS_DOWN if known.silent else PHASES, known)
