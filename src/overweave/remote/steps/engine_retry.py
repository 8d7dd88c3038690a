"""Repeats calls that an engine may refuse only for a moment."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from overweave.core.errors import DeadlineExceeded, EngineError

from .context import StepContext

RETRY_SECONDS = 5.0


def retry(act: Callable[[], object], world: StepContext, *, also: Sequence[str] = ()) -> None:
    """Call ``act`` until it succeeds, for some seconds. It is repeated after an internal error of the engine
    (status 500), and after an error that has one of the words in ``also``.

    An engine with a stuck thread (see `anchor`) reaches its store at one try and not at the next. An engine
    in a swarm gives up after 20 s if no manager attaches the container in time, as happens on a busy machine
    with a manager that was just promoted ("context deadline exceeded"). So there are always at least two
    tries.
    """
    tries = 0

    def attempt() -> bool:
        nonlocal tries
        tries += 1
        act()
        return True

    def temporary(error: EngineError) -> bool:
        return error.status == 500 or any(words in error.message for words in also)

    try:
        wait_despite(temporary, attempt, world, RETRY_SECONDS, interval=0.2)
    except EngineError as e:
        if tries > 1 or not temporary(e):
            raise
        act()


def wait_despite(
    temporary: Callable[[EngineError], bool],
    condition: Callable[[], bool],
    world: StepContext,
    seconds: float,
    what: str = "",
    hint: str = "",
    interval: float = 0.05,
) -> None:
    """As `World.wait`. A temporary error is raised only if the last try ends with it."""
    error: EngineError | None = None

    def holds() -> bool:
        nonlocal error
        try:
            error = None
            return condition()
        except EngineError as e:
            if not temporary(e):
                raise
            error = e
            return False

    try:
        world.wait(holds, seconds, what, hint, interval=interval)
    except DeadlineExceeded as e:
        raise error or e from None
