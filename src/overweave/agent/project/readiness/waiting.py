"""Waits until services are healthy, or jobs have ended."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, TypedDict

from overweave.agent.model.holds import WAS_HELD
from overweave.agent.model.needs import AWAITED, JOB, MEMBER, SERVER
from overweave.agent.model.pins import list_endpoints
from overweave.agent.project.addresses.pins import send_question
from overweave.agent.project.base.frames import BUSY, NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import OUTPUT_LINES, HostProject
from overweave.agent.project.base.state import get_label, get_name, parse_time
from overweave.agent.project.containers.evidence import hide_secrets, read_last_words
from overweave.agent.project.containers.ports import exposes_tcp_port, is_listening, list_served_ports
from overweave.agent.project.data.contents import observe_data
from overweave.agent.project.data.users import list_used_keys
from overweave.agent.runtime.serving import IDLE_POLL_SECONDS, mark_passed

from .crash_loops import RECOVERY_SECONDS, CrashLoop
from .health_checks import DEFAULT_SECONDS, HealthCheck, find_waiting_proxy, read_health
from .problems import (
    FOREVER,
    SETTLE_SECONDS,
    STARTING,
    UNHEALTHY,
    Expectation,
    Problem,
    find_problem,
    has_settled,
    measure_age,
)
from .work import AT_WORK_HINT, StillAtWork, WorkMeter, note_verdict

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

POLL_SECONDS = 0.1
CALL_SECONDS = 10
"""For the call that a service needs to arrive, once its hold lets that through."""


class Sighting(TypedDict):
    """A container as it was when it was ready: when it had ``started``, and after how many ``restarts``. It
    is still to be watched for so many ``seconds``. One that ``is_server`` must not end, even with 0."""

    container: str
    service: str
    started: float
    restarts: int
    is_server: bool
    seconds: float


def await_services(
    project: HostProject,
    expectations: Mapping[str, tuple[str, bool, bool]],
    seconds: float,
    monitors: Mapping[str, float],
    former: Collection[str],
    rolled: Collection[str],
) -> list[Sighting]:
    """Wait for the services, each with the fields of its `Expectation`. Raises `Failure`.

    Return the containers of those in ``monitors``, which says for how long each is watched. The ``former``
    containers are older than the run, and those of the ``rolled`` services were watched as they came, so the
    time that these have run counts.
    """
    services, sightings = set(expectations), []
    entries = project.list_entries(expectations)
    for entry in entries:
        service, is_new = get_label(entry, "service"), entry["Id"] not in former
        expectation = Expectation(*expectations[service])
        try:
            sighting = await_container(project, entry["Id"], service, expectation, seconds)
        except Failure as e:
            project.save_record_if_possible()
            if not expectation.is_optional:
                raise
            send_frame(NOTE, f"warning: {e.args[0]}; the run goes on without it")
            services.discard(service)
            continue
        if service in monitors:
            watched = 0 if is_new and service not in rolled else max(0, time.time() - sighting["started"])
            sighting["seconds"] = max(0, monitors[service] - watched)
            if is_new and sighting["restarts"] and not expectation.may_crash:
                # It may only be between two crashes.
                unproven = sighting["started"] + RECOVERY_SECONDS - time.time()
                sighting["seconds"] = max(sighting["seconds"], unproven)
            sightings.append(sighting)
    for service in expectations:
        last = project.record["started"][service]
        last["is_ready"] = last["is_ready"] or service in services
        last["was_passed_over"] = service not in services
        last["replicas"] = sum(get_label(entry, "service") == service for entry in entries)
    observe_data(project, keys := list_used_keys(project, services), has_run=True)
    for key in keys:
        project.record["details"].get(key, {}).pop("seal", None)
    project.save_record()
    return [sighting for sighting in sightings if sighting["service"] in services]


def await_container(
    project: HostProject,
    container_id: str,
    service: str,
    expectation: Expectation,
    seconds: float,
    must_listen: bool = False,
    ports: Collection[int] = (),
    is_awaited_later: bool = False,
) -> Sighting:
    """Wait until a container is healthy, or has ended well. Raises `Failure` with its log.

    With ``ports``, it does not wait for Docker's check, provided that the container listens at all of them.
    One without a check that ``is_awaited_later`` need not settle now, once it listens. One that is at work
    has all the ``seconds``, whatever its check says.
    """
    started = shown = time.monotonic()
    first_seen: dict[str, float] = {}
    container = _inspect_container(project, container_id, service)
    crashes, work = CrashLoop(project, container["RestartCount"]), WorkMeter()
    early = _EarlyCheck(project, container, service, seconds, ports)
    while True:
        problem = find_problem(container, expectation)
        if not (expectation.may_crash or expectation.role == JOB) and crashes.is_hopeless(container):
            problem = Problem(problem.text if problem and problem.text != STARTING else "keeps crashing")
        if problem and problem.text == STARTING and early.is_wanted:
            problem = early.revise_problem(container, problem)
        if problem and problem.text == STARTING and is_awaited_later and not read_health(container):
            problem = None if is_listening(project, container_id) else problem
        now = time.monotonic()
        if not problem and must_listen and _is_silent(project, container):
            problem = Problem("listens on no port", FOREVER)
        if not problem:
            break
        is_new = problem.text not in first_seen
        work.look(container)
        is_final = now - first_seen.setdefault(problem.text, now) >= problem.patience
        if is_final and problem.text == UNHEALTHY:
            is_final = not (
                work.has_just_finished(container, early.check.interval)
                or _may_have_lacked_calls(container, service, expectation, early.check.interval)
            )
        is_late = now - started > seconds
        is_at_work = (is_final or is_late) and expectation.role != JOB and work.is_at_work(container)
        if is_late or (is_final and not is_at_work):
            late = "" if is_final and not is_at_work else f" after {seconds:g} s (--timeout)"
            log = read_log(container, early.check)
            if expectation.role != JOB:
                note_verdict(project, container, is_at_work=is_at_work)
            if is_at_work:
                message = f"service {service} is still at work{late}, and does not serve yet"
                raise StillAtWork(message, log, AT_WORK_HINT)
            raise Failure(f"service {service} {problem.text}{late}", log, problem.hint)
        if is_new and container["State"]["Status"] == "restarting":
            last_line = read_last_words(container, 1).splitlines()[:1]
            send_frame(NOTE, ": ".join((f"{service} has crashed, and Docker tries again", *last_line)))
        elif now > shown + 5:
            shown = now
            send_frame(BUSY, f"waiting: {service} {problem.text}{', and still at work' * is_at_work}")
        unsettled = SETTLE_SECONDS - measure_age(container)
        time.sleep(unsettled if 0 < unsettled < POLL_SECONDS else POLL_SECONDS)
        container = _inspect_container(project, container_id, service)
    if UNHEALTHY in first_seen and container["State"]["Status"] == "running" and expectation.role != MEMBER:
        send_frame(NOTE, f"warning: {service} was unhealthy at first: give its health check a `start_period`")
    return Sighting(
        container=container_id,
        service=service,
        started=parse_time(container["State"]["StartedAt"]),
        restarts=container["RestartCount"],
        is_server=expectation.role in (SERVER, AWAITED)
        and container["State"]["Status"] == "running"
        and (bool(read_health(container)) or is_listening(project, container_id)),
        seconds=0,
    )


def is_ready_now(
    project: HostProject, container_id: str, service: str, expectation: Expectation, must_listen: bool
) -> bool:
    """Return whether `await_container` would not have to wait."""
    container = _inspect_container(project, container_id, service)
    if find_problem(container, expectation):
        return False
    return not (must_listen and _is_silent(project, container))


def _may_have_lacked_calls(container: Any, service: str, expectation: Expectation, interval: float) -> bool:
    """Return whether our own hold may be why a container fails its check, which has this ``interval``."""
    has_address = any(endpoint.get("IPAddress") for endpoint in list_endpoints(container).values())
    if not (expectation.role in (SERVER, AWAITED) and has_address and list_served_ports(container)):
        return False
    return bool(send_question({WAS_HELD: service}) < CALL_SECONDS + interval)


def _is_silent(project: HostProject, container: Any) -> bool:
    """Return whether a container has neither a health check nor an open port."""
    return not container["State"].get("Health") and not is_listening(project, container["Id"])


class _EarlyCheck:
    """Finds out whether a starting container is healthy, if Docker would look only much later, or if
    `await_container` got ``ports``."""

    def __init__(
        self,
        project: HostProject,
        container: Any,
        service: str,
        seconds: float,
        ports: Collection[int],
    ) -> None:
        self.check, self._ports = HealthCheck(container), {*ports}
        self.is_wanted = self.check.is_rare or bool(ports)
        self._project, self._service, self._seconds = project, service, seconds
        self._proxy = find_waiting_proxy(project, container) if self.is_wanted else None
        self._has_warned = False

    def revise_problem(self, container: Any, problem: Problem) -> Problem:
        """Run the check if that is due, and return what is then to be waited for."""
        if self._proxy:
            return self._leave_to_docker(container, problem)
        if self._may_count(container) and self.check.run_if_due(pause=max(1, measure_age(container) / 10)):
            mark_passed(container["Id"], container["State"]["Pid"])
            # Names and the fleet socket must have seen the mark before another replica stops. They read it
            # together with the end of a successor's hiding.
            time.sleep(0 if self._ports else IDLE_POLL_SECONDS)
        return problem._replace(text="has not passed its health check") if self.check.failures else problem

    def _may_count(self, container: Any) -> bool:
        """Return whether a pass would mean that the container is ready. The stock images of databases first
        run a server for their set-up, which passes, and does not listen."""
        if not self.check.is_rare:
            # A check may ask for less than clients do, and so have relied on Docker's interval.
            return has_settled(container) and self._ports <= list_served_ports(container)
        if exposes_tcp_port(container) and measure_age(container) < DEFAULT_SECONDS:
            return has_settled(container) and is_listening(self._project, container["Id"])
        return has_settled(container)

    def _leave_to_docker(self, container: Any, problem: Problem) -> Problem:
        """Say why the wait is long. End it at once if Docker's check can't come in time."""
        if self.check.interval <= DEFAULT_SECONDS:
            return problem
        if self.check.has_start_period and measure_age(container) < DEFAULT_SECONDS:
            return problem
        text = (
            f"gets no request from {get_name(self._proxy)} until Docker has checked its health, which it "
            f"does every {self.check.interval:g} s"
        )
        hint = (
            "give the proxy the fleet socket, or the check a shorter `interval`; from Docker 25 on, "
            "`start_period: 1m` with `start_interval: 1s` does it, too"
        )
        is_hopeless = self.check.interval - measure_age(container) > self._seconds
        if is_hopeless and not self.check.has_start_period:
            return Problem(text, 0, hint)
        if not self._has_warned:
            self._has_warned = True
            send_frame(NOTE, f"warning: {self._service} {text}: {hint}")
        return problem._replace(hint=hint)


def _inspect_container(project: HostProject, container_id: str, service: str) -> Any:
    if not (container := project.engine.get(f"/containers/{container_id}/json")):
        raise Failure(f"service {service} was removed")
    return container


def read_log(container: Any, check: HealthCheck | None) -> str:
    """Return a container's last words, with the output of our own run of its check if that has failed."""
    lines = read_last_words(container, OUTPUT_LINES).splitlines()
    if check and check.failures:
        own = [f"health check: {line}" for line in hide_secrets(check.output, container).splitlines()]
        lines += [line for line in own if line not in lines]
    return "\n".join(lines)
