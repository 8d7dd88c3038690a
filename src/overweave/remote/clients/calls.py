"""Records the calls of clients, and turns the errors of a store's calls into ours."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator

from overweave.core.errors import ConnectionProblem, EngineError, NoWayToPorts, StoreError
from overweave.core.protocols import Record, Recorder, Stream
from overweave.remote.facts.parsing import NONSENSE, reason_of

OpenStream = Callable[[], Stream]


@contextlib.contextmanager
def recorded(record: Recorder, host: str, what: str) -> Iterator[None]:
    """Record how long an API call took, and how it ended."""
    started, outcome = time.monotonic(), "broke off"
    try:
        yield
        outcome = "done"
    except (EngineError, StoreError, ConnectionProblem) as e:
        status = e.status if isinstance(e, EngineError) else 0
        outcome = f"status {status}: {e.message}" if status else e.message
        raise
    finally:
        record(Record(host, what, time.monotonic() - started, outcome))


class ErrorAnswer(Exception):
    """A store answered with an error. ``code`` is Consul's HTTP status or etcd's own code, and ``index`` is
    etcd's; each 0 if unknown."""

    def __init__(self, message: str, code: int = 0, index: int = 0) -> None:
        super().__init__(message)
        self.code, self.index = code, index


@contextlib.contextmanager
def store_call(record: Recorder, what: str, logs: str) -> Iterator[None]:
    """Record a block as one call, and raise its errors as `StoreError`. ``logs`` is the command that shows
    the store's log."""
    with recorded(record, "", what):
        try:
            yield
        except ErrorAnswer as e:
            raise StoreError(f"{what}: {e}") from e
        except (*NONSENSE, StopIteration) as e:
            # Before OSError: the error of requests for an answer without JSON is both.
            raise StoreError(f"{what}: the answer can't be read: {reason_of(e)}") from e
        except NoWayToPorts:
            raise
        except (ConnectionProblem, OSError, EOFError) as e:
            raise StoreError(f"{what}: no answer", hint=f"see `{logs}` on its host") from e
