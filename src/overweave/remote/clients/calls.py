"""Records the calls of clients."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator

from overweave.core.errors import ConnectionProblem, EngineError, StoreError
from overweave.core.protocols import CallRecord, Recorder, Stream

OpenStream = Callable[[], Stream]


@contextlib.contextmanager
def record_api_call(record: Recorder, host: str, description: str) -> Iterator[None]:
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
        record(CallRecord(host, description, time.monotonic() - started, outcome))
