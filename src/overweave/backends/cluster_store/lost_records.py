"""Containers on overlays that the store has no record of. A deployment would duplicate the network."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, error
from overweave.core.grouping import grouped
from overweave.overlay.network import users_containers
from overweave.remote.facts.attachments import Attachment
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import some

from . import store_agent


def unrecorded_on(facts: FleetFacts) -> dict[str, tuple[Attachment, ...]]:
    """Running containers, by host, that are on an overlay or have an endpoint without a record in the store.
    Empty while the store does not answer.

    An engine lists its own networks, and those that the store has.
    """
    networks, endpoints = recorded(facts)
    if networks is None or endpoints is None:
        return {}
    unrecorded = {}
    for name, engine in facts.engines.items():
        if engine.swarm:
            continue
        listed = {network.id: network.scope for network in engine.networks}
        attachments = tuple(
            a
            for a in engine.attachments
            if a.running
            and a.endpoint
            and (
                a.endpoint not in endpoints and listed.get(a.network, "global") == "global"
                if a.network in networks
                # A network that the engine lists and the store does not have is in another store.
                else a.network not in listed
            )
        )
        if attachments:
            unrecorded[name] = attachments
    return unrecorded


def recorded(facts: FleetFacts) -> tuple[frozenset[str] | None, frozenset[str] | None]:
    """Ids of the networks and endpoints that the store has a record of; None while nobody knows."""
    if store := facts.led_store:
        return store.networks, store.endpoints
    if facts.store is None and data_are_gone(facts):
        return frozenset(), frozenset()
    return None, None


def data_are_gone(facts: FleetFacts) -> bool:
    """Whether no host has a part of the store, or data of it. False while the engine of the store's host is
    down, because nobody knows then."""
    return facts.hosts[facts.fleet.store_host.name].running and not any(
        store_agent.find_part(host) or store_agent.has_data(host) for host in facts.hosts.values()
    )


def networks_are_gone(facts: FleetFacts) -> bool:
    """Whether containers are on networks that the store has no record of. Their engines remember the subnets,
    and can create no network until they restart (``Pool overlaps with other one``, measured)."""
    known = recorded(facts)[0] or frozenset()
    return any(a.network not in known for attachments in unrecorded_on(facts).values() for a in attachments)


REBUILD = "`fab store-rebuild` writes what the hosts know"
RESTORE = "`fab store-restore FILE` puts a backup back"


def records(facts: FleetFacts) -> Iterator[Finding]:
    """Users' containers on overlays that the store has no record of, or no endpoint of theirs.

    Overweave's own containers don't count: they are recreated.
    """
    known, _ = recorded(facts)
    for id_, attachments in grouped((a.network, (host, a)) for host, a in _confirmed(facts)).items():
        users = [
            f"{a.container} on {host}"
            for host, a in attachments
            if a.container in users_containers(facts.engines[host])
        ]
        if not users:
            continue
        name = attachments[0][1].network_name
        network = f"network {name} (id {id_[:12]}{_vnis(facts, id_)})"
        if id_ in (known or ()):
            seen = f"the store is older than what runs: it has no endpoint of {some(users)} on {network}"
            matters = "other hosts don't know their names, and their addresses may be given away (moby#18841)"
            fix = f"{REBUILD}; or, if you have a newer one, {RESTORE}"
            yield error("store.older", seen, matters=matters, fix=fix)
        else:
            seen = f"the store has lost its data: it has no record of {network}, which {some(users)} "
            seen += "uses" if len(users) == 1 else "use"
            matters = "a new network would have another id, and these containers would stay on the old one"
            yield error("store.lost", seen, matters=matters, fix=f"{RESTORE}, or {REBUILD}")


def _confirmed(facts: FleetFacts) -> Iterator[tuple[str, Attachment]]:
    """The unrecorded attachments that a second pass found, too, if there was one. When a container ends, the
    store forgets it a moment before its engine lists it as ended."""
    for host, attachments in unrecorded_on(facts).items():
        again = facts.remembered.get(host)
        remaining = None if again is None else {joined.endpoint for joined in again.joined}
        yield from ((host, a) for a in attachments if remaining is None or a.endpoint in remaining)


def _vnis(facts: FleetFacts, network: str) -> str:
    segments = [s for remembered in facts.remembered.values() for s in remembered.segments.get(network, ())]
    vnis = sorted({segment.vni for segment in segments})
    return f", VNI {some(map(str, vnis))}" if vnis else ""
