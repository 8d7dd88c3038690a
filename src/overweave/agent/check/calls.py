"""Finds the connections that a host's containers have tried in vain within their networks.

No probe between running containers shows a client that remembers a former address. Its conntrack table does.
"""

from __future__ import annotations

import contextlib
import time
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING

from overweave.agent.linux.conntrack import list_unanswered_syns
from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.model.addresses import Lease
from overweave.agent.model.former_subnets import FORMER_SUBNETS_FILE, parse_former_subnets
from overweave.agent.model.records import Call, Endpoint
from overweave.agent.model.routed_config import RoutedConfig, parse_routed_config
from overweave.agent.probe.sender import Probe, send_probes
from overweave.agent.project.addresses.books import read_books
from overweave.agent.runtime.engine import EngineClient, EngineError

from .expectations import CONFIG_FILE
from .host_survey import list_used_addresses

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from .survey import Survey, SurveyedContainer

MAX_CALLS = 20
"""So many of a container's destinations are looked at, the latest first."""
ENGINE_SECONDS = 2


class CallReader:
    """Reads the unanswered calls of a host's containers, and tries them again.

    For each container, the kernel walks the connections of all, which takes milliseconds. So only those that
    have connected since their last turn are read.
    """

    def __init__(self) -> None:
        self._engine = EngineClient(ENGINE_SECONDS)
        self._turns: dict[str, tuple[float, tuple[int, int]]] = {}

    def read(
        self, survey: Survey, host_count: int, watched: Collection[Call] = (), limit: int | None = None
    ) -> list[Call]:
        """Return the calls of the clients of ``watched``, and of up to ``limit`` further containers.

        Return none if a routed network has more than ``host_count`` hosts, as the others are unknown.
        """
        config = _read_routed_config()
        if config and len(config.members) > host_count:
            return []
        subnets = dict(survey.subnets)
        # The engine knows only this host's slice of the main network's IPv6 range.
        if config and config.subnet6 and config.subnet in subnets:
            subnets[config.subnet] += (config.subnet6,)
        networks = {endpoint.network: endpoint.network_id for endpoint in survey.listing.endpoints}
        for name, former in _read_former_subnets().items():
            if key := networks.get(name):
                subnets[key] = (*subnets.get(key, ()), *former)
        ids = {call.client_id for call in watched}
        chosen = [c for c in survey.containers if any(e.id in ids for e in c.endpoints)]
        chosen += self._take_turns([c for c in survey.containers if c not in chosen], limit)
        calls = [call for container in chosen for call in _list_calls(container, subnets)]
        return _add_recorded_services(calls) if calls else []

    def _take_turns(self, containers: list[SurveyedContainer], limit: int | None) -> list[SurveyedContainer]:
        """Choose the containers to read: first those whose TCP has had trouble, then the longest waiting."""
        known, self._turns, due = self._turns, {}, []
        for container in containers:
            path = container.endpoints[0].namespace
            when, before = self._turns[path] = known.get(path, (0.0, (0, 0)))
            if (counters := _read_tcp_counters(path)) != before:
                due.append(((counters[1] == before[1], when), container, counters))
        chosen = sorted(due, key=lambda entry: entry[0])[:limit]
        self._turns.update({c.endpoints[0].namespace: (time.monotonic(), now) for _, c, now in chosen})
        return [container for _, container, _ in chosen]

    def drop_answered(self, calls: Sequence[Call], survey: Survey) -> list[Call]:
        """Return the calls that would still be in vain, and whose address an overlay has not given away.

        The probe takes the client's own way, so it also meets a translation that has come since.
        """
        clients = {endpoint.id: endpoint for endpoint in survey.listing.endpoints}
        # The id of a routed network is its range.
        overlays = {call.network_id for call in calls if "/" not in call.network_id}
        taken = {address for network in overlays for address in self._list_overlay_addresses(network)}
        probes = {
            call: Probe(clients[call.client_id].namespace, call.address, call.port)
            for call in calls
            if call.client_id in clients and call.reached_address not in taken
        }
        answers = send_probes(probes.values())
        return [call for call, probe in probes.items() if not answers[probe].kind]

    def _list_overlay_addresses(self, network_id: str) -> list[str]:
        """Return an overlay's addresses in use, with virtual ones and those on nodes outside the fleet."""
        with contextlib.suppress(EngineError):
            return list_used_addresses(self._engine.get(f"/networks/{network_id}?verbose=true") or {})
        return []


def _read_routed_config() -> RoutedConfig | None:
    with contextlib.suppress(OSError, ValueError), open(CONFIG_FILE, "rb") as file:
        return parse_routed_config(file.read())
    return None


def _read_former_subnets() -> dict[str, list[str]]:
    with contextlib.suppress(OSError), open(FORMER_SUBNETS_FILE, encoding="utf-8") as file:
        return parse_former_subnets(file.read())
    return {}


def _read_tcp_counters(namespace: str) -> tuple[int, int]:
    """Return how often a namespace has connected, and how often it has failed to or has sent a segment again.
    Our probes count as neither."""
    with contextlib.suppress(OSError), enter_namespace(namespace), open("/proc/thread-self/net/snmp") as file:
        counters = dict(zip(*(line.split() for line in file if line.startswith("Tcp:"))))
        return int(counters["ActiveOpens"]), int(counters["AttemptFails"]) + int(counters["RetransSegs"])
    return 0, 0


def _list_calls(container: SurveyedContainer, subnets: dict[str, tuple[str, ...]]) -> Iterator[Call]:
    """Yield a container's unanswered calls into its networks, as they are or were, one for each target."""
    ages: dict[tuple[str, int, str], list[int]] = {}
    with contextlib.suppress(OSError), enter_namespace(container.endpoints[0].namespace):
        for age, entry in sorted(list_unanswered_syns()):
            destination = entry.original.target, entry.original.target_port, entry.reply.source
            ages.setdefault(destination, []).append(age)
    ranges = [
        (ip_network(subnet, False), endpoint)
        for endpoint in container.endpoints
        for subnet in (subnets.get(endpoint.network_id, ()) if ages else ())
    ]
    count = 0
    for (address, port, reached), tries in ages.items():
        server = ip_address(reached)
        if client := next((endpoint for subnet, endpoint in ranges if server in subnet), None):
            yield _describe_call(client, address, port, reached, tries)
            if (count := count + 1) == MAX_CALLS:
                return


def _describe_call(client: Endpoint, address: str, port: int, reached: str, ages: list[int]) -> Call:
    """Return the call whose tries have these ``ages``, in ascending order."""
    return Call(
        *(client.id, client.host, client.container, client.service, client.network, client.network_id),
        *(address, port, reached),
        silence=min(ages[0], 0xFFFF),
        duration=min(ages[-1] - ages[0], 0xFFFF),
        pause=min(max((older - newer for newer, older in zip(ages, ages[1:])), default=0), 0xFFFF),
    )


def _add_recorded_services(calls: list[Call]) -> list[Call]:
    """Return the calls with the service to which a project has given their address, if one has."""
    with contextlib.suppress(OSError):
        for book in read_books().values():
            calls = [_add_recorded_service(call, book.get(call.network, {})) for call in calls]
    return calls


def _add_recorded_service(call: Call, leases: dict[str, Lease]) -> Call:
    for address, lease in leases.items():
        if call.address in (address, lease["address6"]):
            service = lease["service"]
            used = (key for key, one in leases.items() if one["service"] == service and not one["is_idle"])
            return call._replace(
                service=service,
                replica_addresses=() if lease["is_idle"] else tuple(used),
                is_left_by_member=lease["is_idle"] and "member" in lease,
            )
    return call
