"""Reports what an engine needs and lacks, and keeps changes away from such a host."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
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
from overweave.fleet.session import Session
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.docker.engine_needs import thorough_question
from overweave.remote.facts.fleet import FleetFacts

if TYPE_CHECKING:
    from overweave.remote.facts.host import HostFacts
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


def blame_containerd(session: Session, errors: Mapping[str, OverweaveError]) -> dict[str, OverweaveError]:
    """Return the hosts' errors, with the cause in place of each that a missing containerd explains. An engine
    that keeps its images there lists its containers, and fails at their images."""
    lacks = find_lacks(session, (host for host, e in errors.items() if not isinstance(e, ConnectionProblem)))
    return {
        **errors,
        **{host: EngineWaiting(host, lack) for host, lack in lacks.items() if lack.is_of_containerd},
    }


@dataclass
class EngineGuard:
    """Keeps plans away from the hosts whose engines could not carry them out.

    A host is asked before its first plan, and before the first that starts containers there. Later plans
    pass, because they may be the way back.
    """

    session: Session
    _passed: set[str] = field(default_factory=set)
    _passed_for_starts: set[str] = field(default_factory=set)

    def admit(self, plan: Plan) -> None:
        """Raise `Refused` for each host of the plan whose engine lacks something. A bad disk only prevents
        starts, so that services can leave it."""
        hosts = {step.host for step in plan.steps}
        self._require_answering(hosts)
        starting = {step.host for step in plan.steps if step.starts_containers} - self._passed_for_starts
        lacks = find_lacks(self.session, sorted((hosts - self._passed) | starting))
        raise_refusals(
            [
                report_lack(host, lack).refusal()
                for host, lack in lacks.items()
                if host in starting or not lack.is_of_disk
            ]
        )
        self._passed |= hosts
        self._passed_for_starts |= starting

    def _require_answering(self, hosts: set[str]) -> None:
        """Raise the errors of the hosts whose engines have stopped answering since the plan was made."""
        if not (left_out := self.session.not_asked):
            return
        if errors := [left_out.errors[host] for host in sorted(hosts.intersection(self.session.hanging))]:
            raise errors[0] if len(errors) == 1 else FleetError(errors)


@contextlib.contextmanager
def explain_failures_by_lacks(session: Session) -> Iterator[None]:
    """If the block fails on a host whose engine lacks something, put that before the error."""
    try:
        yield
    except Interrupted:
        raise
    except OverweaveError as e:
        failures = e.failures if isinstance(e, FleetError) else (e,)
        # These have their own reason.
        hosts = [f.host for f in failures if not isinstance(f, ConnectionProblem | Refused | UsageError)]
        lacks = find_lacks(session, hosts)
        causes = [report_lack(host, lack) for host, lack in lacks.items() if lack.problem not in str(e)]
        if not causes:
            raise
        raise _put_causes_first(causes, e) from e


def _put_causes_first(causes: Sequence[Finding], effect: OverweaveError) -> OverweaveError:
    """Return an error that names the causes and then their effect, whose exit code it keeps."""
    first, *others = (OverweaveError(f"{c.seen}: {c.matters}", hint=c.fix, host=c.host) for c in causes)
    first.also = [*map(str, others), *f"because of that: {effect}".splitlines()]
    first.exit_code = effect.exit_code
    return first
