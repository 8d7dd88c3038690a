"""The task that says whether the network is fine."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache, partial
from typing import TYPE_CHECKING

from invoke.exceptions import Exit
from rich.console import Group

from overweave.checks.check.run import run_check
from overweave.checks.check.verdict import CheckVerdict
from overweave.checks.gather import FACT_MODULES
from overweave.checks.proof.matrix import Matrix
from overweave.cli.execution import messages, output_files
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import CHECKING_NETWORK, PROOF_REPORT_HELP, Options, exit_unless
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import not_asked
from overweave.cli.report.check import check_text
from overweave.cli.report.site_addresses import render_addresses
from overweave.cli.report.survival import render_survivals, survivals_to_json
from overweave.core.errors import Refused, UsageError
from overweave.core.findings import Finding, warning
from overweave.core.not_asked import UnreachableHosts
from overweave.fleet.session import Session
from overweave.projects.check.placements import add_cut_off_losses, check_with_visits, list_survivals

if TYPE_CHECKING:
    from overweave.projects.check.survival import Survival
    from overweave.projects.survey.facts import States

CHECK_OPTIONS = CHECKING_NETWORK.plus(*PROOF_REPORT_HELP)


@cluster_task(
    section=Section.CHECK,
    featured=1,
    read_only=True,
    help={option: words.replace("the proof", "the result") for option, words in PROOF_REPORT_HELP.items()}
    | {
        "compose": "compare this Compose file with the deployed networks; repeat the option for more projects"
    },
    iterable=["compose"],
)
def check(c: FleetContext, options: Options = CHECK_OPTIONS, compose: list[str] | None = None) -> None:
    """
    Probe from each container, judge the projects, visit the sites.

    Probes from the network namespace of every running container on every overlay: its peers, also with
    full-size packets, their names, its egress, and its published ports. With a policy, what it allows must
    arrive, and what it forbids must not. Applications notice no probe. Adds the findings of
    `overweave doctor` and the proof of each network, judges the services, data and disks of the projects, and
    visits their sites. Exit code 0 if everything was measured and passed.

    Example: overweave check -H host1,host2
    """
    with (
        contextlib.ExitStack() as last,
        _print_log_path_early(),
        start_run(c, options, skip_unreachable=True, imports=FACT_MODULES) as run,
    ):
        differences = _compare_compose_files(run, compose)
        verdict, projects = run.gather(_check_fleet, differences)
        verdict = run.gather(add_cut_off_losses, verdict)
        survivals = list_survivals(run.session, projects, verdict)
        if run.files.on_stdout:
            last.callback(run.progress, "", verdict.summary)
        else:
            visits = verdict.visits
            addresses = render_addresses(sorted({v.project for own in visits.values() for v in own}), visits)
            last.callback(
                run.print, Group(*addresses, *render_survivals(survivals), check_text.render_verdict(verdict))
            )
        if run.files.files:
            _write_reports(run, verdict, survivals)
        exit_unless(verdict.healthy)


def _check_fleet(session: Session, known: Sequence[Finding]) -> tuple[CheckVerdict, Mapping[str, States]]:
    """Return the verdict, and the projects. These are judged while the probes are under way."""
    judge_projects = cache(partial(check_with_visits, session))
    verdict = run_check(session, lambda: [*known, *judge_projects()[0]])
    _, visits, projects = judge_projects()
    return replace(verdict, visits=visits), projects


def _compare_compose_files(run: TaskRun, files: list[str] | None) -> list[Finding]:
    """Return how the Compose files of the inventory and of --compose differ from the deployed networks."""
    if not files and not run.session.fleet.compose:
        return []
    from overweave.deploy.declared.project_drift import compare_projects

    try:
        return run.gather(compare_projects, run.read_projects(files))
    except (UsageError, Refused) as e:
        if files:
            raise
        # A machine that only monitors may have the inventory, and not the projects.
        return [warning("network.files", f"the Compose files were not compared: {e.message}", fix=e.hint)]


@contextlib.contextmanager
def _print_log_path_early() -> Iterator[None]:
    """If the block exits with a failure, print the log file's path at once, so that the check's verdict can
    be the last line of output."""
    try:
        yield
    except Exit as e:
        for note in vars(e).pop("__notes__", ()):
            print(messages.format_for_stderr(note), file=sys.stderr)
        raise


def _write_reports(run: TaskRun, verdict: CheckVerdict, survivals: Sequence[Survival]) -> None:
    """Write the check's result to the requested JSON, JUnit, Prometheus and HTML files."""
    # Imported late: most runs write no file.
    from overweave.cli.report import data
    from overweave.cli.report.check import check_data, check_junit, check_metrics, check_page

    now, network = datetime.now(UTC), run.session.fleet.network.name
    missing = run.session.not_asked or UnreachableHosts()
    proof = not_asked.add_hosts_to_proof(verdict.proof or Matrix(network, verdict.hosts, (), {}), missing)
    extra_json = not_asked.not_asked_to_json(missing) | (
        {"proof": data.proof_to_json(proof)} if verdict.proof and missing else {}
    )
    extra_json["survival"] = survivals_to_json(survivals)
    why = not_asked.format_reasons(missing)
    run.files.write(
        json=lambda: output_files.format_json(check_data.verdict_to_json(verdict) | extra_json),
        junit=lambda: check_junit.render_check_junit(verdict, network, now, missing.names),
        prometheus=lambda: check_metrics.format_check_metrics(
            verdict, network, now, reason="unreachable" if why else "", message=why
        ),
        html=lambda: check_page.render_check_page(verdict, proof, now),
    )
