"""The systemd units that finish what Docker gives up, at boot and later. Pure.

If the store does not have a container's network yet, an engine waits for a minute, tries to start the
container once, and never again. It also tries to join the gossip only once, through one neighbour: of engines
that start together, some stay alone (measured: after 2 of 5 power losses of three hosts).
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from posixpath import basename

from overweave.agent.model.docker_insides import DATA_ROOT
from overweave.core.render import read_bundled_script, render_template
from overweave.remote import undo
from overweave.remote.agent import FIND_PYTHON, bundle_program
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.boot_unit import (
    ADDRESS_NOTES,
    ADDRESS_SCRIPT,
    FOLDER,
    GOSSIP_SCRIPT,
    KEPT_DOWN,
    PREPARE_FILE,
    PREPARE_UNIT,
    RESTART_FILE,
    RESTART_FILES,
    RESTART_UNIT,
    SCRIPT,
    UNIT,
    UNIT_FILE,
    BootUnit,
)
from overweave.remote.facts.net.overlay_namespaces import FIND_OVERLAYS_SCRIPT
from overweave.remote.steps import RemoveUnit, Step

from . import systemd_unit

INSTALL_REASON = "it finishes what Docker gives up when it starts"
RESTART_REASON = "it starts the containers that Docker gives up on"


def render_restart_unit_files() -> dict[str, str]:
    """Return the text of overweave-restart.service and its scripts, by path."""
    return {
        SCRIPT: FIND_PYTHON
        + read_bundled_script("remote/swarm-address.sh")
        + FIND_OVERLAYS_SCRIPT
        + read_bundled_script("network/units/finish-boot.sh"),
        ADDRESS_SCRIPT: bundle_program("before_start"),
        RESTART_FILE: render_template("network/units/restart.service.j2", script=SCRIPT),
    }


def render_boot_unit_files(own_address: str, peers: Mapping[str, str], root: str = "") -> dict[str, str]:
    """Return the text of overweave-boot.service and its scripts, by path. ``own_address`` is this host's
    gossip address; ``peers`` has the addresses of all hosts by name. In a swarm, ``root`` is Docker's data
    directory."""
    addresses = [own_address, *(address for address in peers.values() if address != own_address)]
    files = {
        **render_restart_unit_files(),
        GOSSIP_SCRIPT: bundle_program("boot_gossip"),
        UNIT_FILE: render_template(
            "network/units/boot.service.j2",
            script=SCRIPT,
            addresses=addresses,
            also=PREPARE_UNIT if root else "",
        ),
    }
    if not root:
        return files
    quoted_root = json.dumps(root, ensure_ascii=False).replace("%", "%%")
    return files | {
        PREPARE_FILE: render_template(
            "network/units/prepare.service.j2",
            script=SCRIPT,
            root=quoted_root,
            rollback_unit=basename(undo.UNIT),
            rollback=undo.ROLLBACK_ARGV[0],
        ),
    }


def plan_boot_unit_install(
    host: str, unit: BootUnit, own_address: str, peers: Mapping[str, str], root: str = ""
) -> list[Step]:
    """Plan to install or update overweave-boot.service, which rejoins the gossip and starts containers after
    a reboot."""
    return systemd_unit.plan_unit_install(
        host, _to_installed_unit(unit), render_boot_unit_files(own_address, peers, root), INSTALL_REASON
    )


def plan_swarm_boot_unit_install(host: HostFacts, own_address: str) -> list[Step]:
    """Plan the boot unit of a swarm's node, whose engine sees to the gossip itself."""
    root = host.engine.root if isinstance(host.engine, Engine) else ""
    return plan_boot_unit_install(host.name, host.boot, own_address, {}, root or DATA_ROOT)


def plan_restart_unit_install(host: str, unit: BootUnit) -> list[Step]:
    """Plan overweave-restart.service alone, for a network that needs no boot unit."""
    files = {path: text for path, text in unit.files.items() if path in RESTART_FILES}
    installed = systemd_unit.InstalledUnit(RESTART_UNIT, FOLDER, files, unit.is_restart_enabled, RESTART_UNIT)
    return systemd_unit.plan_unit_install(host, installed, render_restart_unit_files(), RESTART_REASON)


def plan_restart_unit_removal(host: str, unit: BootUnit, why: str) -> list[Step]:
    """Plan to remove overweave-restart.service, unless an overlay still needs it."""
    if unit.serves_overlay or not unit.files:
        return []
    return [RemoveUnit(host, why, RESTART_UNIT, _list_paths(unit.files), FOLDER)]


def plan_boot_unit_removal(host: str, unit: BootUnit) -> list[Step]:
    """Plan to remove the boot unit, and overweave-restart.service unless another network still needs it."""
    files = [path for path in unit.files if not (unit.is_restart_shared and path in RESTART_FILES)]
    if not (files or unit.enabled):
        return []
    why = "the deployment created it"
    # A routed network that has gone leaves it enabled.
    is_left = unit.is_restart_enabled and not unit.is_restart_shared
    disabling = [RemoveUnit(host, why, RESTART_UNIT, ())] if is_left else []
    return [*disabling, RemoveUnit(host, why, UNIT, _list_paths(files), FOLDER)]


def _list_paths(files: Collection[str]) -> tuple[str, ...]:
    """Return installed files, followed by those that the units among them write."""
    written = {PREPARE_FILE: (ADDRESS_NOTES,), RESTART_FILE: (KEPT_DOWN, f"{KEPT_DOWN}.new")}
    return (*files, *(path for file in files for path in written.get(file, ())))


def _to_installed_unit(unit: BootUnit) -> systemd_unit.InstalledUnit:
    """Convert the facts of overweave-boot.service to the generic form that the systemd unit planner takes."""
    return systemd_unit.InstalledUnit(UNIT, FOLDER, unit.files, unit.enabled, RESTART_UNIT)
