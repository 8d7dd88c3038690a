"""Notices the loss of a host with data while a run waits for services that may need it."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Collection, Iterator

from overweave.core.command import query
from overweave.core.errors import ConnectionProblem, Interrupted, OverweaveError
from overweave.core.parallel import run_parallel, start_in_background
from overweave.remote.steps.context import StepContext

POLL_SECONDS = 5.0


@contextlib.contextmanager
def watch_data_hosts(
    context: StepContext, hosts: Collection[str], abort: Callable[[], None]
) -> Iterator[None]:
    """Call ``abort`` if one of the hosts is lost during the block. If the block fails, and one is lost, raise
    that as the cause: a job that can't reach its database fails, too."""
    has_ended = threading.Event()

    def poll_hosts() -> None:
        while not has_ended.wait(POLL_SECONDS):
            if _find_loss(context, hosts) and not has_ended.is_set():
                abort()
                return

    if hosts:
        start_in_background(poll_hosts)
    try:
        yield
    except Interrupted:
        raise
    except OverweaveError as e:
        if not (loss := _find_loss(context, hosts)):
            raise
        raise ConnectionProblem(
            "it no longer answers, and the run was waiting for services that may need its data",
            host=loss,
            hint="when it is back, run the same command again; if it is lost, see `overweave help "
            "runbook.fail-over`",
        ) from e
    finally:
        has_ended.set()


def _find_loss(context: StepContext, hosts: Collection[str]) -> str:
    """Return a host that does not answer; "" for none."""
    answers = run_parallel(
        hosts, lambda host: context.writers[host].ask(query("true")), cancel=context.cancel
    )
    return next((host for host, e in answers.errors.items() if isinstance(e, ConnectionProblem)), "")
