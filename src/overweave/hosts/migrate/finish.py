"""`fab migrate --finish`: remove the store, and with it the way back. Pure."""

from __future__ import annotations

from overweave.backends.cluster_store.teardown import remove_store
from overweave.overlay.images import remove_images
from overweave.overlay.phases import make_plan_of
from overweave.remote.facts.before import MOVE
from overweave.remote.steps import Plan, RemoveContainer, RemoveFile, Stage, Step

from .to_swarm import address_holders
from .turn import Site

WHY = "all hosts are in the swarm"


def finish(site: Site) -> Plan:
    """For a fleet whose hosts have all moved."""
    return make_plan_of((release_addresses, remove_stores, remove_notes), site)


def release_addresses(site: Site) -> Stage:
    """Remove containers that still hold an address."""
    return Stage(
        "addresses", tuple(RemoveContainer(site.order[0], WHY, hold) for hold in address_holders(site))
    )


def remove_stores(site: Site) -> Stage:
    """Remove the store with its data and its image. An external store stays as it is."""
    steps: list[Step] = []
    for name in site.fleet.names:
        host = site.host(name)
        steps += remove_store(host, WHY)
        if site.fleet.store.in_engine and not site.fleet.store.external:
            steps += remove_images(host, (site.fleet.store.image,))
    return Stage("the store", tuple(steps))


def remove_notes(site: Site) -> Stage:
    """Remove the notes that the way back needs."""
    hosts = (name for name in site.fleet.names if site.state[name].note)
    why = "without the store there is no rollback"
    return Stage("notes", tuple(RemoveFile(name, why, MOVE) for name in hosts))
