"""Waits until all engines see each other by gossip, and merges islands."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from functools import partial

from overweave.agent.model.docker_insides import GOSSIP_PORT
from overweave.core.errors import DeadlineExceeded
from overweave.core.parallel import run_parallel
from overweave.remote.gossip.exchange import exchange_members, fetch_gossip_view
from overweave.remote.gossip.islands import find_gossip_partitions, find_unseen_peers, plan_member_pushes
from overweave.remote.steps.gossip import GOSSIP_SECONDS

from .fleet_context import StepContext

HEARTBEAT_SECONDS = 2.0
"""An engine of a small fleet begins to gossip at most so long after it has registered."""


def join_gossip(addresses: Mapping[str, str], context: StepContext) -> list[tuple[str, ...]]:
    """Wait until all Docker engines see each other in the overlay's gossip, and tell each about the members
    that it lacks. ``addresses`` are their gossip addresses by host. Return the partitions, if the gossip was
    split.

    Partitions never merge by themselves (moby#35807). A push/pull of the missing members merges them at once,
    without a restart (measured). Raises `DeadlineExceeded`, which says who does not see whom.
    """
    worst_split: list[tuple[str, ...]] = []
    timeout_text = f"not all engines see each other by gossip after {GOSSIP_SECONDS:g} s"

    def check_and_merge() -> str:
        """Push the missing members to each engine, and return what is still wrong; empty if all see each
        other."""
        nonlocal worst_split
        seen = context.each(addresses, lambda name: fetch_gossip_view(context.writers[name], addresses[name]))
        views = {name: gossip_view for name, gossip_view in seen.items() if gossip_view is not None}
        if silent := {name: address for name, address in addresses.items() if name not in views}:
            _await_first_answers(silent, context)
            return f"{timeout_text}: no gossip from {', '.join(silent)}"
        if not (missing := find_unseen_peers(views)):
            return ""
        current_islands = find_gossip_partitions(views)
        if len(current_islands) > max(1, len(worst_split)):
            worst_split = current_islands
            context.progress(
                "", "gossip is split: " + " | ".join(", ".join(part) for part in current_islands)
            )
        to_push = plan_member_pushes(views)

        def push_missing_members(name: str) -> None:
            """Send one host's engine the gossip members that it does not know."""
            exchange_members(context.writers[name].stream(addresses[name], GOSSIP_PORT), to_push[name])

        run_parallel(to_push, push_missing_members, cancel=context.cancel)
        return f"{timeout_text}: " + "; ".join(
            f"{name} does not see {', '.join(missing[name])}" for name in missing
        )

    context.wait_out(
        check_and_merge, GOSSIP_SECONDS, "open TCP and UDP 7946 between all hosts, in both directions"
    )
    return worst_split


def _await_first_answers(addresses: Mapping[str, str], context: StepContext) -> None:
    """Wait up to `HEARTBEAT_SECONDS` in total for the engines at ``addresses`` to answer on their gossip
    port. A timeout is not an error.

    Engines are polled one at a time, which is cheaper than repeatedly fetching every engine's member list.
    """
    deadline = context.clock.monotonic() + HEARTBEAT_SECONDS
    with contextlib.suppress(DeadlineExceeded):
        for name, address in addresses.items():
            fetch_view, seconds_left = (
                partial(fetch_gossip_view, context.writers[name], address),
                deadline - context.clock.monotonic(),
            )
            context.wait(fetch_view, seconds_left, longest=0.1)
