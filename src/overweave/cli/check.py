"""The task that says whether the network is fine."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from datetime import UTC, datetime

from invoke.exceptions import Exit

from overweave.cli.report import check_text, not_asked
from overweave.core.not_asked import NotAsked
from overweave.overlay.check.run import check as check_fleet
from overweave.overlay.check.verdict import Verdict
from overweave.overlay.proof.matrix import Matrix

from . import called_as, output_files
from .executor import FleetContext, Section, cluster_task
from .options import CHECKING_NETWORK, PROOF, Options, exit_unless
from .runner import Run, start

REPORTING = CHECKING_NETWORK.plus(*PROOF)


@cluster_task(
    section=Section.START,
    featured=1,
    read_only=True,
    help={option: words.replace("the proof", "the result") for option, words in PROOF.items()},
)
def check(c: FleetContext, options: Options = REPORTING) -> None:
    """
    Is my network fine? Measure it from each container.

    Probes from the network namespace of every running container on every overlay: its peers, also with
    full-size packets, their names, its egress, and its published ports. With a policy, what it allows must
    arrive, and what it forbids must not. Applications notice nothing. Adds the findings of `fab doctor` and
    the proof of `fab validate-overlay`. Exit code 0 if everything was measured and passed.

    Example: fab check -H host1,host2
    """
    with contextlib.ExitStack() as last, _log_named_now(), start(c, options, skip_unreachable=True) as run:
        verdict = run.gather(check_fleet)
        if run.files.on_stdout:
            last.callback(run.progress, "", verdict.summary)
        else:
            last.callback(run.print, check_text.verdict(verdict))
        if run.files.files:
            _write(run, verdict)
        exit_unless(verdict.healthy)


@contextlib.contextmanager
def _log_named_now() -> Iterator[None]:
    """The path of a red run's log is otherwise the last line, which belongs to the verdict."""
    try:
        yield
    except Exit as e:
        for note in vars(e).pop("__notes__", ()):
            print(called_as.for_stderr(note), file=sys.stderr)
        raise


def _write(run: Run, verdict: Verdict) -> None:
    # Imported late: most runs write no file.
    from overweave.cli.report import check_data, check_junit, check_metrics, check_page, data

    now, network = datetime.now(UTC), run.session.fleet.network.name
    missing = run.session.not_asked or NotAsked()
    proof = not_asked.in_proof(verdict.proof or Matrix(network, verdict.hosts, (), {}), missing)
    more = not_asked.data(missing) | ({"proof": data.matrix(proof)} if verdict.proof and missing else {})
    why = not_asked.reasons(missing)
    run.files.write(
        json=lambda: output_files.as_json(check_data.verdict(verdict) | more),
        junit=lambda: check_junit.document(verdict, network, now, missing.names),
        prometheus=lambda: check_metrics.metrics(
            verdict, network, now, reason="unreachable" if why else "", message=why
        ),
        html=lambda: check_page.page(verdict, proof, now),
    )
