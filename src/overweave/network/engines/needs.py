"""Reports what an engine needs and lacks, and keeps changes away from such a host."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from overweave.agent.model.engine_needs import CHECK, EngineLack
from overweave.core.errors import (
    ConnectionProblem,
    EngineSilent,
    FleetError,
    Interrupted,
    OverweaveError,
    Refused,
    UsageError,
    raise_refusals,
)
from overweave.core.findings import Finding, Outage, error
from overweave.core.parallel import ParallelResults
from overweave.fleet.session import Session
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.docker.engine_needs import thorough_question
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

if TYPE_CHECKING:
    from overweave.remote.steps import Plan


class EngineWaiting(EngineSilent):
    """The engine does not answer, because it waits for something that it lacks."""

    def __init__(self, host: str, lack: EngineLack) -> None:
        self.finding = report_lack(host, lack, is_silent=True)
        super().__init__(f"{lack.problem}: {self.finding.matters}", hint=lack.fix, host=host)


def get_lack(host: HostFacts) -> EngineLack | None:
    return host.engine.lack if isinstance(host.engine, Engine) else None


def report_lack(host: str, lack: EngineLack, *, is_silent: bool = False) -> Finding:
    """Return the error about a lack. ``is_silent`` says that the engine does not answer because of it."""
    matters = "the engine does not answer without it" if is_silent else lack.impact
    finding = error(CHECK, lack.problem, matters=matters, fix=lack.fix, host=host)
    return replace(finding, breaks=Outage.START | Outage.HOST | Outage.CONTROL if is_silent else Outage.START)


def check_engine_needs(facts: FleetFacts) -> Iterator[Finding]:
    """Report what each engine lacks. The disks have a check of their own."""
    for name, host in facts.hosts.items():
        if (lack := get_lack(host)) and not lack.is_of_disk:
            yield report_lack(name, lack, is_silent=not host.running)


def find_lacks(session: Session, hosts: Iterable[str]) -> dict[str, EngineLack]:
    """Ask these hosts what their engines lack now. Those that don't answer are left to the caller's work."""
    answers = session.each(
        [name for name in dict.fromkeys(hosts) if name in session.hosts],
        lambda name: ask_all(session.hosts[name], thorough_question)[thorough_question],
    )
    return {name: lack for name, lack in answers.values.items() if lack}


@contextlib.contextmanager
def guard_engine_needs(session: Session) -> Iterator[None]:
    """Refuse the block's first plan for a host whose engine could not carry it out. If the block fails on a
    host whose engine lacks something, put that before the error.

    Later plans pass, because they may be the way back.
    """
    admitted: set[tuple[str, bool]] = set()

    def require_able_engines(plan: Plan) -> None:
        if session.not_asked and (left_out := {step.host for step in plan.steps} & {*session.hanging}):
            # Its engine has stopped answering since the plan was made.
            ParallelResults({}, {host: session.not_asked.errors[host] for host in sorted(left_out)}).all()
        demands = {(step.host, step.starts_containers) for step in plan.steps} - admitted
        lacks = find_lacks(session, sorted(host for host, _ in demands)).items()
        blocking = ((host, lack) for host, lack in lacks if (host, True) in demands or not lack.is_of_disk)
        raise_refusals([report_lack(host, lack).refusal() for host, lack in blocking])
        admitted.update(demands, ((host, False) for host, _ in demands))

    try:
        with session.preceding_each_plan(require_able_engines):
            yield
    except Interrupted:
        raise
    except OverweaveError as e:
        failures = e.failures if isinstance(e, FleetError) else (e,)
        # A refusal has its own reason.
        hosts = (f.host for f in failures if not isinstance(f, ConnectionProblem | Refused | UsageError))
        lacks = {h: lack for h, lack in find_lacks(session, hosts).items() if lack.problem not in str(e)}
        if not lacks:
            raise
        causes = (report_lack(host, lack) for host, lack in lacks.items())
        first, *others = (OverweaveError(f"{c.seen}: {c.matters}", hint=c.fix, host=c.host) for c in causes)
        first.also, first.exit_code = [*map(str, others), *f"because of that: {e}".splitlines()], e.exit_code
        raise first from e
