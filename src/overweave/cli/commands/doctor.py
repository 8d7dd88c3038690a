"""Tasks for networks in use: find what is wrong, and fix it."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Address

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.backends.cluster_store.doctor.repair import group_lost_host_steps
from overweave.backends.cluster_store.steps.endpoints import DisconnectEndpoint
from overweave.checks.doctor import examine
from overweave.checks.doctor.endpoints import RETURNING_HOST_HINT
from overweave.checks.doctor.plan import list_unfixable_errors
from overweave.checks.doctor.repair import RepairOutcome
from overweave.checks.doctor.silent import add_silent_host_faults
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation
from overweave.cli.execution.options import CHECKING_NETWORK, RESTARTING_NETWORK, Options, exit_unless
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.execution.session import prompt_yes_no, show_report
from overweave.cli.report import data, findings_text, not_asked, terminal
from overweave.cli.report.placements import projects_to_json, render_projects
from overweave.core.errors import UsageError
from overweave.core.not_asked import UnreachableHosts
from overweave.core.wording import format_count, split_comma_list
from overweave.fleet.fault import Checkup
from overweave.operations.model import Proposal
from overweave.operations.repair import Diagnosis, Repair
from overweave.projects.check.placements import add_address_faults, add_service_faults


@cluster_task(section=Section.CHECK, featured=3, read_only=True)
def doctor(c: FleetContext, options: Options = CHECKING_NETWORK) -> None:
    """
    Find known faults of networks and projects.

    Finds a split gossip, engines that the store does not know, stale endpoints, addresses that two containers
    have, FDB and neighbour entries that are missing or wrong, and VXLAN interfaces that a killed engine left.
    Judges the services, data and disks of the projects, too.
    Read-only. Probes the paths between hosts only if they have lost each other. Exit code 1 if something is
    wrong; `overweave repair` fixes what has a known cause.

    It finds known causes only. `overweave check` also sends packets from each container, so it notices a
    fault whatever its cause.

    Example: overweave doctor -H host1,host2
    """
    with start_run(c, options, skip_unreachable=True) as run:
        checkup, live = run.gather(examine.examine)
        checkup = add_service_faults(run.session, add_address_faults(run.session, checkup))
        missing = run.session.not_asked or UnreachableHosts()
        faults = add_silent_host_faults(checkup.faults, missing, run.session.fleet.control_plane)
        checkup = replace(checkup, faults=faults)
        show_report(
            Group(findings_text.render_checkup(checkup), *render_projects(live.facts)),
            data.checkup_to_json(checkup)
            | projects_to_json(live.facts)
            | not_asked.not_asked_to_json(missing),
            options.json,
        )
        exit_unless(checkup.healthy)


@cluster_task(
    section=Section.CHECK,
    featured=4,
    help={
        "yes": "don't ask before engines restart",
        "gone": (
            "remove the endpoints of the permanently lost host with this address; for several hosts, "
            "repeat the option or use commas"
        ),
    },
    iterable=["gone"],
)
def repair(c: FleetContext, options: Options = RESTARTING_NETWORK, gone: list[str] | None = None) -> None:
    """
    Fix what doctor finds, and check again.

    Begins with what disturbs least: heals the gossip without a restart, fixes FDB and neighbour entries,
    disconnects stale endpoints, removes leftover VXLAN interfaces, mends translations of addresses, brings
    pruned networks back and proves them. What stops containers for a moment comes last, and only after a yes;
    after a no, the earlier fixes stay. Faults without a known cause are reported and left alone.

    A host that does not answer may return with its containers. Its endpoints are removed only if you say that
    it won't, when asked or with --gone. Exit code 0 only if nothing is left; with --dry-run, only if
    it has a repair for every error.

    Example: overweave repair -H host1,host2 --dry-run
    """
    console = terminal.console(stderr=options.json == "-")

    def show_checkup(checkup: Checkup) -> None:
        console.print(findings_text.render_checkup(checkup))

    lost = GoneHosts(gone or (), yes=options.yes or options.dry_run, report=show_checkup)

    def fail_if_unfixable(proposal: Proposal[Diagnosis]) -> None:
        found = proposal.details
        exit_unless(not (options.dry_run and list_unfixable_errors(found.checkup, found.plan, lost.named)))

    with start_run(c, options) as run:
        outcome = perform_operation(
            run,
            Repair(lost, show_checkup),
            partial(_render_repair_plan, run, lost.named),
            lambda proposal: data.plan(proposal.details.plan, findings=proposal.details.checkup.faults),
            after_showing=fail_if_unfixable,
        )
        if outcome:
            _report_repair(run, outcome.applied.result)


def _render_repair_plan(
    run: TaskRun, gone_addresses: frozenset[str], proposal: Proposal[Diagnosis]
) -> RenderableType:
    """Render the faults and the harmless steps; in a dry run, all steps and what they don't fix.
    ``gone_addresses`` are hosts declared lost for good."""
    found = proposal.details
    parts = [findings_text.render_checkup(found.checkup)]
    if not run.options.dry_run:
        return Group(*parts, run.render_plan(proposal.plan))
    unfixed = list_unfixable_errors(found.checkup, found.plan, gone_addresses)
    if found.plan or not unfixed:
        parts.append(run.render_plan(found.plan))
    if unfixed:
        errors = format_count(len(unfixed), "error")
        parts.append(Text(f"`overweave repair` can't fix {errors}: see `fix:` above", style="bold red"))
    return Group(*parts)


def _report_repair(run: TaskRun, result: RepairOutcome) -> None:
    """Show what is left after a repair. Raises what has stopped it, or `Exit` if faults remain."""
    seconds = run.progress.seconds
    if steps := len(result.done.steps):
        failed = ", then it failed" if result.failed else ""
        headline = Text(f"{format_count(steps, 'step')} done in {seconds:.1f} s{failed}; now:", style="bold")
    elif result.failed:
        headline = Text("failed before any step was done; as it was seen last:", style="bold")
    elif result.refused:
        headline = Text("nothing was changed; now:", style="bold")
    else:
        headline = Text("nothing to do" if result.after.healthy else "nothing that could be repaired")
    values = data.repair_to_json(
        result.before, result.plan, result.done, result.after, seconds, result.failed
    )
    run.show(Group(headline, findings_text.render_checkup(result.after)), values)
    if stopped := result.failed or result.refused:
        raise stopped
    exit_unless(result.after.healthy)


def _parse_gone_addresses(words: Iterable[str]) -> frozenset[str]:
    """Parse the comma-separated IPv4 addresses of --gone. Raises `UsageError` for an invalid one."""
    addresses = frozenset(split_comma_list(*words))
    for address in sorted(addresses):
        try:
            IPv4Address(address)
        except ValueError:
            raise UsageError(
                f"--gone {address}: this is not an IPv4 address",
                hint="give the address that the host's engine advertised: `overweave doctor` names it",
            ) from None
    return addresses


class GoneHosts:
    """A callback that tells `overweave repair` which hosts are lost for good: those in --gone, and those that
    the user confirms at a prompt.

    - ``words``: the values of --gone. An invalid address raises `UsageError`.
    - ``yes``: whether --yes was given. If so, nobody is asked, and only --gone counts.
    - ``report``: shows the findings before the first prompt.
    """

    def __init__(self, words: Iterable[str], *, yes: bool, report: Callable[[Checkup], None]) -> None:
        self.named, self._yes, self._report = _parse_gone_addresses(words), yes, report
        self._asked: dict[str, bool] = {}

    def __call__(self, checkup: Checkup) -> frozenset[str]:
        """Return the addresses of the hosts that are lost for good, asking an interactive user about each new
        candidate."""
        for address, steps in group_lost_host_steps(checkup.faults).items():
            if address in self.named or address in self._asked:
                continue
            # --yes agrees to short interruptions. It does not say that a host is gone.
            asks = sys.stdin.isatty() and not self._yes
            if asks and not self._asked:
                self._report(checkup)
            self._asked[address] = asks and prompt_yes_no(format_gone_host_prompt(address, steps))
        return self.named | {address for address, said in self._asked.items() if said}


def format_gone_host_prompt(address: str, steps: Sequence[DisconnectEndpoint]) -> str:
    """Format the question whether a missing host is lost for good, so that its endpoints may be
    disconnected."""
    names = ", ".join(f"{step.name} ({step.network_name})" for step in steps)
    return (
        f"The host at {address} was not asked, and neither the store nor the gossip knows it now. "
        f"Disconnect its endpoints {names}{RETURNING_HOST_HINT}. Is it true that {steps[0].asks}?"
    )
