"""Containers on overlays that the store has no record of. A deployment would duplicate the network."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, error
from overweave.core.grouping import group_by_key
from overweave.network.engines.restarts import list_user_containers
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names

from . import store_agent
from .facts.cluster import ClusterFacts


def find_unrecorded_attachments(facts: FleetFacts) -> dict[str, tuple[Attachment, ...]]:
    """Return, by host, the attachments of running containers whose overlay or endpoint has no record in
    the store. The result is empty while the store does not answer.

    A network that the store lacks but Docker still lists does not count: it is local, or in another store.
    """
    networks, endpoints = get_recorded_ids(facts)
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


def get_recorded_ids(facts: FleetFacts) -> tuple[frozenset[str] | None, frozenset[str] | None]:
    """Return the ids of the networks and of the endpoints that the store has a record of; None for each while
    unknown."""
    cluster = facts.part(ClusterFacts)
    if store := cluster.led_store:
        return store.networks, store.endpoints
    if cluster.store is None and is_store_data_gone(facts):
        return frozenset(), frozenset()
    return None, None


def is_store_data_gone(facts: FleetFacts) -> bool:
    """Return whether no host has a store agent or store data. False while the engine of the store's host is
    down, because the answer is unknown then."""
    return facts.hosts[facts.fleet.store_host.name].running and not any(
        store_agent.find_agent(host) or store_agent.has_data(host) for host in facts.hosts.values()
    )


def has_lost_networks(facts: FleetFacts) -> bool:
    """Whether containers are on networks that the store has no record of. Their engines remember the subnets,
    and can create no network until they restart (``Pool overlaps with other one``, measured)."""
    recorded_networks = get_recorded_ids(facts)[0] or frozenset()
    return any(
        a.network not in recorded_networks
        for attachments in find_unrecorded_attachments(facts).values()
        for a in attachments
    )


REBUILD_HINT = "`overweave store-rebuild` writes what the hosts know"
RESTORE_HINT = "`overweave store-restore FILE` puts a backup back"


def check_lost_records(facts: FleetFacts) -> Iterator[Finding]:
    """Yield an error for each overlay with users' containers whose network or endpoint record is missing from
    the store.

    Overweave's own containers don't count: they are recreated.
    """
    recorded_networks, _ = get_recorded_ids(facts)
    for network_id, attachments in group_by_key(
        (a.network, (host, a)) for host, a in _iter_confirmed_unrecorded(facts)
    ).items():
        users = [
            f"{a.container} on {host}"
            for host, a in attachments
            if a.container in list_user_containers(facts.engines[host])
        ]
        if not users:
            continue
        name = attachments[0][1].network_name
        network = f"network {name} (id {network_id[:12]}{_format_vni_suffix(facts, network_id)})"
        if network_id in (recorded_networks or ()):
            message = (
                "the store is older than what runs: it has no endpoint of "
                f"{abbreviate_names(users)} on {network}"
            )
            matters = "other hosts don't know their names, and their addresses may be given away (moby#18841)"
            fix = f"{REBUILD_HINT}; or, if you have a newer one, {RESTORE_HINT}"
            yield error("store.older", message, matters=matters, fix=fix)
        else:
            message = (
                f"the store has lost its data: it has no record of {network}, "
                f"which {abbreviate_names(users)} "
            )
            message += "uses" if len(users) == 1 else "use"
            matters = "a new network would have another id, and these containers would stay on the old one"
            yield error("store.lost", message, matters=matters, fix=f"{RESTORE_HINT}, or {REBUILD_HINT}")


def _iter_confirmed_unrecorded(facts: FleetFacts) -> Iterator[tuple[str, Attachment]]:
    """Yield the host and attachment of each running container that the store has no entry for, unless a
    second look at the host found it gone.

    When a container ends, the store forgets it a moment before its engine lists it as ended.
    """
    for host, attachments in find_unrecorded_attachments(facts).items():
        second_pass = facts.part(ClusterFacts).remembered.get(host)
        remaining = None if second_pass is None else {joined.endpoint for joined in second_pass.joined}
        yield from ((host, a) for a in attachments if remaining is None or a.endpoint in remaining)


def _format_vni_suffix(facts: FleetFacts, network: str) -> str:
    """Return text such as ", VNI 256" with the VXLAN ids that hosts use for a network, or "" if none is
    known."""
    segments = [
        s
        for remembered in facts.part(ClusterFacts).remembered.values()
        for s in remembered.segments.get(network, ())
    ]
    vnis = sorted({segment.vni for segment in segments})
    return f", VNI {abbreviate_names(map(str, vnis))}" if vnis else ""
