"""Plans the monitors: one systemd unit on each host, with one key for the fleet."""

from __future__ import annotations

import hashlib
import json
import secrets
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from typing import TypeVar

from overweave.agent.model.monitor_config import TEXTFILE, MonitorConfig
from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.model.record_json import encode_json_word
from overweave.agent.model.records import Host
from overweave.core.command import Secret
from overweave.core.errors import Refused
from overweave.core.findings import Finding, Severity
from overweave.core.ip import is_ipv6
from overweave.core.model import OWN_ADDRESS, Fleet, Monitor
from overweave.core.render import render_template
from overweave.fleet.interface.advertise import Advertise
from overweave.fleet.interface.lookup import describe_control_plane
from overweave.network.engines.python import will_install_python
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.network.underlay.tunnel_interface import get_tunnel_ips
from overweave.remote.agent import FIND_PYTHON, NO_PYTHON, bundle_program
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.monitor import (
    CONFIG,
    FLAG_KEYS,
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
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.steps import Plan, Stage, Step, WriteSecret, make_plan
from overweave.remote.steps.fleet_socket import build_socket_removal
from overweave.remote.steps.monitor import RunMonitor, StartMonitor, build_monitor_removal

from .fleet_socket import plan_fleet_socket

START_SCRIPT = f"""\
{FIND_PYTHON}[ "$python" ] || {{ echo "{NO_PYTHON}"; exit 1; }}
exec "$python" -I -S {PROGRAM} {CONFIG} {KEY} {RUN_FOLDER}
"""
"""The shell script that starts a monitor.

Python is looked for at each start: an upgrade of the distribution changes its name.
"""
CHANGE_REASONS = {
    PROGRAM: "its program is not that of this version",
    OPTIONS: "its options have changed",
    CONFIG: "the hosts or the checks have changed",
}
OPTIONAL_IMPACT = (
    "clients may keep calling a replica that has failed (`monitor: false` in the inventory does without "
    "monitors)"
)
T = TypeVar("T")


def resolve_monitor(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
    """Return the fleet with the monitoring service's options and shared authentication key filled in. A new
    key is generated only if no host has one.

    Hosts that have a monitor keep it, with its options, unless the inventory or an option says otherwise.
    Monitors are optional until the inventory, an option or the fleet socket asks for them.
    """
    installed_monitors = [hosts[name].monitor for name in fleet.names if hosts[name].monitor.there]
    wanted = fleet.monitor or (Monitor(is_optional=True) if installed_monitors else None)
    if wanted is None or not wanted.on:
        return fleet
    key = (
        _pick_most_common(installed.key for installed in installed_monitors)
        or wanted.key
        or Secret(secrets.token_hex(32))
    )
    installed_options = _pick_most_common(installed.options for installed in installed_monitors)
    options = wanted if wanted.decided else installed_options or wanted
    socket = wanted.fleet_socket
    if socket is None and any(installed.has_socket for installed in installed_monitors):
        socket = True
    was_asked_for = bool(installed_monitors) and not (installed_options and installed_options.is_optional)
    is_optional = wanted.is_optional and not (socket or was_asked_for)
    return replace(fleet, monitor=replace(options, key=key, fleet_socket=socket, is_optional=is_optional))


def _pick_most_common(values: Iterable[T | None]) -> T | None:
    return next((value for value, _ in Counter(filter(None, values)).most_common(1)), None)


def get_wanted_monitor(facts: FleetFacts) -> Monitor | None:
    """Return the fleet's monitor options, or None if monitoring is off."""
    monitor = facts.fleet.monitor
    return monitor if monitor and monitor.on else None


def has_optional_monitors(facts: FleetFacts) -> bool:
    monitor = get_wanted_monitor(facts)
    return bool(monitor and monitor.is_optional)


def soften_if_optional(facts: FleetFacts, finding: Finding) -> Finding:
    """Return a finding about the monitors, as a warning at most if nobody has asked for them."""
    if finding.severity is Severity.NOTE or not has_optional_monitors(facts):
        return finding
    return replace(finding, severity=Severity.WARNING, matters=OPTIONAL_IMPACT)


def resolve_metrics_addresses(facts: FleetFacts, monitor: Monitor) -> dict[str, str]:
    """Return the address on which each host serves its metrics."""
    if monitor.address == OWN_ADDRESS:
        return {name: advertised.address for name, advertised in choose_underlay_addresses(facts)[0].items()}
    return dict.fromkeys(facts.fleet.names, monitor.address)


def resolve_peer_addresses(facts: FleetFacts) -> dict[str, Advertise]:
    """Return the address on which each monitor answers the others: inside the tunnel, if there is one."""
    underlay, tunnel_addresses = (
        choose_underlay_addresses(facts)[0],
        get_tunnel_ips(facts) if facts.fleet.tunnel else {},
    )
    return {
        name: replace(advertised, interface=INTERFACE, address=tunnel_addresses[name])
        if name in tunnel_addresses
        else advertised
        for name, advertised in underlay.items()
    }


def describe_stopped_monitor(installed: MonitorFacts) -> str:
    """Say why a host's monitor does not run, in words that follow "the monitor"; empty if it runs."""
    text_by_state = {
        "running": "",
        "": "is not installed",
        "dead": "is stopped",
        "start": "has not finished starting",
    }
    return text_by_state.get(installed.state, "keeps failing")


def plan_monitor_start(host: str, installed: MonitorFacts) -> list[Step]:
    """Return the step that starts a host's monitor, unless it already runs and is enabled."""
    why = describe_stopped_monitor(installed) or ("" if installed.enabled else "is disabled")
    return [StartMonitor(host, f"it {why}")] if why else []


def _plan_start_by_deployment(host: str, installed: MonitorFacts, monitor: Monitor) -> list[Step]:
    """Return the step that starts a monitor. An optional one that is disabled or keeps failing is left to
    `repair`, because each run would try it again."""
    if not monitor.is_optional:
        return plan_monitor_start(host, installed)
    is_stopped = installed.enabled and installed.state == "dead"
    return [StartMonitor(host, "it is stopped", is_optional=True)] if is_stopped else []


def plan_monitor_update(facts: FleetFacts) -> Plan:
    """Plan to install, update or remove each host's monitoring service to match the fleet's configuration.

    New monitors are started first, so that they already answer when existing monitors get the new host
    list.
    """
    fleet, monitor = facts.fleet, facts.fleet.monitor
    if monitor is None:
        return Plan()
    if not (monitor.on and monitor.fleet_socket):
        _require_unused_socket(facts)
    if not monitor.on:
        return plan_monitor_removal(facts, fleet.names, "no monitor is wanted")
    assert monitor.key
    addresses = resolve_metrics_addresses(facts, monitor)
    installed_settings = (
        None if fleet.check.decided else next(iter(_get_installed_settings(facts).values()), None)
    )
    new_monitor_steps: list[Step] = []
    existing_monitor_steps: list[Step] = []
    for name, settings in _build_wanted_settings(facts).items():
        host = facts.hosts[name]
        if monitor.is_optional and host.python.missing and not will_install_python(host):
            continue
        installed = host.monitor
        steps = existing_monitor_steps if installed.there else new_monitor_steps
        if installed.key != monitor.key:
            why = "the monitors know each other by this key"
            steps.append(WriteSecret(name, why, KEY, monitor.key, installed.has_key_file, new_folder=True))
        wanted = (
            settings._replace(targets=installed_settings.targets, accepts=installed_settings.accepts)
            if installed_settings
            else settings
        )
        steps += plan_fleet_socket(name, installed, is_wanted=bool(monitor.fleet_socket))
        run_step = _make_run_monitor_step(name, monitor, installed, wanted, addresses[name])
        steps += (
            [run_step]
            if run_step.files or installed.key != monitor.key
            else _plan_start_by_deployment(name, installed, monitor)
        )
    return make_plan(
        Stage("new monitors", tuple(new_monitor_steps)), Stage("monitors", tuple(existing_monitor_steps))
    )


def _require_unused_socket(facts: FleetFacts) -> None:
    """Raise `Refused` if a service would lose the fleet socket."""
    for name, placement in facts.placements.items():
        users = [] if placement["is_down"] else placement["fleet_socket"]
        if users and any(host.monitor.has_socket for host in facts.hosts.values()):
            raise Refused(
                f"{', '.join(users)} of project {name} would lose the fleet socket, which the monitors feed",
                hint="keep the monitors; or first run `overweave up --fleet-socket none` for that project",
            )


def plan_monitor_readdress(facts: FleetFacts, *, leaves_tunnel: bool = False) -> Plan:
    """Plan to update only the hosts' addresses in the monitors' settings. With ``leaves_tunnel``, use the
    addresses that apply once the WireGuard tunnel is removed."""
    installed = _get_installed_settings(facts)
    current = _build_wanted_settings(facts, leaves_tunnel=leaves_tunnel) if installed else {}
    wanted = {
        name: installed[name]._replace(host=name, hosts=current[name].hosts)
        for name in installed
        if name in current
    }
    return _plan_settings_update(facts, wanted)


def plan_monitor_host_removal(facts: FleetFacts, name: str, address: str) -> Plan:
    """Plan to drop a host, by name or address, from the other monitors' settings, and then to remove its own
    monitor."""
    staying = {*facts.fleet.names} - {name}

    def is_gone(host: Host) -> bool:
        """Return whether an entry of a monitor's host list is the removed host, by name or by address."""
        has_address = bool(address) and address in (host.address, host.inner_address)
        return host.name not in staying and (host.name == name or has_address)

    def drop_removed_host(settings: ProbeSettings) -> ProbeSettings:
        return settings._replace(
            hosts=tuple(h for h in settings.hosts if h.name == settings.host or not is_gone(h))
        )

    plan = _plan_settings_update(
        facts, {n: drop_removed_host(s) for n, s in _get_installed_settings(facts).items() if n != name}
    )
    return Plan(
        plan.stages + plan_monitor_removal(facts, {name} & {*facts.fleet.names}, "the host leaves").stages
    )


def plan_monitor_removal(facts: FleetFacts, names: Collection[str], why: str) -> Plan:
    installed_monitors = {
        name: facts.hosts[name].monitor for name in names if facts.hosts[name].monitor.there
    }
    steps = (
        build_monitor_removal(name, why, _get_textfile_path(installed.options))
        for name, installed in installed_monitors.items()
    )
    sockets = (
        build_socket_removal(name, why) for name, found in installed_monitors.items() if found.has_socket
    )
    return make_plan(Stage("monitors", (*sockets, *steps)))


def list_unnamed_monitors(facts: FleetFacts) -> list[str]:
    """List the hosts that are in the monitors' settings, but not in this run's host list."""
    known = {host.name for settings in _build_wanted_settings(facts).values() for host in settings.hosts}
    return sorted(known - {*facts.fleet.names})


def _get_installed_settings(facts: FleetFacts) -> dict[str, ProbeSettings]:
    """Return the probe settings that each host's monitor has now, for the hosts that have any."""
    return {name: settings for name in facts.fleet.names if (settings := facts.hosts[name].monitor.settings)}


def _build_wanted_settings(facts: FleetFacts, *, leaves_tunnel: bool = False) -> dict[str, ProbeSettings]:
    """Build the settings that each monitor should have. The order of the hosts on the command line does not
    affect them."""
    # Imported late: a fleet without monitors would wait for the agent's modules.
    from .agent_settings import build_agent_settings

    wanted = build_agent_settings(facts, leaves_tunnel=leaves_tunnel)
    named_addresses = {host.inner_address for settings in wanted.values() for host in settings.hosts}
    known_hosts = {
        host.name: host for settings in _get_installed_settings(facts).values() for host in settings.hosts
    }
    unnamed = [
        h
        for h in known_hosts.values()
        if h.name not in facts.fleet.names and h.inner_address not in named_addresses
    ]
    # A run on some hosts of the overlay must not hide the others from them.
    if unnamed and not describe_control_plane(facts).unnamed_engines:
        unnamed = []
    return {
        name: host_settings._replace(hosts=tuple(sorted((*host_settings.hosts, *unnamed))))
        for name, host_settings in wanted.items()
    }


def plan_monitor_program_update(facts: FleetFacts) -> Plan:
    """Plan to give the installed monitors this build's program, and nothing else."""
    steps = (_make_update_step(facts, name, found) for name, found in _get_installed_settings(facts).items())
    return make_plan(Stage("monitors", tuple(step for step in steps if step and PROGRAM in step.files)))


def _plan_settings_update(facts: FleetFacts, wanted: Mapping[str, ProbeSettings]) -> Plan:
    """Plan to write new settings to the installed monitors. Each keeps its options, and a stopped one is not
    started."""
    changed = {name: found for name, found in wanted.items() if found != facts.hosts[name].monitor.settings}
    steps = (_make_update_step(facts, name, settings) for name, settings in changed.items())
    return make_plan(Stage("monitors", tuple(replace(s, why=CHANGE_REASONS[CONFIG]) for s in steps if s)))


def _make_update_step(facts: FleetFacts, host: str, settings: ProbeSettings) -> RunMonitor | None:
    """Return the step that writes an installed monitor's files anew; None if its options are unknown."""
    installed = facts.hosts[host].monitor
    if not (options := installed.options):
        return None
    host_address = settings.local_host.address or settings.local_host.inner_address
    address = host_address if options.address == OWN_ADDRESS else options.address
    step = _make_run_monitor_step(host, options, installed, settings, address)
    return replace(step, starts=step.starts and installed.runs)


def _make_run_monitor_step(
    host: str, monitor: Monitor, installed: MonitorFacts, settings: ProbeSettings, address: str
) -> RunMonitor:
    """Return the step that writes the monitor's changed files on a host, and starts or restarts the
    service if needed. ``address`` is where the monitor serves its metrics."""
    wanted = {
        START: START_SCRIPT,
        PROGRAM: bundle_program("monitor"),
        CONFIG: encode_json_word(
            MonitorConfig(
                settings, address, monitor.port, monitor.textfile, monitor.peer_port, monitor.detours
            )
        ),
        OPTIONS: json.dumps({key: getattr(monitor, key) for key in (*OPTION_KEYS, *FLAG_KEYS)}),
        UNIT_FILE: render_template(
            "network/units/monitor.service.j2", name=NAME, start=START, textfile=monitor.textfile
        ),
    }
    files = {
        path: text
        for path, text in wanted.items()
        if hashlib.sha256(text.encode()).hexdigest() != installed.digests.get(path)
    }
    why = next(
        (CHANGE_REASONS[path] for path in CHANGE_REASONS if path in files), "it differs from what is wanted"
    )
    # A monitor reads its settings before each round, but opens its ports only once.
    in_place = (
        files.keys() == {CONFIG}
        and installed.runs
        and installed.enabled
        and monitor.key in (None, installed.key)
        and installed.settings is not None
        and installed.settings.local_host == settings.local_host
    )
    purpose = (
        "it leads clients away from a replica that fails"
        if monitor.is_optional
        else "it keeps probing the containers' network"
    )
    return RunMonitor(
        host,
        why if installed.there else purpose,
        files,
        f"[{address}]:{monitor.port}" if is_ipv6(address) else f"{address}:{monitor.port}",
        installed.there,
        installed.runs,
        _get_textfile_path(monitor),
        _get_textfile_path(installed.options),
        starts=not in_place,
        is_optional=monitor.is_optional,
    )


def _get_textfile_path(monitor: Monitor | None) -> str:
    """Return the path of the monitor's Prometheus textfile; empty if it writes none."""
    return f"{monitor.textfile}/{TEXTFILE}" if monitor and monitor.textfile else ""
