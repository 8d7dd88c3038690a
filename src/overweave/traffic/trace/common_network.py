"""The networks that two containers share, or why no packet can go between them. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.core.errors import UsageError
from overweave.core.printable import to_safe_line
from overweave.remote.facts.docker.containers import ContainerEndpoint, ContainerFact

from .model import NoPathReason

HOST_MODE, NONE_MODE = "host", "none"
TRACEABLE_DRIVERS = ("overlay", "routed", "bridge")
"""Drivers of the networks that a trace can follow."""


def find_shared_endpoints(
    source: ContainerFact, target: ContainerFact, wanted: str = ""
) -> tuple[ContainerEndpoint, ...] | NoPathReason:
    """Return the endpoints of ``source`` on networks that ``target`` is also on, or the reason why there are
    none.

    Raises `UsageError` if they don't share the network ``wanted``.
    """
    network_lists = describe_networks(source, target)
    for end, other in ((source, target), (target, source)):
        if stopped := explain_missing_network(end, other, network_lists):
            return stopped
    if (source.host, source.shares or source.name) == (target.host, target.shares or target.name):
        return NoPathReason(
            f"{source.name} and {target.name} share one sandbox: they reach each other at 127.0.0.1",
            "nothing is between them that could be followed",
        )
    target_networks = {e.network_id for e in target.endpoints}
    shared = tuple(e for e in source.endpoints if e.network_id in target_networks)
    if not shared:
        return _explain_no_shared_network(source, target)
    return filter_by_network(wanted, shared, source.name, target.name)


def filter_by_network(
    wanted: str, shared: Sequence[ContainerEndpoint], source: str, target: str
) -> tuple[ContainerEndpoint, ...]:
    """Return the ``shared`` endpoints that are on the network ``wanted``, or all if it is "".

    Raises `UsageError` if there is none. ``source`` and ``target`` name the trace's two ends in that
    error.
    """
    if chosen := tuple(e for e in shared if wanted in ("", e.network)):
        return chosen
    raise UsageError(
        f"--network {to_safe_line(wanted, 60)}: {source} and {target} are not both on it",
        hint=f"they share {', '.join(e.network for e in shared)}",
    )


def describe_networks(source: ContainerFact, target: ContainerFact) -> tuple[tuple[str, str], ...]:
    """Return a label and a readable list of networks for each of the two containers."""
    return tuple(
        (
            f"{end.name} on {end.host}",
            ", ".join(f"{e.network} ({e.address or 'no address'})" for e in end.endpoints)
            or f"--network {end.mode or NONE_MODE}",
        )
        for end in (source, target)
    )


def explain_untraceable_driver(
    source: ContainerFact, target: ContainerFact, network: str, driver: str
) -> NoPathReason:
    """Return the explanation that two containers' shared network has a driver that `overweave trace` can't
    follow."""
    return NoPathReason(
        f"{network} has the driver {to_safe_line(driver, 60)}, which a trace can't follow",
        "a trace follows networks with the drivers overlay and bridge",
        describe_networks(source, target),
    )


def explain_missing_network(
    end: ContainerFact, other: ContainerFact, network_lists: tuple[tuple[str, str], ...]
) -> NoPathReason | None:
    """Return why the container ``end`` has no network of its own (it is stopped, or its mode is host or
    none), or None if it has one.

    The ``other`` container and both containers' ``network_lists`` are only for the message.
    """
    if not end.running:
        return NoPathReason(
            f"{end.name} on {end.host} does not run: without a process there is no sandbox and no address",
            f"`docker start {end.name}` on {end.host}",
            network_lists,
        )
    if end.mode == HOST_MODE:
        return NoPathReason(
            f"{end.name} uses the network of {end.host} itself (--network host): it has no sandbox, no eth0 "
            "and no address of its own, and no network that it could share",
            f"reach it at an address of {end.host}, at the port that it listens on; or run it again without "
            "--network host",
            network_lists,
        )
    if not end.endpoints or end.mode == NONE_MODE:
        network = next((e.network for e in other.endpoints), "NETWORK")
        return NoPathReason(
            f"{end.name} on {end.host} has a sandbox with nothing but loopback (--network none)",
            f"run it again with --network {network}",
            network_lists,
        )
    return None


def _explain_no_shared_network(source: ContainerFact, target: ContainerFact) -> NoPathReason:
    network_lists = describe_networks(source, target)
    names = {e.network for e in source.endpoints} & {e.network for e in target.endpoints}
    if source.host != target.host:
        symptom = f"{source.name} and {target.name} have no network in common, and are on two hosts"
        if names:
            symptom += (
                f": {', '.join(sorted(names))} is another network on each, for a bridge ends at its host"
            )
        return NoPathReason(
            symptom,
            "connect both to one overlay network: `docker network connect overweave CONTAINER`",
            network_lists,
        )
    network = target.endpoints[0].network
    fix = (
        f"`docker network connect {network} {source.name}` on {source.host}"
        if network != "bridge"
        else f"`docker network connect {source.endpoints[0].network} {target.name}` on {source.host}"
    )
    return NoPathReason(
        f"{source.name} and {target.name} have no network in common: the engine keeps bridges apart from "
        "each other, with rules of its own in the firewall",
        fix,
        network_lists,
    )
