"""Shows which engines see each other by gossip, and merges islands."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from functools import partial
from ipaddress import IPv4Address

from overweave.core.errors import (
    ConnectionProblem,
    DeadlineExceeded,
    GossipError,
    NoWayToPorts,
    OverweaveError,
)
from overweave.core.parallel import each
from overweave.core.protocols import Reader
from overweave.core.waiting import wait_until
from overweave.remote.gossip import events
from overweave.remote.gossip.exchange import PORT, exchange
from overweave.remote.gossip.islands import View, islands, remedies, unseen
from overweave.remote.gossip.messages import Member
from overweave.remote.steps import TellLeft

from .world import World

GOSSIP_SECONDS = 45.0
HEARTBEAT_SECONDS = 2.0
"""An engine of a small fleet begins to gossip at most so long after it has registered."""


def view(reader: Reader, address: str) -> View | None:
    """The engines that a host's engine sees; None if its gossip does not answer (yet). Raises `NoWayToPorts`
    if nobody can ask it."""
    try:
        members = exchange(reader.stream(address, PORT))
    except NoWayToPorts:
        raise
    except (ConnectionProblem, GossipError):
        return None
    return View(IPv4Address(address), members)


def join_gossip(addresses: Mapping[str, str], world: World) -> list[tuple[str, ...]]:
    """Wait until all engines gossip at their ``addresses``, and tell each about those that it does not see.

    Islands never merge by themselves (moby#35807). A push/pull of the missing members merges them at once,
    without a restart (measured). Returns the islands, if there was more than one.

    Raises `DeadlineExceeded`, which says who does not see whom.
    """
    found: list[tuple[str, ...]] = []
    state = "no engine has answered"

    def look_and_heal() -> bool:
        nonlocal found, state
        seen = each(
            addresses,
            lambda name: view(world.writers[name], addresses[name]),
            cancel=world.cancel,
        ).all()
        views = {name: gossip_view for name, gossip_view in seen.items() if gossip_view is not None}
        silent = [name for name in addresses if name not in views]
        missing = unseen(views)
        if silent:
            state = f"no gossip from {', '.join(silent)}"
            _await_first_words({name: addresses[name] for name in silent}, world)
            return False
        if not missing:
            return True
        parts = islands(views)
        if len(parts) > max(1, len(found)):
            found = parts
            world.progress("", "gossip is split: " + " | ".join(", ".join(part) for part in parts))
        state = "; ".join(f"{name} does not see {', '.join(others)}" for name, others in missing.items())
        missing_members = remedies(views)
        each(
            missing_members,
            lambda name: _tell(world.writers[name], addresses[name], missing_members[name]),
            cancel=world.cancel,
        )
        return False

    try:
        wait_until(look_and_heal, what="gossip", seconds=GOSSIP_SECONDS, clock=world.clock)
    except OverweaveError as e:
        if e.exit_code == 6:
            e.message = f"not all engines see each other by gossip after {GOSSIP_SECONDS:g} s: {state}"
            e.hint = "open TCP and UDP 7946 between all hosts, in both directions"
        raise
    return found


def _await_first_words(addresses: Mapping[str, str], world: World) -> None:
    """Give silent engines a heartbeat's time. One closed port is cheap to ask often; all views are not."""
    end = world.clock.monotonic() + HEARTBEAT_SECONDS
    with contextlib.suppress(DeadlineExceeded):
        for name, address in addresses.items():
            ask, left = partial(view, world.writers[name], address), end - world.clock.monotonic()
            wait_until(ask, what="", seconds=left, clock=world.clock, longest=0.1)


def await_forgotten(address: str, peers: Mapping[str, str], world: World) -> None:
    """Wait until no peer lists a member at this address. Until then they refuse its name at any other one
    ("Conflicting address"), and an engine that hears so leaves the gossip for good."""

    def forgotten() -> bool:
        views = each(peers, lambda name: view(world.writers[name], peers[name]), cancel=world.cancel).all()
        return not any(seen and seen.of(IPv4Address(address)) for seen in views.values())

    # Each drops members that are dead for 30 s, when it has probed all others, one a second.
    seconds = 2 * GOSSIP_SECONDS + len(peers)
    what, hint = f"the other engines forget {address}", "does another engine run at that address?"
    wait_until(forgotten, what=what, seconds=seconds, clock=world.clock, interval=1.0, hint=hint)


def tell_left(step: TellLeft, world: World) -> None:
    events.tell(lambda: world.writers[step.host].stream(step.address, PORT), step.gone)


def _tell(reader: Reader, address: str, members: tuple[Member, ...]) -> None:
    exchange(reader.stream(address, PORT), members)
