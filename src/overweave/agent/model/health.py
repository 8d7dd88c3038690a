"""The one rule that judges projects: for the end of a change, `check`, `status`, `doctor`, `repair`, `watch`
and the monitor. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .comparison import PIN
from .host_health import (
    CRASHING,
    DIFFERS,
    DISK,
    HANGING,
    HELD,
    MEGABYTE,
    MISPLACED,
    NOT_RUNNING,
    READ_ONLY,
    RESTARTED,
    UNHEALTHY,
    UNPINNED,
    Ailment,
    Disk,
    HostHealth,
    is_served_on,
    name_service,
)
from .members import find_set, list_members
from .placement import Placement, ProjectRecord, StartOutcome, keeps_data
from .vitals import UNKNOWN_CODE, Vitals

if TYPE_CHECKING:
    from collections.abc import Container, Iterator, Mapping, Sequence

LOW_SHARE, LOW_BYTES = 0.1, 20_000 * MEGABYTE


def judge_project(
    project: str, record: ProjectRecord, health: HostHealth, serving: Mapping[str, Container[str]]
) -> Iterator[Ailment]:
    """Yield what is wrong with a project on the host of the ``record``. ``serving`` has the
    `HostHealth.serving` of other hosts."""
    placement, host = record["placement"], record["host"]
    by_service: dict[str, list[Vitals]] = {}
    for container in health.containers:
        if container.project == project:
            by_service.setdefault(container.service, []).append(container)
    for service, hosts in placement["services"].items():
        own = by_service.get(service, [])
        if host not in hosts:
            yield from _judge_strays(placement, host, own)
        elif placement["is_down"]:
            continue
        elif service in placement["held"]:
            for container in (found for found in own if found.is_alive):
                yield Ailment(HELD, True, project, service, "is held, and runs here", container.name)
        elif service in placement["jobs"]:
            yield from _judge_job(own)
        else:
            key = name_service(project, service)
            # If the project was started under other names for the hosts, any of them may be meant.
            others = serving.keys() & hosts if host in serving else serving
            has_stand_in = bool(hosts[1:]) and any(key in serving[other] for other in others)
            last: StartOutcome = record["started"].get(service) or StartOutcome()
            yield from _judge_server(project, service, own, last, has_stand_in=has_stand_in)
            if not last.get("was_passed_over"):
                yield from _judge_starting_member(record, own, health, serving)
    yield from (ailment for ailment in health.data if ailment.project == project)


def _blame(container: Vitals, check: str, problem: str, *, is_error: bool) -> Ailment:
    problem = f"{problem}: {container.describe_trouble()}"
    # Without its exit code, a worker that ends after each round looks like one that crashes.
    is_doubtful = (
        container.exit_code == UNKNOWN_CODE if container.is_looping else container.state == "restarting"
    )
    ailment = Ailment(check, is_error, container.project, container.service, problem, container.name)
    may_heal = (container.is_alive and not container.is_frozen) or bool(container.start_error)
    return ailment._replace(is_doubtful=is_doubtful, may_heal=may_heal)


def _judge_server(
    project: str, service: str, own: Sequence[Vitals], last: StartOutcome, *, has_stand_in: bool
) -> Iterator[Ailment]:
    well, wanted = sum(container.is_well for container in own), last.get("replicas", 0)
    is_served = has_stand_in or well > 0
    if not own:
        yield Ailment(NOT_RUNNING, not is_served, project, service, "is placed here, and does not run")
    elif len(own) < wanted:
        yield Ailment(NOT_RUNNING, False, project, service, f"has {len(own)} of its {wanted} containers")
    for container in own:
        yield from _judge_differences(container)
        if (broken := container.breakage) and (container.is_alive or broken.is_leftover):
            continue
        check = UNHEALTHY if container.state == "running" else NOT_RUNNING
        if container.is_looping:
            # Each start attracts requests that the next crash loses, however many replicas are well.
            yield _blame(container, CRASHING, "keeps crashing", is_error=True)
        elif container.is_well:
            if container.has_crashed:
                yield _blame(container, RESTARTED, "has crashed", is_error=False)
        elif check == NOT_RUNNING and well >= wanted > 0:
            continue  # Somebody has added it by hand, and stopped it again.
        elif is_served:
            yield _blame(container, check, "has a sick replica", is_error=False)
        elif check == UNHEALTHY and last.get("was_passed_over"):
            yield _blame(container, check, "is optional, and not healthy", is_error=False)
        elif check == UNHEALTHY:
            yield _blame(container, check, "has no healthy container", is_error=True)
        else:
            yield _blame(container, check, "is placed here, and does not run", is_error=True)


def _judge_starting_member(
    record: ProjectRecord, own: Sequence[Vitals], health: HostHealth, serving: Mapping[str, Container[str]]
) -> Iterator[Ailment]:
    """Yield an error for each of a service's containers that still starts while no member of its set serves.
    A cluster without a quorum may start for ever."""
    placement = record["placement"]
    for container in (found for found in own if found.is_serving and not found.is_ready):
        members = list_members(placement, find_set(placement["members"], container.service))
        everywhere = (health.serving, *serving.values())
        if members[1:] and not any(
            is_served_on(found, container.project, name) for name, _ in members for found in everywhere
        ):
            yield _blame(container, UNHEALTHY, "is of a set in which no member serves", is_error=True)


def _judge_differences(container: Vitals) -> Iterator[Ailment]:
    """Yield what breaks a container, or else its other differences. A stopped one is judged as such."""
    broken = container.breakage
    for found in [broken] if broken else container.differences:
        if container.is_alive or found.is_leftover:
            yield Ailment(
                UNPINNED if found.aspect == PIN else DIFFERS,
                found.breaks,
                container.project,
                container.service,
                f"is not what it should be: {container.name} {found.describe()}",
                container.name,
                difference=found,
            )


def _judge_job(own: Sequence[Vitals]) -> Iterator[Ailment]:
    for container in own:
        if container.is_looping or (container.state == "exited" and container.exit_code):
            yield _blame(container, UNHEALTHY, "has failed", is_error=False)


def _judge_strays(placement: Placement, host: str, own: Sequence[Vitals]) -> Iterator[Ailment]:
    for container in [container for container in own if container.state == "running"][:1]:
        service = container.service
        if container.has_volume or keeps_data(placement, service):
            problem = "runs here with its own data"
        elif host in placement["abandoned"].get(service, ()):
            problem = "still runs here"
        else:
            continue
        problem += f", and is placed on {', '.join(placement['services'][service])}"
        yield Ailment(MISPLACED, True, container.project, service, problem, container.name)


def list_unfinished(record: ProjectRecord) -> list[str]:
    """Return the services whose change is half done."""
    begun = {*record["history"]["unfinished"], *record["journal"]}
    return [] if record["placement"]["is_down"] else sorted(begun)


def judge_disks(disks: Sequence[Disk]) -> Iterator[Ailment]:
    """Yield an error for each disk that takes no more data, and a warning for each that soon won't."""
    for disk in disks:
        space = f"{disk.free // MEGABYTE} of {disk.size // MEGABYTE} MB are free"
        files = f"it can take {disk.free_inodes} more files"
        check = DISK
        if disk.hangs:
            check, is_error, problem = HANGING, True, "does not answer"
        elif disk.is_read_only:
            check, is_error, problem = READ_ONLY, True, "is read-only"
        elif disk.lacks_space:
            is_error, problem = True, f"is full: {space}"
        elif disk.lacks_inodes:
            is_error, problem = True, f"is full: {files}"
        elif disk.free < min(LOW_BYTES, LOW_SHARE * disk.size):
            is_error, problem = False, f"is nearly full: {space}"
        elif disk.free_inodes < LOW_SHARE * disk.inodes:
            is_error, problem = False, f"is nearly full: {files}"
        else:
            continue
        problem = f"the disk of {disk.path}, with {disk.content}, {problem}"
        problem += f"; {disk.filler}" if disk.filler else ""
        yield Ailment(check, is_error, "", "", problem, path=disk.path)
