"""Replaces the containers of running services a few at a time, and if possible the new ones first.

The record's ``journal`` always names the containers that are to stay if the work is cut off.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypedDict

from overweave.agent.model.addresses import SPARE_SECONDS
from overweave.agent.project.addresses.pins import Pinner, ask_tool
from overweave.agent.project.base.frames import NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.base.state import get_label
from overweave.agent.project.comparison.mending import clear_leftovers
from overweave.agent.project.containers.ports import is_listening, list_served_ports
from overweave.agent.project.containers.written_files import Copied
from overweave.agent.project.data.rescues import rescue_files
from overweave.agent.project.readiness.health_checks import check_unchecked
from overweave.agent.project.readiness.problems import Expectation
from overweave.agent.project.readiness.waiting import await_container
from overweave.agent.project.readiness.watching import Watch, WatchFailure, watch_containers
from overweave.agent.project.readiness.work import AT_WORK_HINT, StillAtWork, await_work, list_preparing
from overweave.agent.runtime.serving import hide_containers

from .draining import Drain
from .hooks import read_stop_hooks, run_hooks
from .standby import StandbyVisits
from .starts import Starter
from .stopping import stop_containers

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

ENDED = ("created", "exited", "dead")


class _VisitedOrder(TypedDict, total=False):
    """``is_visited``: the tool visits the sites around the switch of the first round."""

    is_visited: bool


class RolloutOrder(_VisitedOrder):
    """How the tool wants a service updated. ``parallelism`` is how many containers are replaced at once; 0
    for all. ``expectation`` has the fields of an `Expectation`, and ``may_crash_later`` holds once a
    container was ready.

    Each new container is watched for ``monitor`` seconds while it serves; None for not even a look. The first
    ones are watched for ``trial`` seconds before they get any request.

    An old container has ``drain`` seconds for its requests, and goes once it has none if the run
    ``leads_all_clients`` away. Two rounds of a release wait for Docker's health check and the whole drain:

    - The first, on the host that ``has_pilots``, so that a broken release replaces nothing.
    - The last, on the host that ``is_last``, so that the run sees every new container for at least so long.
    """

    service: str
    replicas: int
    starts_first: bool
    parallelism: int
    delay: float
    drain: float
    leads_all_clients: bool
    has_pilots: bool
    is_last: bool
    monitor: float | None
    trial: float
    has_hooks: bool
    expectation: tuple[str, bool, bool]
    may_crash_later: bool


@dataclass
class Rollout:
    """A `RolloutOrder` that is being carried out.

    - ``is_forced``: the containers are outdated in a way that Compose can't see.
    - ``copied``: None, unless what they have written is to be rescued.
    - ``old``: those that are still to be replaced.
    - ``new``, ``leaving``: those of the present round.
    - ``watches``: of the new ones of all rounds, by ID.
    """

    service: str
    replicas: int
    starts_first: bool
    parallelism: int
    delay: float
    drain: float
    leads_all_clients: bool
    has_pilots: bool
    is_last: bool
    monitor: float | None
    trial: float
    has_hooks: bool
    expectation: Expectation
    may_crash_later: bool
    is_visited: bool = False
    is_forced: bool = False
    copied: Copied | None = None
    old: list[str] = field(default_factory=list)
    new: list[str] = field(default_factory=list)
    leaving: list[str] = field(default_factory=list)
    watches: dict[str, Watch] = field(default_factory=dict)

    @classmethod
    def begin(cls, order: RolloutOrder, *, is_forced: bool = False, copied: Copied | None = None) -> Rollout:
        fields: dict[str, Any] = {**order, "expectation": Expectation(*order["expectation"])}
        return cls(**fields, is_forced=is_forced, copied=copied)

    def begin_watches(self, seconds: float) -> list[Watch]:
        """Have the present round's containers watched for so long. Return the watches of all rounds."""
        for key in self.watches.keys() & self.new:
            self.watches[key].begin(seconds)
        return list(self.watches.values())

    @property
    def is_watched_in_full(self) -> bool:
        """Whether the present round is the release's first or last, and its containers get a second look."""
        return self.monitor is not None and (self.has_pilots or (self.is_last and not self.old))

    def list_awaited_ports(self, project: HostProject) -> set[int]:
        """Return the ports at which the new containers must listen for a health check of ours to count: those
        of their predecessor. Return none if they are left to Docker's check."""
        if self.has_pilots or self.is_watched_in_full or not self.leaving:
            return set()
        return list_served_ports(project.engine.get(f"/containers/{self.leaving[0]}/json"))

    def rescue_files(self, project: HostProject, ids: Collection[str]) -> None:
        """Rescue what some of its stopped containers have written, if that is wanted."""
        if self.copied is not None:
            rescue_files(
                project, (e for e in project.list_entries([self.service]) if e["Id"] in ids), self.copied
            )

    def begin_drain(self, project: HostProject) -> Drain:
        """Return the drain of the present round, whose switch has just happened."""
        may_end_early = self.leads_all_clients and not self.is_watched_in_full
        return Drain(project, self.service, self.leaving, self.drain, may_end_early=may_end_early)


