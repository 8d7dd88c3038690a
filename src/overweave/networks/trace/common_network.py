"""The networks that two containers share, or why no packet can go between them. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.core.errors import UsageError
from overweave.core.printable import one_line
from overweave.remote.facts.containers import ContainerFact, Endpoint

from .model import Stopped

HOST_MODE, NONE_MODE = "host", "none"
FOLLOWED = ("overlay", "routed", "bridge")
"""Drivers of the networks that a trace can follow."""


def common(source: ContainerFact, target: ContainerFact, wanted: str = "") -> tuple[Endpoint, ...] | Stopped:
    """The endpoints of ``source`` on networks that ``target`` is on, too, or why there are none.

    Raises `UsageError` if they don't share the network ``wanted``.
    """
    both = networks_of_both(source, target)
    for end, other in ((source, target), (target, source)):
        if stopped := no_network(end, other, both):
            return stopped
    if (source.host, source.shares or source.name) == (target.host, target.shares or target.name):
        return Stopped(
            f"{source.name} and {target.name} share one sandbox: they reach each other at 127.0.0.1",
            "nothing is between them that could be followed",
        )
    target_networks = {e.network_id for e in target.endpoints}
    shared = tuple(e for e in source.endpoints if e.network_id in target_networks)
    if not shared:
        return _apart(source, target)
    return only(wanted, shared, source.name, target.name)


def only(wanted: str, shared: Sequence[Endpoint], source: str, target: str) -> tuple[Endpoint, ...]:
    """Those on the network ``wanted``, all for "". Raises `UsageError` if there is none."""
    if chosen := tuple(e for e in shared if wanted in ("", e.network)):
        return chosen
    raise UsageError(
        f"--network {one_line(wanted, 60)}: {source} and {target} are not both on it",
        hint=f"they share {', '.join(e.network for e in shared)}",
    )


def networks_of_both(source: ContainerFact, target: ContainerFact) -> tuple[tuple[str, str], ...]:
    """The networks of each of the two, in words."""
    return tuple(
        (
            f"{end.name} on {end.host}",
            ", ".join(f"{e.network} ({e.address or 'no address'})" for e in end.endpoints)
            or f"--network {end.mode or NONE_MODE}",
        )
        for end in (source, target)
    )


def unknown_driver(source: ContainerFact, target: ContainerFact, network: str, driver: str) -> Stopped:
    return Stopped(
        f"{network} has the driver {one_line(driver, 60)}, which a trace can't follow",
        "a trace follows networks with the drivers overlay and bridge",
        networks_of_both(source, target),
    )


def no_network(end: ContainerFact, other: ContainerFact, both: tuple[tuple[str, str], ...]) -> Stopped | None:
    if not end.running:
        return Stopped(
            f"{end.name} on {end.host} does not run: without a process there is no sandbox and no address",
            f"`docker start {end.name}` on {end.host}",
            both,
        )
    if end.mode == HOST_MODE:
        return Stopped(
            f"{end.name} uses the network of {end.host} itself (--network host): it has no sandbox, no eth0 "
            "and no address of its own, and no network that it could share",
            f"reach it at an address of {end.host}, at the port that it listens on; or run it again without "
            "--network host",
            both,
        )
    if not end.endpoints or end.mode == NONE_MODE:
        network = next((e.network for e in other.endpoints), "NETWORK")
        return Stopped(
            f"{end.name} on {end.host} has a sandbox with nothing but loopback (--network none)",
            f"run it again with --network {network}",
            both,
        )
    return None


def _apart(source: ContainerFact, target: ContainerFact) -> Stopped:
    both = networks_of_both(source, target)
    names = {e.network for e in source.endpoints} & {e.network for e in target.endpoints}
    if source.host != target.host:
        seen = f"{source.name} and {target.name} have no network in common, and are on two hosts"
        if names:
            seen += f": {', '.join(sorted(names))} is another network on each, for a bridge ends at its host"
        return Stopped(
            seen, "connect both to one overlay network: `docker network connect overweave CONTAINER`", both
        )
    network = target.endpoints[0].network
    fix = (
        f"`docker network connect {network} {source.name}` on {source.host}"
        if network != "bridge"
        else f"`docker network connect {source.endpoints[0].network} {target.name}` on {source.host}"
    )
    return Stopped(
        f"{source.name} and {target.name} have no network in common: the engine keeps bridges apart from "
        "each other, with rules of its own in the firewall",
        fix,
        both,
    )
