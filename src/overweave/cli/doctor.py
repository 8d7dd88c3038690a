"""Tasks for networks in use: find what is wrong, and fix it."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from ipaddress import IPv4Address

from invoke.exceptions import Exit
from rich.console import Group
from rich.text import Text

from overweave.cli.report import data, not_asked, text
from overweave.core.errors import UsageError
from overweave.core.not_asked import NotAsked
from overweave.overlay import changes
from overweave.overlay.doctor import examine
from overweave.overlay.doctor import repair as doctor_repair
from overweave.overlay.doctor.endpoints import GONE
from overweave.overlay.doctor.fault import Checkup
from overweave.overlay.doctor.plan import returning, steps_for_lost_hosts, unfixable
from overweave.overlay.doctor.silent import with_silent
from overweave.overlay.restarts import told_of_deleted
from overweave.remote.steps import DisconnectEndpoint, Plan, RejoinNetwork, RestartEngine

from .executor import FleetContext, Section, cluster_task
from .options import LOCKED_HOSTS, OptionGroup
from .runner import start
from .session import confirm, confirmed, open_session, show

UNHEALTHY = 1
"""Exit code if the work was done and something is wrong."""
UNASKED = "what needs a yes was not changed"


@cluster_task(section=Section.START, featured=4, only_looks=True)
def doctor(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    json: str | None = None,
) -> None:
    """
    Find what is wrong with networks in use.

    Finds a split gossip, engines that the store does not know, stale endpoints, addresses that two containers
    have, FDB and neighbour entries that are missing or wrong, and VXLAN interfaces that a killed engine left.
    Read-only. Probes the paths between hosts only if they have lost each other: `fab validate-overlay` tests
    every pair. Exit code 1 if something is wrong; `fab repair` fixes what has a known cause.

    Example: fab doctor -H host1,host2
    """
    with open_session(c, **hosts, task="doctor", only_looks=True, goes_on=True) as session:
        checkup, _ = session.look(lambda: examine.examine(session))
        missing = session.not_asked or NotAsked()
        checkup = replace(checkup, faults=with_silent(checkup.faults, missing, session.fleet.control_plane))
        show(text.checkup(checkup), data.checkup(checkup) | not_asked.data(missing), json)
        if not checkup.healthy:
            raise Exit(code=UNHEALTHY)


@cluster_task(
    section=Section.CHANGE,
    featured=1,
    help={
        "yes": "don't ask before engines restart",
        "gone": "address of a host that won't come back, to remove its endpoints; repeatable, or with commas",
    },
    iterable=["gone"],
)
def repair(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    dry_run: bool = False,
    yes: bool = False,
    json: str | None = None,
    gone: list[str] | None = None,
) -> None:
    """
    Fix what doctor finds, and check again.

    Begins with what disturbs least: heals the gossip without a restart, fixes FDB and neighbour entries,
    disconnects stale endpoints, removes leftover VXLAN interfaces. What stops containers for a moment comes
    last, and only after a yes; after a no, the earlier fixes stay. Faults without a known cause are reported
    and left alone.

    A host that does not answer may return with its containers. Its endpoints are removed only if you say that
    it won't, when asked or with --gone. Exit code 0 only if nothing is left; with --dry-run, only if
    it has a repair for every error.

    Example: fab repair -H host1,host2 --dry-run
    """
    leaves = given_up_hosts(
        gone or (),
        yes=yes,
        report=lambda checkup: text.console(stderr=json == "-").print(text.checkup(checkup)),
    )
    with start(c, "repair", hosts, dry_run, yes, json) as run:
        session = run.session
        if dry_run:
            checkup, facts = examine.examine(session)
            plan = doctor_repair.next_plan(session, facts, checkup, leaves.named)
            left = unfixable(checkup, plan, leaves.named)
            parts = [text.checkup(checkup)]
            if plan or not left:
                parts.append(text.plan(plan, session.fleet.names))
            if left:
                count = f"{len(left)} error{'s' * (len(left) > 1)}"
                parts.append(Text(f"`fab repair` can't fix {count}: see `fix:` above", style="bold red"))
            show(Group(*parts), data.plan(plan) | {"findings": data.checkup(checkup)["findings"]}, json)
            if left:
                raise Exit(code=UNHEALTHY)
            return

        def show_repair(checkup: Checkup, plan: Plan) -> None:
            run.ask(Group(text.checkup(checkup), run.text_of(plan)))

        result = doctor_repair.repair(
            session,
            changes.world(session),
            show_repair,
            lambda plan: confirm(stops(plan), yes=yes, otherwise=UNASKED),
            leaves,
        )
        seconds = run.progress.seconds
        steps = len(result.done.steps)
        if steps:
            failed = ", then it failed" if result.failed else ""
            headline = Text(
                f"{steps} step{'s' * (steps > 1)} done in {seconds:.1f} s{failed}; now:", style="bold"
            )
        elif result.failed:
            headline = Text("failed before any step was done; as it was seen last:", style="bold")
        elif result.refused:
            headline = Text("nothing was changed; now:", style="bold")
        else:
            headline = Text("nothing to do" if result.after.healthy else "nothing that could be repaired")
        of_run = data.repair(
            result.before, result.plan, result.done, result.after, seconds, error=result.failed
        )
        show(Group(headline, text.checkup(result.after)), of_run, json)
        if stopped := result.failed or result.refused:
            raise stopped
        if not result.after.healthy:
            raise Exit(code=UNHEALTHY)


def stops(plan: Plan) -> str:
    """Says what a plan stops, before somebody is asked."""
    if host := returning(plan):
        return f"This changes the node of {host} in the swarm, and the networks of its containers."
    restarts = [step for step in plan.steps if isinstance(step, RestartEngine)]
    rejoins = [step for step in plan.steps if isinstance(step, RejoinNetwork)]
    stops = [
        *(f"the engine of {step.host}" for step in restarts),
        *(f"{name} on {step.host}" for step in restarts for name in step.stops if name not in step.deletes),
        *(f"the connections of {step.container} on {step.host}" for step in rejoins),
    ]
    return " ".join([f"These stop for a moment: {', '.join(stops)}.", *told_of_deleted(plan)])


def _read_addresses(words: Iterable[str]) -> frozenset[str]:
    addresses = frozenset(part.strip() for word in words for part in word.split(",") if part.strip())
    for address in sorted(addresses):
        try:
            IPv4Address(address)
        except ValueError:
            raise UsageError(
                f"--gone {address}: this is not an IPv4 address",
                hint="give the address that the host's engine advertised: `fab doctor` names it",
            ) from None
    return addresses


def given_up_hosts(words: Iterable[str], *, yes: bool, report: Callable[[Checkup], None]) -> _Leaving:
    """``report`` shows the findings before somebody is asked. Raises `UsageError` for a wrong address."""
    return _Leaving(_read_addresses(words), yes, report)


class _Leaving:
    """Hosts that won't come back: those that ``--gone`` names, and those that somebody confirms when
    asked."""

    def __init__(self, named: frozenset[str], yes: bool, report: Callable[[Checkup], None]) -> None:
        self.named, self._yes, self._report = named, yes, report
        self._asked: dict[str, bool] = {}

    def __call__(self, checkup: Checkup) -> frozenset[str]:
        for address, steps in steps_for_lost_hosts(checkup.faults).items():
            if address in self.named or address in self._asked:
                continue
            # --yes agrees to short interruptions. It does not say that a host is gone.
            asks = sys.stdin.isatty() and not self._yes
            if asks and not self._asked:
                self._report(checkup)
            self._asked[address] = asks and confirmed(question_about(address, steps))
        return self.named | {address for address, said in self._asked.items() if said}


def question_about(address: str, steps: Sequence[DisconnectEndpoint]) -> str:
    names = ", ".join(f"{step.name} ({step.network_name})" for step in steps)
    return (
        f"The host at {address} was not asked, and neither the store nor the gossip knows it now. "
        f"Disconnect its endpoints {names}{GONE}. Is it true that {steps[0].asks}?"
    )
