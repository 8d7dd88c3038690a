"""What tasks have in common: connect, lock, show the plan, ask, and report."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Concatenate, ParamSpec, TypeVar

from rich.console import Group, RenderableType

from overweave.cli.report import data, not_asked, terminal, text
from overweave.core.errors import Refused
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.model import Fleet, Host
from overweave.core.not_asked import NotAsked
from overweave.inventory.hosts_option import parse_host
from overweave.overlay.gather import gather_facts
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.session import Session
from overweave.remote.steps import Plan

from . import fleet, output_files
from .executor import FleetContext
from .options import Options
from .session import Progress, confirm, open_session

P = ParamSpec("P")
T = TypeVar("T")


@frozen
class Run:
    """A task's session, with its options. ``skipped`` are the hosts that ``--skip-unreachable`` left out."""

    session: Session
    progress: Progress
    options: Options
    skipped: NotAsked | None = None

    @property
    def skipped_data(self) -> dict[str, Any]:
        """The key that names the skipped hosts in a report."""
        return {} if self.skipped is None else not_asked.data(self.skipped)

    @property
    def files(self) -> output_files.Reports:
        return output_files.Reports(self.options.files)

    def gather(self, work: Callable[Concatenate[Session, P], T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Do read-only work in the session. If hosts stop answering, it is repeated without them."""
        return self.session.read_only(lambda: work(self.session, *args, **kwargs))

    def text_of(self, plan: Plan, findings: Iterable[Finding] = ()) -> RenderableType:
        return Group(*text.findings(findings), text.plan(plan, self.session.fleet.names))

    def print(self, shown: RenderableType) -> None:
        """Print for people: on stderr if stdout has a report for a program."""
        terminal.console(stderr=self.files.on_stdout).print(shown)

    def show(self, report: RenderableType, values: Mapping[str, Any]) -> None:
        """The result of the task, for people and for ``--json``, with the hosts that it skipped."""
        if (missing := self.session.not_asked) is not None:
            report, values = Group(report, *not_asked.lines(missing)), not_asked.added(values, missing)
        if not self.files.on_stdout:
            self.print(report)
        output_files.write_json({**values, **self.skipped_data}, self.options.json)

    def show_plan(self, plan: Plan) -> None:
        self.show(self.text_of(plan), data.plan(plan))

    def ask(self, shown: RenderableType, question: str = "") -> bool:
        """Print what is about to happen, and `confirm` it if there is a question."""
        self.print(shown)
        return bool(question) and confirm(question, yes=self.options.yes)

    def approves(self, plan: object, question: str, shown: RenderableType, values: Mapping[str, Any]) -> bool:
        """Whether to apply a plan. In a dry run, and if it is empty, the plan is the result of the task."""
        if self.options.dry_run or not plan:
            self.show(shown, values)
            return False
        self.ask(shown, question)
        return True


@contextlib.contextmanager
def start(c: FleetContext, options: Options, progress: Progress | None = None, **more: Any) -> Iterator[Run]:
    """Connect to the hosts, and lock them if the task has ``--wait-lock``. Only a task that has ``--dry-run``
    may change them. ``more`` is for `open_session`."""
    progress = progress or Progress()
    more.setdefault("read_only", options.dry_run or "dry_run" not in options.names)
    more.setdefault("skip_unreachable", options.skip_unreachable)
    with open_session(
        c,
        options.inventory,
        accept_new_host_keys=options.accept_new_host_keys,
        progress=progress,
        task=options.task if "wait_lock" in options.names else "",
        wait_lock=options.wait_lock,
        network=options.network,
        subnet=options.subnet,
        mtu=options.mtu,
        backend=options.backend,
        ipv6=options.ipv6,
        mode=options.mode,
        encrypt=options.encrypt,
        install_docker=options.install_docker,
        monitor=options.monitor,
        no_monitor=options.no_monitor,
        open_firewall=options.open_firewall,
        **more,
    ) as session:
        skipped = _skip_unreachable(session) if options.skip_unreachable else None
        yield Run(session, progress, options, skipped)
        for name in skipped.names if skipped else ():
            progress(name, "warning: it was skipped; when it is back, `fab deploy-overlay` updates it")


def _skip_unreachable(session: Session) -> NotAsked:
    """Leave out the hosts that don't answer. Raises `Refused` if the backend needs them."""
    facts = session.read_only(lambda: gather_facts(session))
    backend = backend_of(facts.fleet)
    if session.not_asked and not (
        backend.skips_unreachable and any(map(backend.is_member, facts.hosts.values()))
    ):
        raise Refused(
            "--skip-unreachable needs a routed network that the other hosts have already",
            hint=f"name the hosts that answer: -H {','.join(session.fleet.names)}",
        )
    skipped = session.require_remaining_hosts()
    for name, why, _ in skipped.lines():
        session.progress(name, f"skipped: {why}")
    return skipped


def host_of(c: FleetContext, options: Options, name: str) -> tuple[Fleet, Host | None]:
    """The fleet of the command line, and its host with this name or address, if there is one. The name may
    have a user and a port, as in ``-H``."""
    wanted = fleet.fleet(
        c.host_names,
        options.inventory,
        may_be_lab=not c.own_ssh_config,
        network=options.network,
        install_docker=options.install_docker,
        open_firewall=options.open_firewall,
    )
    return wanted, fleet.find(wanted, name) or fleet.find(wanted, parse_host(name).name)


def find_backend(c: FleetContext, inventory: str | None = None) -> str:
    """Return the name of the backend that the hosts use."""
    with open_session(c, inventory) as session:
        return gather_facts(session).fleet.backend
