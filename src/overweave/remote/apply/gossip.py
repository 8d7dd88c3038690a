"""Waits until all engines see each other by gossip, and merges islands."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from functools import partial

from overweave.core.errors import DeadlineExceeded
from overweave.core.parallel import each
from overweave.remote.gossip.exchange import PORT, exchange, view
from overweave.remote.gossip.islands import islands, remedies, unseen
from overweave.remote.steps.gossip import GOSSIP_SECONDS

from .fleet_context import StepContext

HEARTBEAT_SECONDS = 2.0
"""An engine of a small fleet begins to gossip at most so long after it has registered."""


def join_gossip(addresses: Mapping[str, str], context: StepContext) -> list[tuple[str, ...]]:
    """Wait until all engines gossip at their ``addresses``, and push to each those that it does not see.

    Islands never merge by themselves (moby#35807). A push/pull of the missing members merges them at once,
    without a restart (measured). Returns the islands, if there was more than one.

    Raises `DeadlineExceeded`, which says who does not see whom.
    """
    found: list[tuple[str, ...]] = []
    late = f"not all engines see each other by gossip after {GOSSIP_SECONDS:g} s"

    def check_and_merge() -> str:
        nonlocal found
        seen = context.each(addresses, lambda name: view(context.writers[name], addresses[name]))
        views = {name: gossip_view for name, gossip_view in seen.items() if gossip_view is not None}
        if silent := {name: address for name, address in addresses.items() if name not in views}:
            _await_first_answers(silent, context)
            return f"{late}: no gossip from {', '.join(silent)}"
        if not (missing := unseen(views)):
            return ""
        parts = islands(views)
        if len(parts) > max(1, len(found)):
            found = parts
            context.progress("", "gossip is split: " + " | ".join(", ".join(part) for part in parts))
        to_push = remedies(views)

        def push(name: str) -> None:
            exchange(context.writers[name].stream(addresses[name], PORT), to_push[name])

        each(to_push, push, cancel=context.cancel)
        return f"{late}: " + "; ".join(f"{name} does not see {', '.join(missing[name])}" for name in missing)

    context.wait_out(
        check_and_merge, GOSSIP_SECONDS, "open TCP and UDP 7946 between all hosts, in both directions"
    )
    return found


def _await_first_answers(addresses: Mapping[str, str], context: StepContext) -> None:
    """Give silent engines a heartbeat's time. One closed port is cheap to ask often; all views are not."""
    end = context.clock.monotonic() + HEARTBEAT_SECONDS
    with contextlib.suppress(DeadlineExceeded):
        for name, address in addresses.items():
            ask, left = partial(view, context.writers[name], address), end - context.clock.monotonic()
            context.wait(ask, left, longest=0.1)
