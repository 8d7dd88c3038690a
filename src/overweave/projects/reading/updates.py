"""Reads how a service is to be updated: its `update_config`, and the option that replaces its `monitor`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from overweave.core.errors import UsageError
from overweave.inventory.compose.normalize import index_settings, is_true
from overweave.inventory.compose.ports import list_port_ranges
from overweave.inventory.compose.text import ComposeError, get_location

from .model import Obstacle, UpdateConfig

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
        obstacles=_list_written_obstacles(name, body),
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


def _list_written_obstacles(name: str, body: Mapping[str, Any]) -> tuple[Obstacle, ...]:
    endpoints = [index_settings(endpoint) for endpoint in (body.get("networks") or {}).values()]
    mode = str(body.get("network_mode") or "")
    has_mac = any(part.get("mac_address") for part in (body, *endpoints))
    obstacles = {
        Obstacle("has a `container_name`", _spell_alias(name, body)): body.get("container_name"),
        Obstacle("has a fixed MAC address", "no `mac_address`"): has_mac,
        Obstacle("is in its host's network"): mode == "host",
        Obstacle("is in another container's network"): mode.startswith(("service:", "container:")),
        Obstacle("has a `pre_start` hook"): body.get("pre_start"),
    }
    return tuple(obstacle for obstacle, holds in obstacles.items() if holds)


def _spell_alias(name: str, body: Mapping[str, Any]) -> str:
    """Return the edit that removes a `container_name`. Clients may call the service by that name."""
    alias, networks = body.get("container_name"), body.get("networks") or {}
    if alias == name or not networks:
        return "no `container_name`"
    if any(networks.values()) or len(networks) > 1:
        return f"`aliases: [{alias}]` under its networks in place of `container_name`"
    return f"`networks: {{{next(iter(networks))}: {{aliases: [{alias}]}}}}` in place of `container_name`"
