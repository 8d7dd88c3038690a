"""Decides whether a service's new containers start before its old ones stop."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from overweave.agent.model.data_keys import (
    parse_key,
)
from overweave.core.errors import UsageError
from overweave.inventory.compose.normalize import index_settings, is_true
from overweave.inventory.compose.ports import list_port_ranges
from overweave.inventory.compose.text import ComposeError, get_location
from overweave.projects.reading.model import JOB_CONDITION, Bundle, Service, UpdateConfig
from overweave.projects.survey.facts import States

START_FIRST, STOP_FIRST = "start-first", "stop-first"
UNIT_SECONDS = {"ns": 1e-9, "us": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600}
NUMBER = r"\d{1,12}(?:\.\d+)?"
DURATION = re.compile(f"({NUMBER})({'|'.join(UNIT_SECONDS)})")
VALUES = {
    "order": f"|{START_FIRST}|{STOP_FIRST}",
    "parallelism": r"|\d{1,6}",
    "delay": f"|0|(?:{DURATION.pattern})+",
    "monitor": f"|0|(?:{DURATION.pattern})+",
    "failure_action": "|rollback|pause|continue",
}
ORDER_LINE = f"`deploy: {{update_config: {{order: {START_FIRST}}}}}`"
REMEDIES = {
    "it publishes a range of ports": f"{ORDER_LINE}, if its clients can follow it to other ports",
    "it has no health check": f"a `healthcheck:`, or {ORDER_LINE}",
}
"""There is none for a service with data: nothing tells for sure that it is no database."""


class Strategy(NamedTuple):
    """``why`` is the reason for which a service stops first, and ``remedy`` what would change that."""

    order: str
    why: str = ""
    remedy: str = ""

    @property
    def starts_first(self) -> bool:
        return self.order == START_FIRST


def read_update_config(name: str, body: Mapping[str, Any]) -> UpdateConfig:
    """Return what a service's definition says about its updates. Raises `ComposeError`."""
    written = index_settings(index_settings(body.get("deploy")).get("update_config"))
    words = {key: str(written.get(key) or "") for key in VALUES}
    for key in (key for key, pattern in VALUES.items() if not re.fullmatch(pattern, words[key])):
        raise ComposeError(
            f"{get_location(written[key], '')}: service {name} has no valid `{key}` in its `update_config`",
            hint="as in {order: start-first, parallelism: 2, delay: 10s, monitor: 1m, failure_action: pause}",
        )
    check = index_settings(body.get("healthcheck"))
    test = check.get("test")
    is_disabled = is_true(check.get("disable")) or (isinstance(test, list) and test[-1:] == ["NONE"])
    return UpdateConfig(
        order=words["order"],
        parallelism=int(words["parallelism"] or 1),
        delay=_parse_duration(words["delay"]),
        monitor=_parse_duration(words["monitor"]),
        failure_action=words["failure_action"],
        has_health_check=False if is_disabled else True if test else None,
        has_stop_hooks=bool(body.get("pre_stop")),
        has_devices=bool(body.get("devices") or body.get("gpus")),
        obstacle=_find_written_obstacle(body),
        port_ranges=tuple(list_port_ranges(body)),
    )


def _parse_duration(text: str) -> float:
    return sum(float(number) * UNIT_SECONDS[unit] for number, unit in DURATION.findall(text))


def parse_watch_option(text: str) -> float | None:
    """Return the seconds of --watch-for; None without the option. Raises `UsageError`."""
    if re.fullmatch(NUMBER, text):
        return float(text)
    if not re.fullmatch(VALUES["monitor"], text):
        raise UsageError(f"--watch-for: {text!r} is no time", hint="write seconds, or a time such as 1m30s")
    return _parse_duration(text) if text else None


def _find_written_obstacle(body: Mapping[str, Any]) -> str:
    endpoints = [index_settings(endpoint) for endpoint in (body.get("networks") or {}).values()]
    mode = str(body.get("network_mode") or "")
    obstacles = {
        "it has a `container_name`": body.get("container_name"),
        "it has a fixed MAC address": any(part.get("mac_address") for part in (body, *endpoints)),
        "it is in its host's network": mode == "host",
        "it is in another container's network": mode.startswith(("service:", "container:")),
        "it has a `pre_start` hook": body.get("pre_start"),
    }
    return next((obstacle for obstacle, holds in obstacles.items() if holds), "")


def find_obstacle(bundle: Bundle, states: States, name: str) -> str:
    """Return why a service can't have a further container beside an old one; "" if it can."""
    service = bundle.services[name]
    has_anonymous = any(
        parse_key(key).service == name and data.users
        for state in states.values()
        for key, data in state.data.items()
    )
    obstacles = {
        "it is a job": name in bundle.find_awaited(JOB_CONDITION),
        "it publishes a fixed port": service.ports,
        "it has a fixed address": service.has_fixed_address,
        "another service has its namespace or its volumes": name in bundle.owners,
        "it has an anonymous volume": has_anonymous,
    }
    return next((obstacle for obstacle, holds in obstacles.items() if holds), service.update.obstacle)


def _has_spare_ports(service: Service) -> bool:
    """Return whether each range of ports has room for the containers that would start first."""
    further = min(service.update.parallelism or service.replicas, service.replicas)
    return all(ports.size >= service.replicas + further for ports in service.update.port_ranges)


def describe_shifting_ports(bundle: Bundle, updated: Iterable[str]) -> Iterator[str]:
    """Yield the notes on the services whose new containers may get other ports. Docker hands a range out in
    turn, so even one that stops first keeps its port only if no other is free."""
    for name in sorted(updated):
        service = bundle.services[name]
        for ports in service.update.port_ranges:
            if ports.size > service.replicas:
                yield (
                    f"{name} may get other ports of {ports.first}-{ports.last}; it keeps them if the range "
                    "has one port for each replica"
                )


def choose_strategy(bundle: Bundle, states: States, name: str) -> Strategy:
    """Return how a running service is updated."""
    update = bundle.services[name].update
    if obstacle := find_obstacle(bundle, states, name):
        return Strategy(STOP_FIRST, obstacle)
    if update.order != STOP_FIRST and not _has_spare_ports(bundle.services[name]):
        return Strategy(STOP_FIRST, "its range of ports has none to spare")
    if update.order:
        return Strategy(update.order, "" if update.order == START_FIRST else "its `update_config` says so")
    running = [c for state in states.values() for c in state.list_containers(name) if c.is_running]
    is_checked = update.has_health_check
    if is_checked is None:
        is_checked = any("health" in container.status for container in running)
    doubts = {
        "it has data": any(name in storage.writers for storage in bundle.storage.values())
        or any(container.has_volume for container in running),
        "it publishes a range of ports": bool(update.port_ranges),
        "it has a device": update.has_devices,
        "it has no health check": not is_checked,
        "it listens on no port": not any(name in state.listening for state in states.values()),
    }
    if not (reasons := [doubt for doubt, holds in doubts.items() if holds]):
        return Strategy(START_FIRST)
    return Strategy(STOP_FIRST, reasons[0], REMEDIES[reasons[0]] if {*reasons} <= REMEDIES.keys() else "")
