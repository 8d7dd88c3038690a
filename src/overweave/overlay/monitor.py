"""Plans the monitors: one systemd unit on each host, with one key for the fleet."""

from __future__ import annotations

import hashlib
import json
import secrets
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from typing import TypeVar

from overweave.agent.records import Settings, encode
from overweave.core.command import Secret
from overweave.core.ip import is_ipv6
from overweave.core.model import OWN_ADDRESS, Fleet, Monitor
from overweave.core.render import render
from overweave.remote.agent import FIND_PYTHON, NO_PYTHON, bundle
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.monitor import (
    CONFIG,
    KEY,
    NAME,
    OPTIONS,
    PROGRAM,
    RUN_FOLDER,
    START,
    UNIT_FILE,
    MonitorFacts,
)
from overweave.remote.steps import Plan, Stage, Step, WriteSecret, make_plan
from overweave.remote.steps.monitor import RunMonitor, StartMonitor, remove_monitor

from .addresses import underlay_addresses
from .check.settings import settings_of

START_SCRIPT = f"""\
{FIND_PYTHON}[ "$python" ] || {{ echo "{NO_PYTHON}"; exit 1; }}
exec "$python" -I -S {PROGRAM} {CONFIG} {KEY} {RUN_FOLDER}
"""
"""Python is looked for at each start: an upgrade of the distribution changes its name."""
CHANGES = {
    PROGRAM: "this version of Overweave has another program",
    OPTIONS: "its options have changed",
    CONFIG: "the fleet's hosts, or what is to be checked, have changed",
}
T = TypeVar("T")


def resolve_monitor(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
    """The fleet with the options and the key of its monitors; a new key only if no host has one.

    Hosts that have a monitor keep it, with its options, unless the inventory or an option says otherwise.
    """
    there = [hosts[name].monitor for name in fleet.names if hosts[name].monitor.there]
    wanted = fleet.monitor or (Monitor() if there else None)
    if wanted is None or not wanted.on:
        return fleet
    key = _most_common(one.key for one in there) or wanted.key or Secret(secrets.token_hex(32))
    options = wanted if wanted.decided else _most_common(one.options for one in there) or wanted
    return replace(fleet, monitor=replace(options, key=key))


def _most_common(values: Iterable[T | None]) -> T | None:
    return next((value for value, _ in Counter(filter(None, values)).most_common(1)), None)


def metrics_addresses(facts: FleetFacts, monitor: Monitor) -> dict[str, str]:
    """Where each host serves its metrics."""
    if monitor.address == OWN_ADDRESS:
        return {name: own.address for name, own in underlay_addresses(facts)[0].items()}
    return dict.fromkeys(facts.fleet.names, monitor.address)


def files(monitor: Monitor, settings: Settings, address: str) -> dict[str, str]:
    """The text of the files on a host, by path."""
    from overweave.agent.monitor import Config

    options = {key: getattr(monitor, key) for key in ("address", "port", "textfile", "peer_port")}
    return {
        START: START_SCRIPT,
        PROGRAM: bundle("monitor"),
        CONFIG: encode(Config(settings, address, monitor.port, monitor.textfile, monitor.peer_port)),
        OPTIONS: json.dumps(options),
        UNIT_FILE: render("monitor.service.j2", name=NAME, start=START, textfile=monitor.textfile),
    }


def update(facts: FleetFacts) -> Plan:
    """The plan that gives the hosts the monitors that the fleet is to have. New ones start first, so that
    the others find them when they learn of them."""
    fleet, monitor = facts.fleet, facts.fleet.monitor
    if monitor is None:
        return Plan()
    if not monitor.on:
        return remove(facts, fleet.names, "no monitor is wanted")
    addresses = metrics_addresses(facts, monitor)
    new: list[Step] = []
    known: list[Step] = []
    for name, settings in settings_of(facts).items():
        installed = facts.hosts[name].monitor
        (known if installed.there else new).extend(_steps(monitor, installed, settings, addresses[name]))
    return make_plan(Stage("new monitors", tuple(new), True), Stage("monitors", tuple(known), True))


def _steps(monitor: Monitor, installed: MonitorFacts, settings: Settings, address: str) -> list[Step]:
    host, wanted = settings.host, files(monitor, settings, address)
    digests = {path: hashlib.sha256(text.encode()).hexdigest() for path, text in wanted.items()}
    differing = [path for path in wanted if digests[path] != installed.digests.get(path)]
    steps: list[Step] = []
    if monitor.key and monitor.key != installed.key:
        why = "the monitors know each other by this key"
        steps.append(WriteSecret(host, why, KEY, monitor.key, installed.has_key_file, new_folder=True))
    if not (steps or differing):
        stopped = "" if installed.runs and installed.enabled else describe(installed)
        return [StartMonitor(host, stopped)] if stopped else []
    why = next((CHANGES[path] for path in CHANGES if path in differing), "it differs from what is wanted")
    run = RunMonitor(
        host,
        why if installed.there else "it keeps probing the containers' network",
        {path: wanted[path] for path in differing},
        f"[{address}]:{monitor.port}" if is_ipv6(address) else f"{address}:{monitor.port}",
        installed.there,
        installed.runs,
        _textfile(monitor),
        _textfile(installed.options),
    )
    return [*steps, run]


def describe(installed: MonitorFacts) -> str:
    """Why a host's monitor does not do its work, now or after a reboot; "" if it does."""
    if not installed.state:
        return "it is not installed"
    if not installed.runs:
        return "it is stopped" if installed.state == "dead" else "it keeps failing"
    return "" if installed.enabled else "it is disabled, so it ends with the next reboot"


def remove(facts: FleetFacts, names: Collection[str], why: str) -> Plan:
    there = {name: facts.hosts[name].monitor for name in names if facts.hosts[name].monitor.there}
    steps = (remove_monitor(name, why, _textfile(installed.options)) for name, installed in there.items())
    return make_plan(Stage("monitors", tuple(steps)))


def _textfile(monitor: Monitor | None) -> str:
    from overweave.agent.monitor import TEXTFILE

    return f"{monitor.textfile}/{TEXTFILE}" if monitor and monitor.textfile else ""
