"""Run a store that is gone, and change nothing else. Pure."""

from __future__ import annotations

from overweave.overlay.addresses import addresses
from overweave.overlay.images import provide_images
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage, Step, make_plan

from . import agent as store_agent
from . import host as cluster_host
from .phases import grant_access


def start_store(facts: FleetFacts) -> Plan:
    """The plan that runs the store, and leaves engines and networks as they are."""
    fleet = facts.fleet
    advertise, _ = addresses(facts)
    steps: list[Step] = []
    waits: list[Step] = []
    for name in fleet.agents:
        host = facts.hosts[name]
        if not store_agent.can_tell(fleet, host):
            continue
        config = cluster_host.store_config(facts, advertise, name)
        run, wait = cluster_host.run_store(facts, host, config)
        of_store = [step for step in provide_images(fleet, host) if step.image == fleet.store.image]
        certificate = cluster_host.certificate(facts, host, advertise[name].address)
        steps += [
            *cluster_host.write_store_config(host, config),
            *cluster_host.write_credentials(facts, host, certificate),
            *cluster_host.write_certificate(fleet, host, certificate),
            *of_store,
            *run,
        ]
        waits += wait if name in fleet.servers else []
    access = grant_access(facts) if steps or waits else []
    if len(fleet.servers) == 1:
        steps, waits, access = [*steps, *waits, *access], [], []
    return make_plan(
        Stage("store", tuple(steps)), Stage("leader", tuple(waits)), Stage("access", tuple(access))
    )
