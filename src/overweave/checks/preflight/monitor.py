"""Can each host run a monitor? Its ports are checked with the overlay's."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, error
from overweave.network.engines.python import will_install_python
from overweave.network.units.monitor import get_wanted_monitor, soften_if_optional
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.system.python import INSTALL_FAILURE_FILE


def check_monitor_prerequisites(facts: FleetFacts) -> Iterator[Finding]:
    """Report hosts that lack the Python or the textfile folder that their monitor needs."""
    if not (monitor := get_wanted_monitor(facts)):
        return
    for name in facts.fleet.names:
        host, machine = facts.hosts[name], facts.machines.get(name)
        if host.python.missing and not will_install_python(host):
            why = (
                f"it could not be installed: see {INSTALL_FAILURE_FILE}"
                if host.python.failed
                else "no known package manager"
            )
            finding = error(
                "monitor.python",
                f"the monitor needs Python 3.8 or later, and the host has none ({why})",
                fix="install Python there, or deploy without monitors: `overweave deploy-overlay "
                "--no-monitor`",
                host=name,
            )
            yield soften_if_optional(facts, finding)
        if machine and machine.lacks_textfile_folder:
            yield error(
                "monitor.textfile",
                f"there is no folder {monitor.textfile}",
                matters="the monitor is to write its metrics there, for node_exporter",
                fix="set `textfile:` below `monitor:` to node_exporter's `--collector.textfile.directory`, "
                f"or `mkdir -p {monitor.textfile}` there",
                host=name,
            )
