"""Plans Python for hosts that lack it: the agent needs it. Pure."""

from __future__ import annotations

from collections.abc import Collection

from overweave.core.model import BUSYBOX, OWN_IMAGE
from overweave.fleet.interface.lookup import load_data_paths
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed import boot_unit
from overweave.remote.facts.system.python import INSTALL_FAILURE_FILE
from overweave.remote.steps import Plan, RemoveFile, RemoveUnit, Stage, Step, make_plan
from overweave.remote.steps.packages import InstallPython, RemovePython

from .images import plan_image_removal, plan_missing_busybox

PACKAGES = {
    "apt-get": ("python3", "python3.8"),
    "dnf": ("python3", "python39"),
    "yum": ("python3", "python39"),
    "zypper": ("python311", "python311"),
    "pacman": ("python", "python"),
}
"""By package manager: the usual package, and the one for a host whose default Python is too old. That is 3.6
on Ubuntu 18.04, RHEL 8 and SUSE 15."""


def will_install_python(host: HostFacts) -> bool:
    return host.python.missing and not host.python.failed and host.package_manager in PACKAGES


def choose_python_packages(host: HostFacts) -> tuple[str, ...]:
    return (PACKAGES[host.package_manager][host.python.default],)


def list_hosts_without_python(facts: FleetFacts) -> list[str]:
    return [name for name in facts.fleet.names if facts.hosts[name].python.missing]


def _list_hosts_unable_to_install(facts: FleetFacts) -> list[str]:
    """List the hosts that lack Python and will not get it."""
    return [name for name in list_hosts_without_python(facts) if not will_install_python(facts.hosts[name])]


def list_hosts_losing_services(removal: Plan) -> set[str]:
    """Return the hosts from which the ``removal`` plan takes overweave-boot.service or a routed network's."""
    return _list_hosts_losing_boot_unit(removal).union(
        *(path.list_uninstalled_hosts(removal) for path in load_data_paths())
    )


def _list_hosts_losing_boot_unit(removal: Plan) -> set[str]:
    return {s.host for s in removal.steps if isinstance(s, RemoveUnit) and s.unit == boot_unit.UNIT}


def list_vacated_hosts(facts: FleetFacts, names: Collection[str], removal: Plan) -> list[str]:
    """List the named hosts on which no Overweave service remains after the ``removal`` plan: neither
    overweave-boot.service nor a routed network's."""
    leaving = _list_hosts_losing_boot_unit(removal)
    without_boot_unit = [
        name for name in names if name in leaving or not facts.hosts[name].boot.serves_overlay
    ]
    for path in load_data_paths():
        uninstalled = path.list_uninstalled_hosts(removal)
        without_boot_unit = [
            name
            for name in without_boot_unit
            if name in uninstalled or not path.is_installed(facts.hosts[name])
        ]
    return without_boot_unit


def plan_python_install(facts: FleetFacts, names: Collection[str]) -> Plan:
    """Plan to install Python on the named hosts that lack it, and busybox on all hosts if one can't get
    Python."""
    why = "the checks and the boot unit need Python 3.8 or later"
    target_hosts = [facts.hosts[name] for name in names if will_install_python(facts.hosts[name])]
    steps = (
        InstallPython(host.name, why, host.package_manager, choose_python_packages(host))
        for host in target_hosts
    )
    busybox = plan_missing_busybox(facts, _list_hosts_unable_to_install(facts))
    return make_plan(Stage("python", tuple(steps)), Stage("images", tuple(busybox)))


def plan_python_removal(facts: FleetFacts, vacated: Collection[str], removal: Plan) -> Plan:
    """Plan to uninstall the Python, or the fallback busybox image, that a deployment added, from the hosts
    that the ``removal`` plan has ``vacated``."""
    steps: list[Step] = []
    for name in vacated:
        host, why = facts.hosts[name], "the deployment created it"
        if _list_hosts_unable_to_install(facts) and facts.fleet.images.probe == OWN_IMAGE:
            steps += (step for step in plan_image_removal(host, (BUSYBOX,)) if step not in removal.steps)
        if host.python.failed:
            steps.append(RemoveFile(name, why, INSTALL_FAILURE_FILE, with_folder=True))
        if host.python.installed:
            steps.append(RemovePython(name, "the deployment installed it", host.package_manager, ("Python",)))
    return make_plan(Stage("python", tuple(steps)))
