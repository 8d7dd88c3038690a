"""Looks at the replicas that this host's clients may call, and leads those away from the ones that fail.

It has a thread and a pace of its own, since a lost host slows the rounds down.
"""

from __future__ import annotations

import contextlib
import os
import time
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.check.expectations import DeployedPolicy
from overweave.agent.linux.namespaces import HOST_NAMESPACE
from overweave.agent.model.addresses import BOOK_SUFFIX
from overweave.agent.model.health import list_unfinished
from overweave.agent.model.host_health import name_service
from overweave.agent.model.placement import STATE_FOLDER
from overweave.agent.probe.sender import Probe, send_probes
from overweave.agent.project.addresses.books import read_books
from overweave.agent.project.base.state import read_records
from overweave.agent.runtime.detour_clients import ClientJudge

from .detour_writer import DetourWriter, is_client_of
from .detours import (
    CHANGING,
    SERVING,
    SICK,
    STOPPED,
    UNREPORTED_LOOKS,
    WELL,
    Replica,
    Signs,
    Standing,
    choose_detours,
    judge_replica,
    list_replicas,
)
from .host_lock import is_locked_for_change
from .local_containers import LocalContainers
from .replica_reports import Report, fetch_reports

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from overweave.agent.model.placement import Placement
    from overweave.agent.model.probe_messages import ProbeSettings
    from overweave.agent.model.records import Host
    from overweave.agent.runtime.fleet_keys import KeyFiles

LOOK_SECONDS = 3
"""From the start of one look to the next. It must stay below the time for which an update drains."""
ANSWER_SECONDS = 1.0


class Recorded(NamedTuple):
    """What the host's files say: the replicas, the services whose change has begun, and each project's
    placement."""

    replicas: Sequence[Replica]
    unfinished: Sequence[str]
    placements: Mapping[str, Placement]


def read_recorded() -> Recorded:
    records, books = read_records()[0], read_books()
    return Recorded(
        [
            r
            for name, one in records.items()
            for r in list_replicas(name, one["placement"], books.get(name, {}))
        ],
        [name_service(name, service) for name, one in records.items() for service in list_unfinished(one)],
        {name: one["placement"] for name, one in records.items()},
    )


