"""Plans Python for hosts that lack it: the agent needs it. Pure."""

from __future__ import annotations

from collections.abc import Collection

from overweave.core.model import BUSYBOX, OWN_IMAGE
from overweave.remote.facts import boot_unit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.python import FAILED
from overweave.remote.steps import Plan, RemoveFile, RemoveUnit, Stage, Step, make_plan
from overweave.remote.steps.packages import InstallPython, RemovePython

from .images import provide_busybox, remove_images
from .interface.lookup import load_data_paths

PACKAGES = {
    "apt-get": ("python3", "python3.8"),
    "dnf": ("python3", "python39"),
    "yum": ("python3", "python39"),
    "zypper": ("python311", "python311"),
    "pacman": ("python", "python"),
}
"""By package manager: the usual package, and the one for a host whose default Python is too old. That is 3.6
on Ubuntu 18.04, RHEL 8 and SUSE 15."""


def gets_python(host: HostFacts) -> bool:
    return host.python.missing and not host.python.failed and host.package_manager in PACKAGES


def packages_of(host: HostFacts) -> tuple[str, ...]:
    return (PACKAGES[host.package_manager][host.python.default],)


def lacking(facts: FleetFacts) -> list[str]:
    return [name for name in facts.fleet.names if facts.hosts[name].python.missing]


def _staying_without(facts: FleetFacts) -> list[str]:
    return [name for name in lacking(facts) if not gets_python(facts.hosts[name])]


def left_by(facts: FleetFacts, names: Collection[str], removal: Plan) -> list[str]:
    """The hosts that have no boot unit and no slice after a ``removal``: nothing of ours stays there."""
    leaving = {s.host for s in removal.steps if isinstance(s, RemoveUnit) and s.unit == boot_unit.UNIT}
    left = [name for name in names if name in leaving or not facts.hosts[name].boot.files]
    for path in load_data_paths():
        uninstalled = path.list_uninstalled_hosts(removal)
        left = [name for name in left if name in uninstalled or not path.is_installed(facts.hosts[name])]
    return left


def install(facts: FleetFacts, names: Collection[str]) -> Plan:
    """Python for these hosts; and busybox for all, if a host can't get Python."""
    why = "the checks and the boot unit need Python 3.8 or later"
    getting = [facts.hosts[name] for name in names if gets_python(facts.hosts[name])]
    steps = (InstallPython(host.name, why, host.package_manager, packages_of(host)) for host in getting)
    busybox = provide_busybox(facts, _staying_without(facts))
    return make_plan(Stage("python", tuple(steps)), Stage("images", tuple(busybox)))


def remove(facts: FleetFacts, names: Collection[str], removal: Plan) -> Plan:
    """The plan that follows a ``removal``, for the hosts that are `left_by` it."""
    steps: list[Step] = []
    for name in left_by(facts, names, removal):
        host, why = facts.hosts[name], "the deployment created it"
        if _staying_without(facts) and facts.fleet.images.probe == OWN_IMAGE:
            steps += (step for step in remove_images(host, (BUSYBOX,)) if step not in removal.steps)
        if host.python.failed:
            steps.append(RemoveFile(name, why, FAILED, with_folder=True))
        if host.python.installed:
            steps.append(RemovePython(name, "the deployment installed it", host.package_manager, ("Python",)))
    return make_plan(Stage("python", tuple(steps)))
