"""Finds out from the hosts' records whether a service was lost with a host, and which of its data is left.
Pure."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from overweave.agent.model.placement import OWN, DataPlace, keeps_data
from overweave.agent.model.releases import FAIL_OVER
from overweave.core.errors import Refused
from overweave.core.wording import format_time
from overweave.projects.releases.history import find_history, get_attempt
from overweave.projects.survey.facts import States, find_placement

from .answers import find_service

ID_LENGTH = 12


class Survivor(NamedTuple):
    """The data in use of a service, on a host that answers. Its ``container`` is "" if it has none, and
    ``restored_at`` is 0 unless it began with a backup."""

    host: str
    container: str
    restored_at: float

    @property
    def consent(self) -> str:
        """The value of --set-aside. A restore makes a new container, so the same value can't set aside what
        that has brought."""
        return self.container[:ID_LENGTH] or self.host


class LostService(NamedTuple):
    """A service that is to fail over from the ``host``, and its project's ``states``."""

    project: str
    name: str
    host: str
    states: States

    @property
    def placed(self) -> list[str]:
        return find_placement(self.states)["services"].get(self.name, [])

    @property
    def is_failing_over(self) -> bool:
        attempt = get_attempt(find_history(self.states), self.name)
        return (attempt["kind"], attempt["host"]) == (FAIL_OVER, self.host)

    @property
    def is_on_host(self) -> bool:
        """Whether the host had the service. In a move, the source has it until it starts on the target."""
        holders = (host for place in self._list_places().values() for host in place["hosts"])
        return self.host in (*self.placed, *holders) or self.is_failing_over

    def _list_places(self) -> dict[str, DataPlace]:
        places = find_placement(self.states)["data"].items()
        return {key: place for key, place in places if any(name == self.name for name, _ in place["mounts"])}

    def find_survivor(self) -> Survivor | None:
        """Return the data in use that a restore would replace, if any. That of another replica is no part of
        the fail-over."""
        places, placed = self._list_places(), self.placed
        ignored = [
            *find_placement(self.states)["abandoned"].get(self.name, ()),
            *(placed if self.host in placed else ()),
        ]
        for host, state in sorted(self.states.items(), key=lambda pair: pair[0] not in placed):
            record, containers = state.record, state.list_containers(self.name)
            # Once the source of a move has lost its containers, the target may have written.
            if host in ignored or not (containers or host in placed):
                continue
            keys = (key for key, place in places.items() if host in (*place["hosts"], *place["next"]))
            if self.name in record["started"] or any(record["data"].get(key) == OWN for key in keys):
                times = (record["details"].get(key, {}).get("restored_at", 0) for key in places)
                return Survivor(host, min((c.id for c in containers), default=""), max(times, default=0))
        return None

    def is_given_up(self, survivor: Survivor, consent: str) -> bool:
        """Return whether the user lets a restore replace some data. An interrupted run may have removed the
        container that they have named."""
        is_resumed = self.is_failing_over and not find_placement(self.states)["is_down"]
        return consent == survivor.consent or bool(consent and is_resumed and not survivor.container)

    def list_companions(self) -> list[str]:
        """Return the services that were on the same unfinished move, and have no data of their own. They may
        be tied to this one."""
        history, placement = find_history(self.states), find_placement(self.states)
        former = get_attempt(history, self.name)["former"]
        if not former or former == self.placed:
            return []
        own = self._list_places().keys()
        return [
            name
            for name in history["unfinished"]
            if (get_attempt(history, name)["former"], placement["services"].get(name))
            == (former, self.placed)
            and (
                not keeps_data(placement, name)
                or own & {key for key, _ in placement["views"].get(name, {}).values()}
            )
        ]

    def list_pending_jobs(self) -> list[str]:
        """Return the jobs that the service's unfinished change was still to run. They end with it, unrun."""
        unfinished, placement = find_history(self.states)["unfinished"], find_placement(self.states)
        jobs = (name for name in placement["jobs"] if {*placement["services"][name]} <= self.states.keys())
        return [name for name in jobs if name in unfinished] if self.name in unfinished else []

    def describe_replacement(self, survivor: Survivor) -> str:
        """Return what a restore in place of the survivor leaves out."""
        if survivor.restored_at and survivor.host in self.placed:
            return f"without what was written on {survivor.host} since {format_time(survivor.restored_at)}"
        return "without what was written since the backup"

    def make_refusal(self, survivor: Survivor) -> Refused:
        """Return why no backup is restored unasked, and the ways on."""
        name, host = self.name, survivor.host
        go_on = ["overweave", "rollback", "-p", self.project, "--skip-unreachable"]
        if self.host in self.placed:
            message = f"{name} has not started here, and all its data is still on {host}"
            way = f"`{shlex.join([*go_on, *self._list_places_on(host)])}` keeps it there, and loses nothing"
        elif survivor.restored_at or not self._has_left_host():
            message = f"{name} has failed over to {host} already"
            way = "once the lost host is back, go on with `--from-step return`"
        else:
            message = f"{name} has moved to {host} with all its data, so it needs no backup"
            way = f"`{shlex.join(go_on)}` leaves it there, and ends the move"
        again = (
            f"`--set-aside {survivor.consent}` restores the backup all the same, "
            f"{self.describe_replacement(survivor)}; the data on {host} is kept"
        )
        return Refused(message, host=self.host, hint=f"{way}\n  -> {again}")

    def _list_places_on(self, host: str) -> Iterator[str]:
        for name in dict.fromkeys((self.name, *self.list_companions())):
            yield from ("--place", f"{name}={host}")

    def _has_left_host(self) -> bool:
        """Return whether an unfinished change other than a fail-over has taken the service from the host."""
        return self.host in get_attempt(find_history(self.states), self.name)["former"] and (
            not self.is_failing_over
        )

    def is_concerned(self, away: Collection[str]) -> bool:
        """Return whether a fail-over from the host means anything for the service. A restore can be repeated
        whatever has become of the host."""
        survivor = self.find_survivor()
        if survivor and survivor.restored_at and survivor.host != self.host:
            return True
        was_abandoned = self.host in find_placement(self.states)["abandoned"].get(self.name, ())
        return self.host in away and (
            self.is_on_host or bool(survivor and (was_abandoned or self._has_left_host()))
        )


def find_lost_service(
    projects: Mapping[str, States], host: str, word: str, away: Collection[str]
) -> LostService:
    """Return the service, written as SERVICE or PROJECT/SERVICE, that is to fail over from a host. Raises
    `Refused`."""
    project, _, service = word.rpartition("/")
    candidates = (LostService(name, service, host, states) for name, states in projects.items())
    found = {c.project: c for c in candidates if project in ("", c.project) and c.is_concerned(away)}
    # Of several projects with such a service, the one that still waits for its fail-over is meant.
    found = {name: lost for name, lost in found.items() if lost.is_on_host} or found
    if found:
        return found[find_service("fail-over", word, {name: [service] for name in found})[0]]
    if host not in away:
        raise Refused(
            "the host answers, so its data is not lost",
            host=host,
            hint=f"`overweave drain {shlex.quote(host)} --move-data --move-published` moves its services "
            "with their data and their ports",
        )
    raise Refused(f"no service {service} is placed here", host=host, hint="see `overweave ps`")