class DetourWatch:
    """Asks nobody while no service has replicas. Other threads may set ``settings`` and ``is_on``, and call
    `report`."""

    def __init__(self, settings: ProbeSettings, port: int, keys: KeyFiles, *, is_on: bool) -> None:
        self.settings, self.is_on = settings, is_on
        self._port, self._keys = port, keys
        self._containers, self._policy, self._writer = LocalContainers(), DeployedPolicy(), DetourWriter()
        self._stamps: object = None
        self._recorded = Recorded((), (), {})
        self._standings: dict[Replica, Standing] = {}
        self._answering: set[tuple[str, str, str]] = set()
        self._looks_since_sick: dict[Replica, int] = {}

    def run(self) -> None:
        while True:
            began = time.monotonic()
            self.look()
            time.sleep(max(began + LOOK_SECONDS - time.monotonic(), ANSWER_SECONDS))

    def report(self) -> Report | None:
        """Return the conditions of this host's containers and changing services; None if they are unknown."""
        report, unfinished = self._containers.report(), self._recorded.unfinished
        if report is not None and unfinished and is_locked_for_change():
            report.update(dict.fromkeys(unfinished, CHANGING))
        return report

    def look(self) -> None:
        """Judge the replicas once, and bring the clients' detours up to date."""
        self._reload_changed_files()
        own = self.report() if self.is_on and self._recorded.replicas else None
        replicas = self._select_called_replicas() if self.is_on else []
        signs = self._gather_signs(replicas, own) if replicas else {}
        self._advance_standings({replica: judge_replica(seen) for replica, seen in signs.items()})
        judge = ClientJudge(self._recorded.placements.get)
        self._writer.apply(
            choose_detours(self._standings),
            self._standings,
            self._containers.latest,
            lambda client: judge.takes_detours(client.tenants),
        )

    def _advance_standings(self, conditions: Mapping[Replica, str]) -> None:
        now, before = time.monotonic(), self._standings
        is_calm = {*conditions.values()} <= {SERVING} and not any(one.fault for one in before.values())
        is_hurried = not is_calm and is_locked_for_change()
        self._standings = {
            replica: before.get(replica, WELL).advance(condition, now, is_hurried=is_hurried)
            for replica, condition in conditions.items()
        }

    def _reload_changed_files(self) -> None:
        with contextlib.suppress(OSError):
            stamps = _stamp_files() if os.path.isdir(STATE_FOLDER) else None
            if stamps != self._stamps:
                self._stamps, self._recorded = stamps, read_recorded()

    def _select_called_replicas(self) -> list[Replica]:
        """Return the replicas that have a client on this host."""
        clients = [c for c in self._containers.latest if c.namespace and not c.is_anchor]
        samples = {replica.group: replica for replica in self._recorded.replicas}
        called = {group for group, one in samples.items() if any(is_client_of(c, one) for c in clients)}
        return [replica for replica in self._recorded.replicas if replica.group in called]

    def _gather_signs(self, replicas: Sequence[Replica], own: Report | None) -> dict[Replica, Signs]:
        settings, names = self.settings, {replica.host for replica in replicas}
        hosts = [host for host in settings.other_hosts if host.name in names]
        reports = fetch_reports(self._keys.read()[0], hosts, self._port, ANSWER_SECONDS)
        reports[settings.host] = own
        # This host's book may be outdated, so any host can vouch for an address.
        conditions = {key: text for report in reports.values() for key, text in (report or {}).items()}
        reported = {
            replica: conditions.get(replica.key, "" if reports.get(replica.host) is None else STOPPED)
            for replica in replicas
        }
        self._remember_sick(reported)
        pings = self._plan_pings(reported, settings.host)
        knocks = {host.name: [*_list_knocks(host)] for host in hosts if host.name not in reports}
        probes = [*pings.values(), *(probe for listed in knocks.values() for probe in listed)]
        answered = {probe for probe, answer in send_probes(probes, ANSWER_SECONDS).items() if answer.kind}
        self._answering &= {replica.group for replica in replicas}
        self._answering.update(replica.group for replica, ping in pings.items() if ping in answered)
        return {
            replica: Signs(
                reported[replica],
                is_changing=replica.service in conditions,
                answers=pings[replica] in answered if replica in pings else None,
                has_answered=replica.group in self._answering,
                is_host_silent=replica.host in knocks and answered.isdisjoint(knocks[replica.host]),
                was_sick=replica in self._looks_since_sick,
            )
            for replica in replicas
        }

    def _remember_sick(self, reported: Mapping[Replica, str]) -> None:
        self._looks_since_sick = {
            replica: looks + 1
            for replica, looks in self._looks_since_sick.items()
            if reported.get(replica) == "" and looks < UNREPORTED_LOOKS
        }
        self._looks_since_sick.update((replica, 0) for replica in reported if reported[replica] == SICK)

    def _plan_pings(self, reported: Mapping[Replica, str], own_host: str) -> dict[Replica, Probe]:
        """Return a ping for one replica of each group on another host, and for all of a group in doubt. A
        policy may drop pings, so its networks get none."""
        policy = self._policy.read()
        senders = self._choose_senders(policy.networks if policy else ())
        doubtful = {replica.group for replica in self._iter_doubtful(reported)}
        samples = {replica.group: replica for replica in reported if replica.host != own_host}
        return {
            replica: Probe(senders[replica.network], replica.address)
            for replica in reported
            if replica.network in senders
            and (replica.group in doubtful or samples.get(replica.group) == replica)
        }

    def _iter_doubtful(self, reported: Mapping[Replica, str]) -> Iterator[Replica]:
        for replica, condition in reported.items():
            standing = self._standings.get(replica, WELL)
            if condition != SERVING or standing.fault or standing.silences:
                yield replica

    def _choose_senders(self, except_networks: Collection[str]) -> dict[str, str]:
        """Return the namespace from which each network is pinged: an anchor's, or the oldest container's."""
        ranked = sorted(self._containers.latest, key=lambda container: not container.is_anchor)
        return {
            network: container.namespace
            for container in reversed(ranked)
            for network in container.addresses
            if container.namespace and network not in except_networks
        }


def _stamp_files() -> dict[str, tuple[int, int]]:
    with os.scandir(STATE_FOLDER) as files:
        kept = (file for file in files if file.name.endswith((".json", BOOK_SUFFIX)))
        return {file.name: (file.inode(), file.stat().st_ctime_ns) for file in kept}


def _list_knocks(host: Host) -> Iterable[Probe]:
    """Return the probes of which a living host answers some, even if a firewall hides its monitor."""
    syn = Probe(HOST_NAMESPACE, host.address or host.inner_address, host.port)
    return (syn, Probe(HOST_NAMESPACE, host.address)) if host.address else (syn,)
