"""What the clients of Consul and etcd share."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from overweave.core.errors import ConnectionProblem, NoWayToPorts, StoreError
from overweave.core.printable import one_line
from overweave.core.protocols import Recorder
from overweave.remote.facts.parsing import NONSENSE, reason_of

from .http import ErrorStatus, Http, OpenStream, Response, recorded

SECONDS = 10


class StoreClient:
    """``where`` names the store in errors, as in ``etcd on host1``. ``logs`` is the command that shows its
    log."""

    def __init__(self, open_stream: OpenStream, where: str, record: Recorder, logs: str) -> None:
        self._http = Http(open_stream)
        self._where, self._record, self._logs = where, record, logs

    def _reason(self, refusal: Response) -> str:
        return refusal.text

    @contextlib.contextmanager
    def _call(self, doing: str) -> Iterator[None]:
        """Record the requests of a block as one call, and raise their errors as `StoreError`."""
        what = f"{self._where}: {doing}"
        with recorded(self._record, "", what):
            try:
                yield
            except ErrorStatus as e:
                reason = one_line(self._reason(e.response), 200)
                raise StoreError(f"{what}: status {e.response.status}: {reason}") from e
            except NoWayToPorts:
                raise
            except (ConnectionProblem, OSError, EOFError) as e:
                raise StoreError(f"{what}: no answer", hint=f"see `{self._logs}` on its host") from e
            except (*NONSENSE, StopIteration) as e:
                raise StoreError(f"{what}: the answer can't be read: {reason_of(e)}") from e
