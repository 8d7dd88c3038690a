"""Turns the errors of calls to Consul and etcd into ours."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from overweave.core.errors import ConnectionProblem, NoWayToPorts, StoreError
from overweave.core.protocols import Recorder
from overweave.remote.clients.calls import record_api_call
from overweave.remote.facts.base.parsing import PARSE_ERRORS, describe_parse_error


class StoreErrorResponse(Exception):
    """An error with which a cluster store (Consul or etcd) answered a request.

    - ``code``: Consul's HTTP status, or etcd's own error code; 0 if unknown.
    - ``index``: the index that etcd reported with the error; 0 if unknown.
    """

    def __init__(self, message: str, code: int = 0, index: int = 0) -> None:
        super().__init__(message)
        self.code, self.index = code, index


@contextlib.contextmanager
def wrap_store_call(record: Recorder, description: str, logs_command: str) -> Iterator[None]:
    """Log the block as one API call to Consul or etcd, and raise its errors as `StoreError`. If the store
    does not answer, the error's hint tells the user to run ``logs_command``."""
    with record_api_call(record, "", description):
        try:
            yield
        except StoreErrorResponse as e:
            raise StoreError(f"{description}: {e}") from e
        except (*PARSE_ERRORS, StopIteration) as e:
            # Before OSError: the error of requests for an answer without JSON is both.
            raise StoreError(f"{description}: the answer can't be read: {describe_parse_error(e)}") from e
        except NoWayToPorts:
            raise
        except (ConnectionProblem, OSError, EOFError) as e:
            raise StoreError(f"{description}: no answer", hint=f"see `{logs_command}` on its host") from e
