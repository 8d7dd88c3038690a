"""Parallel work on many hosts. Each host ends with a value or with its own error."""

from __future__ import annotations

import contextlib
import math
import queue
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from typing import Generic, TypeVar

from .errors import FleetError, Interrupted, OverweaveError

K = TypeVar("K")
V = TypeVar("V")

WIDTH = 32
"""How many hosts are worked on at once. ssh in Python is limited by one core, so more gain nothing."""
PAIRS_AT_ONCE, MOST_TURNS = 650, 16
SOON_SECONDS = 2.0
"""After Ctrl-C, work that takes longer than this to end is reported."""
ENDING_SECONDS = 30.0
"""The longest that work may take to end after Ctrl-C. Hosts undo unfinished changes by themselves."""


class Cancel:
    """The stop flag of a run. Everything that blocks checks it several times a second."""

    def __init__(self, tell: Callable[[str], None] = lambda what: None) -> None:
        self._event = threading.Event()
        self._breakers: list[Callable[[], None]] = []
        self.tell = tell

    def set(self) -> None:
        self._event.set()
        # Ending a call to a host that no longer answers takes a while.
        _wait(_start(self._breakers, lambda breaker: breaker(), WIDTH).values(), SOON_SECONDS)

    def break_with(self, breaker: Callable[[], None]) -> None:
        """Call ``breaker`` at cancellation, to end a call that can't check the flag."""
        self._breakers.append(breaker)

    def lift(self) -> bool:
        """Allow work again, to clean up after an interruption. Returns whether there was one."""
        was = self._event.is_set()
        self._event.clear()
        return was

    @contextlib.contextmanager
    def lifted(self) -> Iterator[bool]:
        """`lift` for the length of a block. Yields whether there was an interruption."""
        was = self.lift()
        try:
            yield was
        finally:
            if was:
                self.set()

    def pause(self, seconds: float) -> None:
        """Wait, and raise `Interrupted` as soon as the run is cancelled."""
        if self._event.wait(seconds):
            raise Interrupted("interrupted")

    def check(self) -> None:
        self.pause(0)


class Outcome(Generic[K, V]):
    """The results: each item is either in ``values`` or in ``errors``."""

    def __init__(self, values: dict[K, V], errors: dict[K, OverweaveError]) -> None:
        self.values = values
        self.errors = errors

    def all(self) -> dict[K, V]:
        """All values. Raises the error if there is one, or `FleetError` with the errors of all hosts."""
        for key, error in self.errors.items():
            error.host = error.host or str(key)
        if len(self.errors) == 1:
            raise next(iter(self.errors.values()))
        if self.errors:
            raise FleetError(list(self.errors.values()))
        return self.values


def each(
    items: Iterable[K],
    work: Callable[[K], V],
    *,
    cancel: Cancel,
    width: int = WIDTH,
    ending_seconds: float = ENDING_SECONDS,
) -> Outcome[K, V]:
    """Do ``work`` for all items, ``width`` at a time. The results have the order of the items.

    Ctrl-C cancels the run, waits at most ``ending_seconds`` for unfinished work, and raises `Interrupted`. A
    second Ctrl-C does not wait. An error outside the error tree is a bug, and is raised as it is.
    """
    futures: dict[K, Future[V]] = {item: Future() for item in items}
    try:
        _fulfil(futures, work, width)
        _wait(futures.values())
    except KeyboardInterrupt:
        begun = {item: future for item, future in futures.items() if not future.cancel()}
        cancel.set()
        _end(begun, cancel, ending_seconds)
        raise Interrupted("interrupted") from None
    outcome = Outcome[K, V]({}, {})
    for key, future in futures.items():
        try:
            outcome.values[key] = future.result()
        except Interrupted:
            raise
        except OverweaveError as e:
            outcome.errors[key] = e
    return outcome


def width_among(hosts: int) -> int:
    """How many hosts may probe all others at once. If they share processors, more miss their deadlines."""
    return min(WIDTH, max(PAIRS_AT_ONCE // max(hosts, 1), math.ceil(hosts / MOST_TURNS)))


def turns_among(hosts: int) -> int:
    return math.ceil(hosts / width_among(hosts))


def meanwhile(work: Callable[[], V]) -> Callable[[], V]:
    """Begin ``work`` in another thread. The result waits for its value, or raises its error.

    Only for work that changes nothing: if the caller fails, nobody waits for it.
    """
    return _start([work], lambda do: do(), 1)[work].result


def _start(items: Sequence[K], work: Callable[[K], V], width: int) -> dict[K, Future[V]]:
    futures: dict[K, Future[V]] = {item: Future() for item in items}
    _fulfil(futures, work, width)
    return futures


def _fulfil(futures: dict[K, Future[V]], work: Callable[[K], V], width: int) -> None:
    """Like `ThreadPoolExecutor`, but with daemon threads: Python waits for an executor's threads when it
    exits, however long they take."""
    left: queue.SimpleQueue[K] = queue.SimpleQueue()
    for item in futures:
        left.put(item)

    def run() -> None:
        with contextlib.suppress(queue.Empty):
            while True:
                item = left.get_nowait()
                future = futures[item]
                if not future.set_running_or_notify_cancel():
                    continue
                try:
                    future.set_result(work(item))
                except BaseException as e:
                    future.set_exception(e)

    for number in range(min(width, len(futures))):
        threading.Thread(target=run, name=f"overweave_{number}", daemon=True).start()


def _wait(futures: Iterable[Future[V]], seconds: float = float("inf")) -> bool:
    """Wait until all have ended or the time is over. Returns whether all have ended."""
    pending, end = set(futures), time.monotonic() + seconds
    while pending and (left := end - time.monotonic()) > 0:
        # On some platforms Ctrl-C interrupts wait() only if it has a timeout.
        _, pending = wait(pending, timeout=min(left, 0.5), return_when=FIRST_COMPLETED)
    return not pending


def _end(futures: dict[K, Future[V]], cancel: Cancel, seconds: float) -> None:
    if _wait(futures.values(), min(seconds, SOON_SECONDS)) or seconds <= SOON_SECONDS:
        return
    late = ", ".join(str(item) for item, future in futures.items() if not future.done())
    cancel.tell(f"interrupted; waiting at most {seconds - SOON_SECONDS:g} s for work on {late} to end")
    if not _wait(futures.values(), seconds - SOON_SECONDS):
        cancel.tell("the work has not ended; the hosts undo unfinished changes by themselves")