def _list_ids(project: HostProject, service: str) -> list[str]:
    entries = sorted(project.list_entries([service]), key=lambda entry: entry["Created"])
    return [entry["Id"] for entry in entries]


def replace_containers(
    project: HostProject, rollouts: Sequence[Rollout], starter: Starter, seconds: float
) -> list[str]:
    """Update the services side by side, and return those that failed and may do so. Raises `Failure`."""
    for rollout in rollouts:
        ended = [entry["Id"] for entry in project.list_entries([rollout.service]) if entry["State"] in ENDED]
        rollout.rescue_files(project, ended)
        _remove_containers(ended)
        rollout.old = _list_ids(project, rollout.service)
    if rollouts:
        check_unchecked(project, [rollout.service for rollout in rollouts])
    failed: list[str] = []
    while active := [rollout for rollout in rollouts if rollout.old and rollout.service not in failed]:
        try:
            _create_successors(project, active, starter)
            failed += _start_successors(project, active, starter, seconds)
            switching = [rollout for rollout in active if rollout.service not in failed]
            visited = (r for r in switching if r.is_visited and r.has_pilots and r.leaving)
            visits = StandbyVisits(project, {key: r.service for r in visited for key in r.new})
        except BaseException:
            _remove_others(project, [rollout.service for rollout in active], seconds)
            raise
        failed += _switch_over(project, switching, visits, seconds)
        for rollout in active:
            rollout.has_pilots &= not rollout.new
        time.sleep(max((r.delay for r in active if r.old and r.service not in failed), default=0))
    whole = (rollout for rollout in rollouts if rollout.service not in failed)
    if scaled := [r.service for r in whole if len(_list_ids(project, r.service)) != r.replicas]:
        starter.renew_services(scaled, "--no-recreate")
    return failed


def restart_in_turns(project: HostProject, rollout: Rollout, starter: Starter, seconds: float) -> None:
    """Restart a service's containers in place, a few at a time, those that don't run first. Raises
    `Failure`."""
    entries = sorted(project.list_entries([rollout.service]), key=lambda entry: entry["State"] == "running")
    hooks = read_stop_hooks(project, rollout.service) if rollout.has_hooks else []
    size = rollout.parallelism or len(entries)
    for first in range(0, len(entries), size):
        time.sleep(rollout.delay if first else 0)
        ids = [entry["Id"] for entry in entries[first : first + size]]
        if running := [entry["Id"] for entry in entries if entry["Id"] in ids and entry["State"] != "exited"]:
            drain_containers(running, rollout.drain)
            run_hooks(hooks, running)
            stop_containers(project, running)
        try:
            starter.start_created([rollout.service], *_list_scale_options({rollout.service: len(entries)}))
            for key in ids:
                await_container(project, key, rollout.service, rollout.expectation, seconds)
        except Failure as e:
            if not rollout.expectation.is_optional:
                raise
            send_frame(NOTE, f"warning: {e.args[0]}; its other containers stay as they were")
            return
        finally:
            hide_containers(())
        starter.pinner.publish()
    if len(entries) != rollout.replicas:
        starter.renew_services([rollout.service], "--no-recreate")


def _create_successors(project: HostProject, rollouts: Sequence[Rollout], starter: Starter) -> None:
    """Create the next containers, and tell by them which of the old ones Compose would replace."""
    before = {rollout.service: _list_ids(project, rollout.service) for rollout in rollouts}
    _write_journal(project, before)
    counts = {r.service: len(before[r.service]) + len(r.old[: r.parallelism or None]) for r in rollouts}
    starter.run_compose(counts, "--no-start", "--no-recreate", *_list_scale_options(counts))
    for rollout in rollouts:
        kinds = {
            entry["Id"]: (entry["ImageID"], get_label(entry, "config-hash"))
            for entry in project.list_entries([rollout.service])
        }
        if not (created := [key for key in kinds if key not in before[rollout.service]]):
            raise Failure(f"Compose has created no further container of {rollout.service}")
        present = (key for key in rollout.old if key in kinds)
        rollout.old = [key for key in present if rollout.is_forced or kinds[key] != kinds[created[0]]]
        missing = max(0, rollout.replicas - len(before[rollout.service]) + len(rollout.old))
        rollout.new = created[: min(missing, len(rollout.old))]
        _remove_containers(created[len(rollout.new) :])
        count = len(rollout.new) if len(rollout.new) < missing else len(rollout.old)
        rollout.leaving, rollout.old = rollout.old[:count], rollout.old[count:]


