"""Repeats calls that an engine may refuse only for a moment."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from overweave.core.errors import DeadlineExceeded, EngineError
from overweave.core.waiting import wait_until

from .world import World

RETRY_SECONDS = 5.0


def retry(act: Callable[[], object], world: World, *, also: Sequence[str] = ()) -> None:
    """Call ``act`` until it succeeds, for some seconds. It is repeated after an internal error of the engine
    (status 500), and after an error that has one of the words in ``also``.

    An engine with a stuck thread (see `anchor`) reaches its store at one try and not at the next. An engine
    in a swarm gives up after 20 s if no manager attaches the container in time, as happens on a busy machine
    with a manager that was just promoted ("context deadline exceeded"). So there are always at least two
    tries.
    """
    failures: list[EngineError] = []

    def succeeds() -> bool:
        try:
            act()
        except EngineError as e:
            if e.status != 500 and not any(words in e.message for words in also):
                raise
            failures.append(e)
            return False
        return True

    try:
        wait_until(succeeds, what="", seconds=RETRY_SECONDS, clock=world.clock, interval=0.2)
    except DeadlineExceeded:
        if len(failures) > 1 or not succeeds():
            raise failures[-1] from None
