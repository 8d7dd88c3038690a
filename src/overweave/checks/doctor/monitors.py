"""Do the monitors run, and do they know each other?"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.core.findings import error, warning
from overweave.fleet.fault import Fault
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.places import Places
from overweave.network.units.monitor import (
    describe_stopped_monitor,
    get_wanted_monitor,
    plan_monitor_start,
    resolve_peer_addresses,
    soften_if_optional,
)
from overweave.remote.facts.installed.monitor import FILES, KEY, NAME
from overweave.remote.facts.live import Live
from overweave.remote.steps import abbreviate_names

from .engines import DEPLOY_HINT

UNWATCHED_IMPACT = "nobody watches its containers, and the other monitors are not healthy"


def check_monitors_running(live: Live, places: Places) -> Iterator[Fault]:
    """Report hosts whose monitoring service is missing, incomplete, stopped or disabled, or lacks the fleet's
    shared authentication key."""
    for fault in _find_monitor_faults(live):
        yield replace(fault, finding=soften_if_optional(live.facts, fault.finding))


def _find_monitor_faults(live: Live) -> Iterator[Fault]:
    if not (monitor := get_wanted_monitor(live.facts)):
        return
    for name in live.fleet.names:
        installed = live.facts.hosts[name].monitor
        steps = tuple(plan_monitor_start(name, installed))
        if not installed.there:
            message, matters = "it has no monitor", "nobody watches its containers"
            yield Fault(warning("monitor.installed", message, matters=matters, fix=DEPLOY_HINT, host=name))
        elif missing_files := [path for path in FILES if path not in installed.digests]:
            message = f"its monitor lacks {abbreviate_names(missing_files)}"
            yield Fault(
                error("monitor.installed", message, matters=UNWATCHED_IMPACT, fix=DEPLOY_HINT, host=name)
            )
        elif installed.key != monitor.key:
            message = f"{KEY} is not the fleet's key, or others than root can read it"
            matters = "monitors answer only those that have their key"
            yield Fault(error("monitor.key", message, matters=matters, fix=DEPLOY_HINT, host=name))
        elif not installed.runs:
            message = f"the monitor {describe_stopped_monitor(installed)}"
            fix = f"`overweave repair` starts it; `journalctl -u {NAME}` says why it ended"
            yield Fault(
                error("monitor.running", message, matters=UNWATCHED_IMPACT, fix=fix, host=name), steps
            )
        elif not installed.enabled:
            message, matters = "the monitor is disabled", "it does not start again after a reboot"
            fix = "`overweave repair` enables it"
            yield Fault(warning("monitor.running", message, matters=matters, fix=fix, host=name), steps)


def check_monitor_peers(live: Live, places: Places) -> Iterator[Fault]:
    """Report monitors that don't know another monitored host, or know it by a former address."""
    facts = live.facts
    settings = {
        name: host_config for name in live.fleet.names if (host_config := facts.hosts[name].monitor.settings)
    }
    if not (settings and get_wanted_monitor(facts)):
        return
    routers = {} if live.fleet.tunnel else backend_of(live.fleet).routers(facts)
    addresses_by_host = {
        name: host_config.address
        for name, host_config in resolve_peer_addresses(facts).items()
        if name in settings
    }
    for name, host_config in settings.items():
        known = {host.inner_address for host in host_config.hosts}
        if unknown := [
            other
            for other in addresses_by_host
            if known.isdisjoint((addresses_by_host[other], routers.get(other)))
        ]:
            message = f"its monitor does not know the address of {abbreviate_names(unknown)}"
            matters = "it does not probe the containers there"
            yield Fault(warning("monitor.hosts", message, matters=matters, fix=DEPLOY_HINT, host=name))