def _list_scale_options(counts: Mapping[str, int]) -> list[str]:
    return [f"--scale={name}={count}" for name, count in counts.items()]


def _pin_successors(project: HostProject, rollouts: Sequence[Rollout], pinner: Pinner) -> None:
    """Give the new containers their addresses, from which clients keep away until they are ready. One that
    starts after its predecessor has stopped gets the same."""
    entries = {entry["Id"]: entry for entry in project.list_entries([r.service for r in rollouts])}
    heritage = pinner.list_pins(entries[key] for r in rollouts if not r.starts_first for key in r.leaving)
    pinner.pin_containers([entries[key] for r in rollouts for key in r.new], heritage, must_publish=True)
    pinner.require_tool()


def _start_successors(
    project: HostProject, rollouts: Sequence[Rollout], starter: Starter, seconds: float
) -> list[str]:
    """Start the new containers, and wait for them. Return the services that failed and may do so."""
    _pin_successors(project, rollouts, starter.pinner)
    _retire_containers(project, [rollout for rollout in rollouts if not rollout.starts_first])
    starting, failed = [rollout for rollout in rollouts if rollout.new], []
    hidden = [key for rollout in starting if rollout.starts_first for key in rollout.new]
    hide_containers(
        hidden, seconds * len(hidden) + max(rollout.trial for rollout in rollouts) + SPARE_SECONDS
    )
    if counts := {rollout.service: len(_list_ids(project, rollout.service)) for rollout in starting}:
        starter.start_created(counts, *_list_scale_options(counts))
    for rollout in starting:
        # Without a health check, a server is ready when it listens as its predecessor does.
        must_listen = rollout.starts_first and any(is_listening(project, key) for key in rollout.leaving)
        ports = rollout.list_awaited_ports(project)
        try:
            for key in rollout.new:
                seen = await_container(
                    project, key, rollout.service, rollout.expectation, seconds, must_listen, ports
                )
                if rollout.monitor is not None:
                    later = rollout.expectation._replace(may_crash=rollout.may_crash_later)
                    rollout.watches[key] = Watch(project, seen, later, seconds)
        except Failure as e:
            if isinstance(e, StillAtWork):
                project.record["journal"][rollout.service].append(key)
                rollout.new.remove(key)
            if not rollout.expectation.is_optional:
                raise
            failed.append(rollout.service)
            send_frame(NOTE, f"warning: {e.args[0]}; it stays as it was")
    watches = [watch for r in starting if r.service not in failed for watch in r.begin_watches(r.trial)]
    failed += watch_containers(watches, activity="watching before the first request")
    for rollout in starting:
        rollout.trial = 0
        if rollout.service in failed:
            _remove_containers({*rollout.new} - {*_list_working(project, [rollout.service], seconds)})
            project.record["journal"].pop(rollout.service)
    return failed


def _switch_over(
    project: HostProject, rollouts: Sequence[Rollout], visits: StandbyVisits, seconds: float
) -> set[str]:
    """Give the traffic to the new containers, and watch them while the old ones drain and stand by, also for
    the ``seconds`` that the ``visits`` may take. Then remove the old ones. Return the services that failed
    and may do so. Raises `Failure`."""
    leaving = _journal_switch(project, rollouts)
    drain = max((rollout.drain for rollout in rollouts if rollout.leaving), default=0)
    standby = max([drain, seconds if visits.is_pending else 0, *(r.monitor or 0 for r in rollouts)])
    hide_containers(leaving, standby + SPARE_SECONDS)
    ask_tool()
    drains = [rollout.begin_drain(project) for rollout in rollouts if rollout.leaving]
    watches = [watch for rollout in rollouts for watch in rollout.begin_watches(rollout.monitor or 0)]
    try:
        failed = watch_containers(watches, lambda: visits.have_passed() and all(d.is_over() for d in drains))
    except WatchFailure:
        _switch_back(project, rollouts, {rollout.service for rollout in rollouts}, drain)
        _end_round(project, rollouts)
        raise
    if failed:
        _switch_back(project, rollouts, failed, drain)
    elif leaving:
        ask_tool(leaving=leaving)
    _end_round(project, rollouts)
    return failed


