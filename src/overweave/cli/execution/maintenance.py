"""The steps of the runbook that patches hosts, apart from its tasks and the reboot."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from shlex import join, quote

from overweave.checks.check.run import run_check
from overweave.cli.commands.check import check
from overweave.core.errors import FleetError, Interrupted, OverweaveError, Refused
from overweave.core.protocols import Wait
from overweave.core.wording import join_first_items, split_comma_list
from overweave.operations.maintenance import PatchHost, RecoverServices, Recovery
from overweave.projects.change.answers import find_host_name
from overweave.projects.check.placements import check_placements
from overweave.projects.daily.downtime import order_sick_first, survey_answering_projects
from overweave.projects.survey.facts import survey_drains, survey_started_projects

from .executor import FleetContext
from .operations import perform_operation, summarize_proposal
from .options import CHECKING_NETWORK, HOSTS, make_runbook_options
from .progress import Progress
from .runner import find_fleet_host, start_run
from .session import confirm

ALL_HOSTS = "all"
HEALTH_SECONDS = 180
POLL_SECONDS = 2
REMEDY = re.compile(r"`(--[^`]+)`")


def list_hosts(c: FleetContext, words: str, inventory: str | None = None) -> list[str]:
    """Return the names of the hosts in a list with commas, or of all. Raises `UsageError`."""
    fleet, host_named_all = find_fleet_host(c, replace(HOSTS, inventory=inventory), ALL_HOSTS)
    if words == ALL_HOSTS and not host_named_all:
        return list(fleet.names)
    return list(dict.fromkeys(find_host_name("", word, fleet) for word in split_comma_list(words) or [words]))


def order_hosts(c: FleetContext, hosts: Sequence[str], inventory: str | None = None) -> list[str]:
    """Return some hosts, first those that have a sick member of a set."""
    with _ignore_failure(), start_run(c, replace(HOSTS, inventory=inventory)) as run:
        ordered = order_sick_first(survey_answering_projects(run.session), hosts)
        if ordered != [*hosts]:
            run.progress(ordered[0], "it goes first, because a member there is not healthy")
        return ordered
    return [*hosts]


@contextlib.contextmanager
def spell_out_remedies(command: Sequence[str], own_options: Collection[str], advice: str) -> Iterator[None]:
    """Make the remedies of a task's errors work in a runbook that has only ``own_options``. Those with other
    options get the task's ``command`` before them, and the error then ends with some ``advice``."""

    def complete(remedy: re.Match[str]) -> str:
        options = {word for word in remedy[1].split() if word.startswith("--")}
        return remedy[0] if options <= {*own_options} else f"`{join(command)} {remedy[1]}`"

    try:
        yield
    except OverweaveError as e:
        before = str(e)
        for error in (e, *e.failures) if isinstance(e, FleetError) else (e,):
            error.message = REMEDY.sub(complete, error.message)
            error.hint = REMEDY.sub(complete, error.hint)
        if str(e) != before:
            e.also.append(f"-> {advice}")
        raise


def require_undrained(c: FleetContext, hosts: Collection[str], inventory: str | None = None) -> None:
    """Raise `Refused` if one of some hosts is drained. It may be meant to stay so."""
    with start_run(c, replace(HOSTS, inventory=inventory)) as run:
        for host in (host for host in survey_drains(run.session) if host in hosts):
            raise Refused(
                "it is drained, and its turn would end that",
                host=host,
                hint=f"leave it out, or go on with `--from-step {quote(f'drain:{host}')}`",
            )


def confirm_maintenance(hosts: Sequence[str], command: str, *, yes: bool) -> None:
    """Ask once for all hosts, before the first is drained. Raises `UsageError` if the user declines."""
    patch = f", runs `{command}` there as root," if command else ""
    whom = f"each of {join_first_items(hosts, 10)} in turn" if hosts[1:] else hosts[0]
    confirm(f"This drains {whom}{patch} and reboots it, with the containers that stay there.", yes=yes)


def patch_host(
    c: FleetContext,
    host: str,
    command: str,
    inventory: str | None = None,
    *,
    yes: bool = False,
    risk_quorum: bool = False,
) -> None:
    """Run a shell command as root on a host, and show its last line meanwhile. Raises if it fails."""
    with start_run(c, make_runbook_options(c.task_name, inventory, yes, risk_quorum=risk_quorum)) as run:
        patch = PatchHost(host, command, partial(survey_answering_projects, run.session))
        perform_operation(run, patch, partial(summarize_proposal, run))


def await_health(c: FleetContext, inventory: str | None = None, recovery: Recovery = ()) -> None:
    """Start the members that `reboot_host` has stopped, and wait for the ``recovery`` that it has returned.
    Then wait until `check` passes, as it does some time after a reboot. If not, that ends the runbook."""
    _recover_services(c, inventory, recovery)
    deadline, progress = time.monotonic() + HEALTH_SECONDS, Progress()
    while time.monotonic() < deadline:
        with (
            _ignore_failure(),
            start_run(c, replace(CHECKING_NETWORK, task=c.task_name, inventory=inventory), progress) as run,
        ):
            verdict = run.gather(run_check, partial(check_placements, run.session))
            if verdict.healthy:
                return
            run.progress("", Wait(f"waiting until the fleet is healthy: {verdict.summary}"))
        time.sleep(POLL_SECONDS)
    check(c, inventory=inventory)


def _recover_services(c: FleetContext, inventory: str | None, recovery: Recovery) -> None:
    """Run `RecoverServices`. Starts may fail, and containers crash, until the host's network is whole."""
    deadline = time.monotonic() + HEALTH_SECONDS
    while True:
        try:
            with start_run(c, make_runbook_options(c.task_name, inventory, yes=False)) as run:
                recover = RecoverServices(partial(survey_started_projects, run.session), recovery)
                perform_operation(run, recover, partial(summarize_proposal, run))
            return
        except OverweaveError as e:
            if e.exit_code in (Interrupted.exit_code, Refused.exit_code):
                raise
            Progress()(e.host, f"warning: {e.message}")
            if time.monotonic() > deadline:
                # A fault of the network would be the better explanation.
                check(c, inventory=inventory)
                raise
        time.sleep(POLL_SECONDS)


@contextlib.contextmanager
def _ignore_failure() -> Iterator[None]:
    try:
        yield
    except Interrupted:
        raise
    except OverweaveError:
        pass  # The last check reports it.
