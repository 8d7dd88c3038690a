"""Plans the monitors: one systemd unit on each host, with one key for the fleet."""

from __future__ import annotations

import hashlib
import json
import secrets
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from typing import TypeVar

from overweave.agent.records import Host, Settings, encode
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
    OPTION_KEYS,
    OPTIONS,
    PROGRAM,
    RUN_FOLDER,
    START,
    UNIT_FILE,
    MonitorFacts,
)
from overweave.remote.facts.tunnel import INTERFACE
from overweave.remote.steps import Plan, Stage, Step, WriteSecret, make_plan
from overweave.remote.steps.monitor import RunMonitor, StartMonitor, remove_monitor

from .addresses import Advertise, underlay_addresses
from .interface.lookup import backend_of
from .tunnel.interface import inner_addresses

START_SCRIPT = f"""\
{FIND_PYTHON}[ "$python" ] || {{ echo "{NO_PYTHON}"; exit 1; }}
exec "$python" -I -S {PROGRAM} {CONFIG} {KEY} {RUN_FOLDER}
"""
"""Python is looked for at each start: an upgrade of the distribution changes its name."""
CHANGES = {
    PROGRAM: "its program is not that of this version",
    OPTIONS: "its options have changed",
    CONFIG: "the hosts or the checks have changed",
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


def wanted_monitor(facts: FleetFacts) -> Monitor | None:
    monitor = facts.fleet.monitor
    return monitor if monitor and monitor.on else None


def metrics_addresses(facts: FleetFacts, monitor: Monitor) -> dict[str, str]:
    """Where each host serves its metrics."""
    if monitor.address == OWN_ADDRESS:
        return {name: own.address for name, own in underlay_addresses(facts)[0].items()}
    return dict.fromkeys(facts.fleet.names, monitor.address)


def peer_addresses(facts: FleetFacts) -> dict[str, Advertise]:
    """Where each monitor answers the others: inside the tunnel, if there is one."""
    own, inside = underlay_addresses(facts)[0], inner_addresses(facts) if facts.fleet.tunnel else {}
    return {
        name: replace(at, interface=INTERFACE, address=inside[name]) if name in inside else at
        for name, at in own.items()
    }


def why_stopped(installed: MonitorFacts) -> str:
    """Why a host's monitor does not run, after "the monitor"; "" if it does."""
    words = {
        "running": "",
        "": "is not installed",
        "dead": "is stopped",
        "start": "has not finished starting",
    }
    return words.get(installed.state, "keeps failing")


def start(host: str, installed: MonitorFacts) -> list[Step]:
    why = why_stopped(installed) or ("" if installed.enabled else "is disabled")
    return [StartMonitor(host, f"it {why}")] if why else []


def update(facts: FleetFacts) -> Plan:
    """The plan that gives the hosts the monitors that the fleet is to have. New ones start first, so that
    the others find them when they learn of them."""
    fleet, monitor = facts.fleet, facts.fleet.monitor
    if monitor is None:
        return Plan()
    if not monitor.on:
        return remove(facts, fleet.names, "no monitor is wanted")
    assert monitor.key
    addresses = metrics_addresses(facts, monitor)
    known = None if fleet.check.decided else next(iter(_installed_settings(facts).values()), None)
    new: list[Step] = []
    others: list[Step] = []
    for name, settings in _settings(facts).items():
        installed = facts.hosts[name].monitor
        steps = others if installed.there else new
        if installed.key != monitor.key:
            why = "the monitors know each other by this key"
            steps.append(WriteSecret(name, why, KEY, monitor.key, installed.has_key_file, new_folder=True))
        wanted = settings._replace(targets=known.targets, accepts=known.accepts) if known else settings
        run = _run(name, monitor, installed, wanted, addresses[name])
        steps += [run] if run.files or installed.key != monitor.key else start(name, installed)
    return make_plan(Stage("new monitors", tuple(new)), Stage("monitors", tuple(others)))


def readdress(facts: FleetFacts, *, leaves_tunnel: bool = False) -> Plan:
    """The plan that tells the monitors of the hosts' addresses, and changes nothing else of them."""
    known = _installed_settings(facts)
    now = _settings(facts, leaves_tunnel=leaves_tunnel) if known else {}
    wanted = {name: known[name]._replace(host=name, hosts=now[name].hosts) for name in known if name in now}
    return _with_settings(facts, wanted)


def forget(facts: FleetFacts, name: str, address: str) -> Plan:
    """The plan that lets the monitors forget a host, by its name or its address, and then removes its own."""
    staying = {*facts.fleet.names} - {name}

    def is_gone(host: Host) -> bool:
        at = bool(address) and address in (host.address, host.inner_address)
        return host.name not in staying and (host.name == name or at)

    def without(known: Settings) -> Settings:
        return known._replace(hosts=tuple(h for h in known.hosts if h.name == known.host or not is_gone(h)))

    plan = _with_settings(facts, {n: without(s) for n, s in _installed_settings(facts).items() if n != name})
    return Plan(plan.stages + remove(facts, {name} & {*facts.fleet.names}, "the host leaves").stages)


def remove(facts: FleetFacts, names: Collection[str], why: str) -> Plan:
    there = {name: facts.hosts[name].monitor for name in names if facts.hosts[name].monitor.there}
    steps = (remove_monitor(name, why, _textfile(installed.options)) for name, installed in there.items())
    return make_plan(Stage("monitors", tuple(steps)))


def list_unnamed_monitors(facts: FleetFacts) -> list[str]:
    """List the hosts that the monitors know, and that this run was not asked about."""
    known = {host.name for settings in _settings(facts).values() for host in settings.hosts}
    return sorted(known - {*facts.fleet.names})


def _installed_settings(facts: FleetFacts) -> dict[str, Settings]:
    return {name: own for name in facts.fleet.names if (own := facts.hosts[name].monitor.settings)}


def _settings(facts: FleetFacts, *, leaves_tunnel: bool = False) -> dict[str, Settings]:
    """What each monitor is to know. The order of the hosts on a command line changes nothing."""
    # Imported late: a fleet without monitors would wait for the agent's modules.
    from .check.settings import settings_of

    wanted = settings_of(facts, leaves_tunnel=leaves_tunnel)
    named = {host.inner_address for settings in wanted.values() for host in settings.hosts}
    known = {host.name: host for settings in _installed_settings(facts).values() for host in settings.hosts}
    unnamed = [h for h in known.values() if h.name not in facts.fleet.names and h.inner_address not in named]
    # A run on some hosts of the overlay must not hide the others from them.
    if unnamed and not backend_of(facts.fleet).checks.unnamed_engines(facts):
        unnamed = []
    return {name: own._replace(hosts=tuple(sorted((*own.hosts, *unnamed)))) for name, own in wanted.items()}


def _with_settings(facts: FleetFacts, wanted: Mapping[str, Settings]) -> Plan:
    """Each monitor keeps its options, and one that does not run is not started."""
    steps = []
    for name, settings in wanted.items():
        installed = facts.hosts[name].monitor
        if (options := installed.options) and settings != installed.settings:
            own = settings.own.address or settings.own.inner_address
            address = own if options.address == OWN_ADDRESS else options.address
            run = _run(name, options, installed, settings, address)
            steps.append(replace(run, why=CHANGES[CONFIG], starts=run.starts and installed.runs))
    return make_plan(Stage("monitors", tuple(steps)))


def _run(
    host: str, monitor: Monitor, installed: MonitorFacts, settings: Settings, address: str
) -> RunMonitor:
    """The step that writes the files which differ."""
    from overweave.agent.monitor import Config

    wanted = {
        START: START_SCRIPT,
        PROGRAM: bundle("monitor"),
        CONFIG: encode(Config(settings, address, monitor.port, monitor.textfile, monitor.peer_port)),
        OPTIONS: json.dumps({key: getattr(monitor, key) for key in OPTION_KEYS}),
        UNIT_FILE: render("monitor.service.j2", name=NAME, start=START, textfile=monitor.textfile),
    }
    files = {
        path: text
        for path, text in wanted.items()
        if hashlib.sha256(text.encode()).hexdigest() != installed.digests.get(path)
    }
    why = next((CHANGES[path] for path in CHANGES if path in files), "it differs from what is wanted")
    # A monitor reads its settings before each round, but opens its ports only once.
    in_place = (
        files.keys() == {CONFIG}
        and installed.runs
        and installed.enabled
        and monitor.key in (None, installed.key)
        and installed.settings is not None
        and installed.settings.own == settings.own
    )
    return RunMonitor(
        host,
        why if installed.there else "it keeps probing the containers' network",
        files,
        f"[{address}]:{monitor.port}" if is_ipv6(address) else f"{address}:{monitor.port}",
        installed.there,
        installed.runs,
        _textfile(monitor),
        _textfile(installed.options),
        starts=not in_place,
    )


def _textfile(monitor: Monitor | None) -> str:
    from overweave.agent.monitor import TEXTFILE

    return f"{monitor.textfile}/{TEXTFILE}" if monitor and monitor.textfile else ""
