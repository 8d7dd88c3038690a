"""Watches containers that were ready, so that a release which fails a little later does not count."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.vitals import UNKNOWN_CODE, describe_memory_exit
from overweave.agent.project.base.frames import BUSY, NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.base.state import parse_time

from .crash_loops import CrashLoop
from .health_checks import HealthCheck, read_health
from .problems import CRASH_SECONDS, SETTLE_AFTER_CRASH_SECONDS, Expectation
from .waiting import Sighting, await_container, read_log

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

POLL_SECONDS = 0.2


class Watch:
    """Watches one container from its ``sighting`` on. If it may crash, it gets ``timeout`` seconds to be
    ready again."""

    def __init__(
        self, project: HostProject, sighting: Sighting, expectation: Expectation, timeout: float
    ) -> None:
        self.sighting, self.service, self.expectation = sighting, sighting["service"], expectation
        self._project, self._timeout = project, timeout
        self._check: HealthCheck | None = None
        self._first_crash: float | None = None
        self._crashes = CrashLoop(project, sighting["restarts"])
        self.begin(sighting["seconds"])

    def begin(self, seconds: float) -> None:
        """Require that the container stays well for so long from now."""
        self._seconds, self.end = seconds, time.monotonic() + seconds

    def look(self) -> bool:
        """Look at the container, and return whether the watch is over. Raises `Failure` with its log."""
        container = self._project.engine.get(f"/containers/{self.sighting['container']}/json")
        if not container:
            raise Failure(f"service {self.service} was removed")
        self._check = check = self._check or HealthCheck(container)
        is_running = container["State"]["Status"] == "running"
        if self._seconds and is_running and check.is_rare:
            check.run_if_due()
        is_unhealthy = read_health(container) == "unhealthy" or check.failures >= check.retries
        if problem := self._describe_crash(container) or (
            "is unhealthy" if is_running and is_unhealthy else ""
        ):
            self._await_recovery(container, problem)
            return False
        streak = (
            check.failures if check.is_rare else container["State"].get("Health", {}).get("FailingStreak")
        )
        # A check that has begun to fail gets the time for its retries.
        grace = CRASH_SECONDS if streak and self._seconds else 0
        return container["State"]["Status"] == "exited" or time.monotonic() >= self.end + grace

    def _describe_crash(self, container: Any) -> str:
        """Return how a container has ended since its sighting; "" if it has not, or only as a job does."""
        state = container["State"]
        has_ended = state["Status"] not in ("running", "paused")
        if not has_ended and container["RestartCount"] <= self.sighting["restarts"]:
            return ""
        code = state["ExitCode"] if has_ended else _find_exit_code(self.sighting)
        if code == 0 and not self.sighting["is_server"]:
            # Some workers end after each batch, and leave the next start to Docker.
            self.sighting["restarts"] = container["RestartCount"]
            return ""
        if state.get("OOMKilled"):
            return describe_memory_exit(UNKNOWN_CODE if code is None else code)
        return "has crashed" if code is None else f"has exited with code {code}"

    def _await_recovery(self, container: Any, problem: str) -> None:
        """Begin again once a container is ready that may crash, or has done so during its start. Raises
        `Failure` for any other."""
        message, now = f"service {self.service} {problem} after it was ready", time.monotonic()
        self._first_crash = self._first_crash or now
        if self.expectation.may_crash:
            is_final = now - self._first_crash > CRASH_SECONDS
        else:
            # Without a health check or an open port, it has only seemed ready: its entry point may still run.
            is_restarted = container["RestartCount"] > self.sighting["restarts"]
            is_final = self.sighting["is_server"] or not is_restarted or self._crashes.is_hopeless(container)
        if is_final:
            raise Failure(message, read_log(container, self._check))
        send_frame(NOTE, f"{message}, and may only have missed another service")
        lasted = max(0, parse_time(container["State"]["FinishedAt"]) - self.sighting["started"])
        self.sighting = await_container(
            self._project, container["Id"], self.service, self.expectation, self._timeout
        )
        self._check = None
        # Only a longer run than its last tells a recovery from a crash loop.
        self.begin(max(self._seconds, min(lasted + SETTLE_AFTER_CRASH_SECONDS, CRASH_SECONDS)))


def _find_exit_code(sighting: Sighting) -> int | None:
    """Return the worst exit code since a sighting; None if Docker has forgotten it. A container that runs
    again shows none."""
    codes = run_program(
        "",
        *("docker", "events", f"--since={sighting['started']:.3f}", f"--until={time.time():.3f}"),
        *(f"--filter=container={sighting['container']}", "--filter=event=die"),
        "--format={{.Actor.Attributes.exitCode}}",
    )
    return max((int(code) for code in codes.split() if code.isdigit()), default=None)


class WatchFailure(Failure):
    """A watched container of a ``service`` has failed."""

    def __init__(self, service: str, cause: Failure) -> None:
        super().__init__(*cause.args)
        self.service = service


def watch_containers(
    watches: Sequence[Watch], may_end: Callable[[], bool] = lambda: True, activity: str = "watching"
) -> set[str]:
    """Look at containers until all watches are over, and the wait ``may_end``. Return the services that
    failed and may do so. Raises `WatchFailure`."""
    failed: set[str] = set()
    shown = float("-inf")
    while True:
        lasting = []
        for watch in (watch for watch in watches if watch.service not in failed):
            try:
                if not watch.look():
                    lasting.append(watch)
            except Failure as e:
                if not watch.expectation.is_optional:
                    raise WatchFailure(watch.service, e) from e
                send_frame(NOTE, f"warning: {e.args[0]}; the run goes on")
                failed.add(watch.service)
        now = time.monotonic()
        if may_end() and not lasting:
            return failed
        if lasting and now > shown + 5:
            shown, left = now, max(1, *(watch.end - now for watch in lasting))
            names = ", ".join(sorted({watch.service for watch in lasting}))
            send_frame(BUSY, f"{activity}: {names}, for another {left:.0f} s")
        time.sleep(POLL_SECONDS)


def watch_services(
    project: HostProject,
    sightings: Sequence[Sighting],
    expectations: Mapping[str, tuple[str, bool, bool]],
    seconds: float,
) -> list[Sighting]:
    """Look at containers again, each for as long as its sighting says. Return the sightings for the next
    look. Raises `Failure`."""
    watches = [Watch(project, s, Expectation(*expectations[s["service"]]), seconds) for s in sightings]
    # If the run is cut off, the next one takes these up again.
    watched = {sighting["service"] for sighting in sightings if sighting["seconds"]}
    _record_readiness(project, watched, is_ready=False)
    try:
        failed = watch_containers(watches)
    except WatchFailure as e:
        _record_readiness(project, [e.service], is_ready=False)
        raise
    _record_readiness(project, watched - failed, is_ready=True)
    for service in failed:
        project.record["started"][service]["was_passed_over"] = True
    _record_readiness(project, failed, is_ready=False)
    return [{**watch.sighting, "seconds": 0} for watch in watches if watch.service not in failed]


def _record_readiness(project: HostProject, services: Iterable[str], *, is_ready: bool) -> None:
    for service in services:
        project.record["started"][service]["is_ready"] = is_ready
        project.save_record()
