"""The systemd unit that finishes what Docker gives up at boot. Pure.

If the store does not have a container's network yet, an engine waits for a minute, tries to start the
container once, and never again. It also tries to join the gossip only once, through one neighbour: of engines
that start together, some stay alone (measured: after 2 of 5 power losses of three hosts).
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from posixpath import basename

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
    PREPARE_FILE,
    PREPARE_UNIT,
    SCRIPT,
    UNIT,
    UNIT_FILE,
    BootUnit,
)
from overweave.remote.steps import Step

from . import systemd_unit

DEFAULT_ROOT = "/var/lib/docker"
INSTALL_REASON = "it finishes what Docker gives up when it starts"


def render_boot_unit_files(own_address: str, peers: Mapping[str, str], root: str = "") -> dict[str, str]:
    """Return the text of overweave-boot.service and its scripts, by path. ``own_address`` is this host's
    gossip address; ``peers`` has the addresses of all hosts by name. In a swarm, ``root`` is Docker's data
    directory."""
    addresses = [own_address, *(address for address in peers.values() if address != own_address)]
    files = {
        SCRIPT: FIND_PYTHON
        + read_bundled_script("remote/swarm-address.sh")
        + read_bundled_script("overlay/units/finish-boot.sh"),
        GOSSIP_SCRIPT: bundle_program("boot_gossip"),
        ADDRESS_SCRIPT: bundle_program("pinned_addresses"),
        UNIT_FILE: render_template(
            "overlay/units/boot.service.j2",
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
            "overlay/units/prepare.service.j2",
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
    return plan_boot_unit_install(host.name, host.boot, own_address, {}, root or DEFAULT_ROOT)


def plan_boot_unit_removal(host: str, unit: BootUnit) -> list[Step]:
    notes = {ADDRESS_NOTES: ""} if PREPARE_FILE in unit.files else {}
    installed = _to_installed_unit(replace(unit, files={**unit.files, **notes}))
    return systemd_unit.plan_unit_removal(host, installed, "the deployment created it")


def _to_installed_unit(unit: BootUnit) -> systemd_unit.InstalledUnit:
    """Convert the facts of overweave-boot.service to the generic form that the systemd unit planner takes."""
    return systemd_unit.InstalledUnit(UNIT, FOLDER, unit.files, unit.enabled)
