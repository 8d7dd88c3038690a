"""Ends the quick repeats of the clients whose holds are over, once their waiting calls have got through."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from overweave.agent.linux.holds import read_holds
from overweave.agent.linux.repeats import has_quick_repeats, has_quickened_calls, restore_repeats

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import ContextManager

LAST_TRIES_SECONDS, POLL_SECONDS = 5, 0.05
"""A call has its next try within a second, but a swarm may need some more to find the new container."""


def end_quick_repeats(clients: Iterable[str], enter: Callable[[str], ContextManager[None]]) -> None:
    """Restore the repeats of the clients that no project holds. ``enter`` leads into one's namespace."""
    end = time.monotonic() + LAST_TRIES_SECONDS
    for client in clients:
        with contextlib.suppress(OSError), enter(client):
            if has_quick_repeats() and not any(read_holds().values()):
                while time.monotonic() < end and has_quickened_calls():
                    time.sleep(POLL_SECONDS)
                restore_repeats()
