"""Waits until all engines see each other by gossip, and merges islands."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from functools import partial

from overweave.core.errors import DeadlineExceeded, OverweaveError
from overweave.core.parallel import each
from overweave.core.waiting import wait_until
from overweave.remote.gossip.exchange import PORT, exchange, view
from overweave.remote.gossip.islands import islands, remedies, unseen
from overweave.remote.steps.gossip import GOSSIP_SECONDS

from .world import World

__all__ = ["join_gossip", "view"]

HEARTBEAT_SECONDS = 2.0
"""An engine of a small fleet begins to gossip at most so long after it has registered."""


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
            lambda name: exchange(world.writers[name].stream(addresses[name], PORT), missing_members[name]),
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
