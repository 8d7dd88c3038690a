"""Decides from which replicas a host's clients are led away, and to which. Pure.

A *detour* is a translation that the monitor writes, and that expires unless it is renewed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.detours import follow_translations, is_interchangeable
from overweave.agent.model.host_health import name_service
from overweave.agent.model.placement import keeps_data

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from overweave.agent.model.addresses import Book
    from overweave.agent.model.placement import Placement

SERVING, SICK, CHANGING = "serves", "is not healthy", "is being changed"
"""What a host reports of a container. It also reports a service as changing while a run replaces it."""
STOPPED, SILENT, FOREIGN = "does not run", "does not answer", "has lost its address"
"""What else may be concluded of a replica."""
SILENT_LOOKS, LOST_LOOKS = 2, 12
"""After a replica has been silent so many times in a row, new connections are led away, and then open ones
are ended. Those would survive a short cut."""
UNREPORTED_LOOKS = 3
"""So many times, a sick replica stays so without a report. A busy monitor answers late."""
HOLD_SECONDS, MAX_HOLD_SECONDS, CALM_SECONDS = 10, 320, 600
"""For how long a replica must serve before its clients return. Each relapse doubles that, until it has served
for `CALM_SECONDS`."""


class Replica(NamedTuple):
    """A container of a service, as by `name_service`, on one network."""

    service: str
    network: str
    address: str
    address6: str
    host: str
    is_pin: bool

    @property
    def key(self) -> str:
        """Its name in its host's report."""
        return name_replica(self.service, self.network, self.address)

    @property
    def group(self) -> tuple[str, str, str]:
        """What it shares with the replicas that answer a ping if it does."""
        return self.service, self.network, self.host


def name_replica(service: str, network: str, address: str) -> str:
    return f"{service} {network} {address}"


def list_replicas(project: str, placement: Placement, book: Book) -> Iterator[Replica]:
    """Yield the containers of a project that another can stand in for."""
    for service in placement["services"]:
        # The record of an earlier release does not say whether the replicas' data may be mixed.
        is_unplanned = keeps_data(placement, service) and service not in placement["detoured"]
        if placement["is_down"] or is_unplanned or not is_interchangeable(placement, service):
            continue
        name = name_service(project, service)
        for network, leases in book.items():
            replicas = [
                Replica(name, network, address, lease["address6"], lease["host"], lease["is_pin"])
                for address, lease in sorted(leases.items())
                if lease["service"] == service and not lease["is_idle"]
            ]
            if len(replicas) > 1:
                yield from replicas


class Signs(NamedTuple):
    """What one look has shown of a replica.

    - ``reported``: what a monitor says of it; `STOPPED` if that of its host does not list it, and "" if that
      does not answer.
    - ``answers``: whether it has answered a ping; None if it got none.
    - ``has_answered``: whether its group ever has. Some containers ignore pings.
    - ``was_sick``: whether its monitor has said so within `UNREPORTED_LOOKS`.
    - ``is_host_silent``: whether its host answers nothing at all.
    """

    reported: str = ""
    is_changing: bool = False
    answers: bool | None = None
    has_answered: bool = False
    is_host_silent: bool = False
    was_sick: bool = False


def judge_replica(signs: Signs) -> str:
    """Return a replica's condition. That its monitor is silent says nothing against it."""
    if signs.reported == CHANGING or (signs.is_changing and signs.reported in (SICK, STOPPED)):
        return CHANGING
    if signs.reported == SICK or (signs.was_sick and not signs.reported):
        return SICK
    if signs.reported == STOPPED:
        return FOREIGN if signs.answers else STOPPED
    if signs.answers:
        return SERVING
    is_missed = signs.answers is False and signs.has_answered
    return SILENT if is_missed or signs.is_host_silent else SERVING


class Standing(NamedTuple):
    """What is remembered of a replica.

    - ``fault``: why its clients are led away; "" if they are not.
    - ``silences``: how many times in a row it has been silent.
    - ``failed``: when it was last seen to fail.
    - ``hold``: the seconds for which it must serve after that.
    """

    condition: str = SERVING
    fault: str = ""
    silences: int = 0
    failed: float = float("-inf")
    hold: float = 0

    @property
    def is_lost(self) -> bool:
        """Whether its open connections are given up."""
        return self.silences >= LOST_LOOKS

    def advance(self, condition: str, now: float, *, is_hurried: bool = False) -> Standing:
        """Return the standing after another look. While a run changes the hosts, the return ``is_hurried``:
        that run may have stopped the replica, and may stop its stand-in next."""
        silences = self.silences + 1 if condition == SILENT else 0
        seen = self._replace(condition=condition, silences=silences)
        if condition in (SICK, STOPPED) or silences >= (1 if self.fault else SILENT_LOOKS):
            return seen._replace(
                fault=condition, failed=now, hold=0 if is_hurried else self._choose_hold(now)
            )
        has_recovered = condition == SERVING and (is_hurried or now - self.failed >= self.hold)
        return seen._replace(fault="") if has_recovered or condition == FOREIGN else seen

    def _choose_hold(self, now: float) -> float:
        if not self.hold or now - self.failed > CALM_SECONDS:
            return HOLD_SECONDS
        is_relapse = not self.fault or self.condition == SERVING
        return min(2 * self.hold, MAX_HOLD_SECONDS) if is_relapse else self.hold


WELL = Standing()


def choose_detours(standings: Mapping[Replica, Standing]) -> dict[Replica, Replica]:
    """Return the stand-in of each replica that needs one, and can have one.

    An address that Docker has chosen is left alone, since any container may get it next.
    """
    services: dict[tuple[str, str], list[Replica]] = {}
    for replica in standings:
        services.setdefault((replica.service, replica.network), []).append(replica)
    detours = {}
    for replicas in services.values():
        serving = [replica for replica in replicas if standings[replica].condition == SERVING]
        # One lost ping must not move a stand-in's clients back to a replica that is known to fail.
        settled = [replica for replica in replicas if _is_in_service(standings[replica])]
        targets = [replica for replica in settled if replica in serving] or serving or settled
        for number, replica in enumerate(replicas):
            if targets and standings[replica].fault and replica.is_pin and replica not in targets:
                detours[replica] = targets[number % len(targets)]
    return detours


def _is_in_service(standing: Standing) -> bool:
    return not standing.fault and standing.condition in (SERVING, SILENT)


def compose_detours(
    detours: Iterable[tuple[Replica, Replica]], translations: Mapping[str, str]
) -> dict[str, str]:
    """Return a client's detours by address, given the translations that `up` has written there."""
    stand_ins = {
        old: new
        for failed, stand_in in detours
        for old, new in ((failed.address, stand_in.address), (failed.address6, stand_in.address6))
        if old and new
    }
    return follow_translations(stand_ins, translations)