def _switch_back(project: HostProject, rollouts: Sequence[Rollout], services: set[str], drain: float) -> None:
    """Return some services' traffic to the old containers that stand by, and let the new ones leave."""
    for rollout in (r for r in rollouts if r.service in services and r.leaving):
        rollout.leaving = rollout.new
    drain_containers(_journal_switch(project, rollouts), drain)


def _journal_switch(project: HostProject, rollouts: Sequence[Rollout]) -> list[str]:
    """Record that all containers stay but the leaving ones, and return those."""
    _write_journal(
        project,
        {r.service: [k for k in _list_ids(project, r.service) if k not in r.leaving] for r in rollouts},
    )
    return [key for rollout in rollouts for key in rollout.leaving]


def _end_round(project: HostProject, rollouts: Sequence[Rollout]) -> None:
    has_leaving = any(rollout.leaving for rollout in rollouts)
    _retire_containers(project, rollouts)
    _close_journal(project, [rollout.service for rollout in rollouts])
    if has_leaving:
        # For the clients that have started meanwhile.
        ask_tool()


def drain_containers(ids: Sequence[str], seconds: float) -> None:
    """Give new requests to other containers than these, and let them finish theirs. Raises `EOFError` if the
    tool is gone: clients may then still call them, so they must not stop."""
    hide_containers(ids, seconds + SPARE_SECONDS)
    ask_tool()
    if ids:
        time.sleep(seconds)
        ask_tool(leaving=ids)


def _retire_containers(project: HostProject, rollouts: Sequence[Rollout]) -> None:
    """Stop and remove the containers that are leaving."""
    for rollout in (rollout for rollout in rollouts if rollout.has_hooks and rollout.leaving):
        run_hooks(read_stop_hooks(project, rollout.service), rollout.leaving)
    if ids := [key for rollout in rollouts for key in rollout.leaving]:
        stop_containers(project, ids, "the old containers can't be stopped")
        for rollout in rollouts:
            rollout.rescue_files(project, rollout.leaving)
        _remove_containers(ids)
    for rollout in rollouts:
        rollout.leaving = []


def _remove_containers(ids: Iterable[str]) -> None:
    if words := list(ids):
        run_program("the containers can't be removed", "docker", "rm", "--force", *words)


def _write_journal(project: HostProject, kept: dict[str, list[str]]) -> None:
    project.record["journal"].update(kept)
    project.save_record()


def _close_journal(project: HostProject, services: Iterable[str]) -> None:
    hide_containers(())
    for service in services:
        project.record["journal"].pop(service, None)
    project.save_record()


def _list_working(project: HostProject, services: Collection[str], seconds: float) -> list[str]:
    """Give the containers that the journal does not keep so many ``seconds`` from their start to finish their
    work, and return those that have not."""
    kept = {key for ids in project.record["journal"].values() for key in ids}
    return await_work(project, list_preparing(project, services, kept), seconds)


def _remove_others(project: HostProject, services: Sequence[str], seconds: float) -> None:
    """Remove the containers that the journal does not keep, unless they are at work."""
    journal = project.record["journal"]
    spared = _list_working(project, journal.keys() & services, seconds)
    entries = (
        entry for entry in project.list_entries(journal.keys() & services) if entry["Id"] not in spared
    )
    _remove_containers(
        entry["Id"] for entry in entries if entry["Id"] not in journal[get_label(entry, "service")]
    )
    _close_journal(project, services)


def settle_updates(project: HostProject, drain: float, copied: Copied, seconds: float) -> None:
    """End the updates that were cut off: undo them before their switch, and finish them after it. Raises
    `StillAtWork` for a container that needs more than so many ``seconds``."""
    if _list_working(project, project.record["journal"], seconds):
        raise StillAtWork("a container of the update that was cut off is still at work", "", AT_WORK_HINT)
    clear_leftovers(project, project.record["started"])
    leaving: list[Any] = []
    for service, kept in project.record["journal"].items():
        entries = project.list_entries([service])
        # Somebody may have replaced the containers by hand since then.
        has_server = any(entry["State"] == "running" and entry["Id"] in kept for entry in entries)
        is_moot = not any(entry["Id"] in kept for entry in entries)
        others = (entry for entry in entries if entry["Id"] not in kept and not is_moot)
        leaving += (entry for entry in others if has_server or entry["State"] != "running")
    if running := [entry["Id"] for entry in leaving if entry["State"] == "running"]:
        drain_containers(running, drain)
        stop_containers(project, running)
    rescue_files(project, (entry for entry in leaving if entry["State"] != "created"), copied)
    _remove_containers(entry["Id"] for entry in leaving)
    _close_journal(project, list(project.record["journal"]))
