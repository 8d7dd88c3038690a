"""Plans Python for hosts that lack it: the agent needs it. Pure."""

from __future__ import annotations

from collections.abc import Collection

from overweave.remote.facts import boot_unit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.python import FAILED
from overweave.remote.steps import Plan, RemoveFile, RemoveUnit, Stage, Step, make_plan
from overweave.remote.steps.packages import InstallPython, RemovePython

PACKAGES = {
    "apt-get": ("python3", "python3.8"),
    "dnf": ("python3", "python39"),
    "yum": ("python3", "python39"),
    "zypper": ("python311", "python311"),
    "pacman": ("python", "python"),
}
"""By package manager: the usual package, and the one for a host whose default Python is too old. That is 3.6
on Ubuntu 18.04, RHEL 8 and SUSE 15."""


def install(facts: FleetFacts, names: Collection[str]) -> Plan:
    steps = []
    for name in names:
        python, manager = facts.hosts[name].python, facts.hosts[name].tunnel.tools.manager
        if python.missing and not python.failed and manager in PACKAGES:
            why = "the checks and the boot unit need Python 3.8 or later"
            steps.append(InstallPython(name, why, manager, (PACKAGES[manager][python.default],)))
    return make_plan(Stage("python", tuple(steps)))


def remove(facts: FleetFacts, names: Collection[str], removal: Plan) -> Plan:
    """The plan that follows a ``removal``, for the hosts that have no boot unit after it."""
    leaving = {s.host for s in removal.steps if isinstance(s, RemoveUnit) and s.unit == boot_unit.UNIT}
    steps: list[Step] = []
    for name in names:
        host, why = facts.hosts[name], "the deployment created it"
        if host.boot.files and name not in leaving:
            continue
        if host.python.failed:
            steps.append(RemoveFile(name, why, FAILED, with_folder=True))
        if host.python.installed:
            steps.append(
                RemovePython(name, "the deployment installed it", host.tunnel.tools.manager, ("Python",))
            )
    return make_plan(Stage("python", tuple(steps)))
