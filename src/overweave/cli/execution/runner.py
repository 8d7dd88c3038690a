"""What tasks have in common: connect, lock, and report."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.report import not_asked, terminal
from overweave.cli.report.networks.compose import render_next_commands, render_project_notes
from overweave.cli.report.serialise import to_json_value
from overweave.core.compose import ComposeProject
from overweave.core.errors import HostKeyProblem, LoginProblem, Refused, SudoProblem
from overweave.core.findings import Finding, Severity
from overweave.core.frozen import frozen
from overweave.core.model import Fleet, Host
from overweave.core.not_asked import UnreachableHosts
from overweave.core.parallel import ParallelResults
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.inventory.hosts_option import parse_host

from . import fleet, output_files
from .executor import FleetContext
from .options import Options, exit_unless
from .progress import Progress
from .session import open_session

if TYPE_CHECKING:
    from overweave.remote.steps import Plan


P = ParamSpec("P")
T = TypeVar("T")


@frozen
class TaskRun:
    """One run of a task: its connections to the hosts, its command-line options, and methods to report
    results.

    ``skipped`` are the hosts that ``--skip-unreachable`` left out. ``comebacks`` has the command that
    brings one back, unless that is `deploy-overlay`. ``site_findings`` are those of the visits after an
    operation, until they are printed. ``warnings`` are those that its plans have had so far.
    """

    session: Session
    progress: Progress
    options: Options
    skipped: UnreachableHosts | None = None
    comebacks: dict[str, str] = field(default_factory=dict)
    site_findings: list[Finding] = field(default_factory=list)
    warnings: list[Finding | str] = field(default_factory=list)

    @property
    def skipped_data(self) -> dict[str, Any]:
        """The JSON report's entry that lists the skipped hosts; empty without --skip-unreachable."""
        return {} if self.skipped is None else not_asked.not_asked_to_json(self.skipped)

    @property
    def files(self) -> output_files.Reports:
        """The report files that the task's options ask for."""
        return output_files.Reports(self.options.files)

    def gather(self, work: Callable[Concatenate[Session, P], T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Return ``work(session, *args, **kwargs)``. The call must be read-only: if hosts stop answering,
        it is repeated without them."""
        return self.session.read_only(lambda: work(self.session, *args, **kwargs))

    def read_projects(self, files: Sequence[str] | None) -> tuple[ComposeProject, ...]:
        """Read the inventory's Compose projects, and those of the ``files`` that --compose names."""
        if not (files or self.session.fleet.compose):
            return ()
        from overweave.checks.gather import gather_facts
        from overweave.deploy.declared.substitutes import (
            find_used_substitutes,
            list_substitutes,
            rename_networks,
        )
        from overweave.inventory.compose.read import read_projects

        from .projects import Selection, describe_separate_projects, list_all_sources

        if line := describe_separate_projects(self.session.fleet, Selection(list(files or ()), "", None)):
            self.progress("", line)
        self.progress("", Activity("reading the Compose files"))
        sources = list_all_sources(self.session.fleet, files)
        self._note_routed_feature(projects := read_projects(sources, self.session.fleet.names))
        if not any(map(list_substitutes, projects)):
            return projects
        # Only `up` can tell Compose another name, so other tasks take none that it has not given.
        facts = self.gather(gather_facts)
        return tuple(rename_networks(project, find_used_substitutes(facts, project)) for project in projects)

    def note_projects(self, projects: tuple[ComposeProject, ...]) -> None:
        """Let ``backend: auto`` know what the projects of `up` need."""
        from overweave.deploy.declared.substitutes import spare_backend_choice

        self._note_routed_feature(map(spare_backend_choice, projects))

    def _note_routed_feature(self, projects: Iterable[ComposeProject]) -> None:
        feature = next(filter(None, (project.routed_feature for project in projects)), "")
        self.session.continue_with(replace(self.session.fleet, routed_feature=feature))

    @property
    def sites_data(self) -> dict[str, Any]:
        """The JSON report's entry with the findings of the visits; empty if there are none."""
        return {"findings": to_json_value(self.site_findings)} if self.site_findings else {}

    def conclude_visits(self) -> None:
        """Print what the visits after an operation have found. Raises `Exit` if a site is broken."""
        if findings := [*self.site_findings]:
            from overweave.cli.report.findings_text import render_findings

            self.site_findings.clear()
            self.print(Group(*render_findings(findings)))
            exit_unless(all(finding.severity is not Severity.ERROR for finding in findings))

    def print_next_commands(self, projects: Sequence[ComposeProject]) -> None:
        """Print the commands that start the projects' services, unwrapped so that they can be pasted."""
        lines = Text("\n").join(render_next_commands(projects))
        if not lines:
            return
        is_preview = self.options.dry_run or "dry_run" not in self.options.names
        shown = lines if is_preview else terminal.summarize(lines, Group(*render_project_notes(projects)))
        terminal.console(stderr=self.files.on_stdout).print(shown, soft_wrap=shown is lines)

    def render_plan(self, plan: Plan, findings: Iterable[Finding] = ()) -> RenderableType:
        """Render the findings, followed by the plan."""
        from overweave.cli.report import findings_text, plan_text

        return Group(
            *findings_text.render_findings(findings),
            plan_text.render_plan(plan, self.session.fleet.names),
        )

    def print(self, renderable: RenderableType) -> None:
        """Print for people: on stderr if stdout has a report for a program."""
        terminal.console(stderr=self.files.on_stdout).print(renderable)

    def show(self, report: RenderableType, values: Mapping[str, Any]) -> None:
        """Print the task's result and write its ``--json`` report, both with the hosts that the task
        skipped."""
        if (missing := self.session.not_asked) is not None:
            report, values = (
                Group(report, *not_asked.render_unreachable_hosts(missing)),
                not_asked.add_to_report(values, missing),
            )
        if not self.files.on_stdout:
            self.print(report)
        output_files.write_json({**self.sites_data, **values, **self.skipped_data}, self.options.json)


@contextlib.contextmanager
def start_run(
    c: FleetContext, options: Options, progress: Progress | None = None, **session_options: Any
) -> Iterator[TaskRun]:
    """Connect to the hosts, and yield the `TaskRun` through which a task works and reports.

    The hosts are locked if the task offers ``--wait-lock``. The session is read-only in a dry run, and for
    tasks that offer no ``--dry-run``. ``session_options`` go to `open_session`.
    """
    progress = progress or Progress()
    session_options.setdefault("read_only", options.dry_run or "dry_run" not in options.names)
    session_options.setdefault("skip_unreachable", options.skip_unreachable)
    with open_session(
        c,
        options.inventory,
        accept_new_host_keys=options.accept_new_host_keys,
        progress=progress,
        task=options.task if "wait_lock" in options.names else "",
        wait_lock=options.wait_lock,
        offers_skipping="skip_unreachable" in options.names,
        dry_run=options.dry_run,
        network=options.network,
        subnet=options.subnet,
        mtu=options.mtu,
        backend=options.backend,
        ipv6=options.ipv6,
        mode=options.mode,
        encrypt=options.encrypt,
        no_encrypt=options.no_encrypt,
        install_docker=options.install_docker,
        monitor=options.monitor,
        no_monitor=options.no_monitor,
        open_firewall=options.open_firewall,
        **session_options,
    ) as session:
        skipped = _skip_unreachable(session) if options.skip_unreachable else None
        yield (run := TaskRun(session, progress, options, skipped))
        for name in skipped.names if skipped else ():
            command = run.comebacks.get(name, "overweave deploy-overlay")
            progress(name, f"warning: it was skipped; when it is back, `{command}` updates it")
        run.conclude_visits()


def _skip_unreachable(session: Session) -> UnreachableHosts:
    """Leave out the hosts that don't answer. Raises `Refused` if the backend needs them."""
    from overweave.checks.gather import gather_facts
    from overweave.fleet.interface.lookup import backend_of

    if session.not_asked:
        # These show that a host is up. An unknown name does not: a stopped cloud machine loses its DNS entry.
        of_live_host = HostKeyProblem | LoginProblem | SudoProblem
        errors = session.not_asked.errors
        ParallelResults({}, {name: e for name, e in errors.items() if isinstance(e, of_live_host)}).all()
    facts = session.read_only(lambda: gather_facts(session))
    backend = backend_of(facts.fleet)
    if session.not_asked and not (
        backend.traits.skips_unreachable and any(map(backend.is_member, facts.hosts.values()))
    ):
        raise Refused(
            "--skip-unreachable needs a swarm or a routed network that the other hosts have already",
            hint=f"name the hosts that answer: -H {','.join(session.fleet.names)}",
        )
    skipped = session.require_remaining_hosts()
    for name, reason, _ in skipped.list_reasons():
        session.progress(name, f"skipped: {reason}")
    return skipped


def find_fleet_host(c: FleetContext, options: Options, name: str) -> tuple[Fleet, Host | None]:
    """Return the command line's fleet, and its host with this name or address, if there is one.

    The name may have a user and a port, as in ``-H``.
    """
    wanted = fleet.load_fleet(
        c.host_names,
        options.inventory,
        may_be_lab=not c.own_ssh_config,
        network=options.network,
        install_docker=options.install_docker,
        open_firewall=options.open_firewall,
        no_encrypt=options.no_encrypt,
    )
    return wanted, fleet.find_host(wanted, name) or fleet.find_host(wanted, parse_host(name).name)


def find_backend(c: FleetContext, inventory: str | None = None) -> str:
    """Return the name of the backend that the hosts use."""
    with open_session(c, inventory) as session:
        from overweave.checks.gather import gather_facts

        return gather_facts(session).fleet.backend
