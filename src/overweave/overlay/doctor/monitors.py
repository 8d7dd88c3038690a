"""Do the monitors run, and do they know each other?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import error, warning
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.monitor import peer_addresses, start, wanted_monitor, why_stopped
from overweave.remote.facts.live import Live
from overweave.remote.facts.monitor import FILES, KEY, NAME
from overweave.remote.steps import some

from .engines import DEPLOY
from .fault import Fault
from .places import Places

UNWATCHED = "nobody watches its containers, and the other monitors are not healthy"


def running(live: Live, places: Places) -> Iterator[Fault]:
    if not (monitor := wanted_monitor(live.facts)):
        return
    for name in live.fleet.names:
        installed = live.facts.hosts[name].monitor
        steps = tuple(start(name, installed))
        if not installed.there:
            seen, matters = "it has no monitor", "nobody watches its containers"
            yield Fault(warning("monitor.installed", seen, matters=matters, fix=DEPLOY, host=name))
        elif lost := [path for path in FILES if path not in installed.digests]:
            seen = f"its monitor lacks {some(lost)}"
            yield Fault(error("monitor.installed", seen, matters=UNWATCHED, fix=DEPLOY, host=name))
        elif installed.key != monitor.key:
            seen = f"{KEY} is not the fleet's key, or others than root can read it"
            matters = "monitors answer only those that have their key"
            yield Fault(error("monitor.key", seen, matters=matters, fix=DEPLOY, host=name))
        elif not installed.runs:
            seen = f"the monitor {why_stopped(installed)}"
            fix = f"`fab repair` starts it; `journalctl -u {NAME}` says why it ended"
            yield Fault(error("monitor.running", seen, matters=UNWATCHED, fix=fix, host=name), steps)
        elif not installed.enabled:
            seen, matters = "the monitor is disabled", "it does not start again after a reboot"
            fix = "`fab repair` enables it"
            yield Fault(warning("monitor.running", seen, matters=matters, fix=fix, host=name), steps)


def peers(live: Live, places: Places) -> Iterator[Fault]:
    """Monitors that lack another host that has one, or know it by a former address."""
    facts = live.facts
    settings = {name: own for name in live.fleet.names if (own := facts.hosts[name].monitor.settings)}
    if not (settings and wanted_monitor(facts)):
        return
    routers = {} if live.fleet.tunnel else backend_of(live.fleet).routers(facts)
    at = {name: own.address for name, own in peer_addresses(facts).items() if name in settings}
    for name, own in settings.items():
        known = {host.inner_address for host in own.hosts}
        if unknown := [other for other in at if known.isdisjoint((at[other], routers.get(other)))]:
            seen = f"its monitor does not know the address of {some(unknown)}"
            matters = "it does not probe the containers there"
            yield Fault(warning("monitor.hosts", seen, matters=matters, fix=DEPLOY, host=name))
