"""The systemd unit that finishes what Docker gives up at boot. Pure.

If the store does not have a container's network yet, an engine waits for a minute, tries to start the
container once, and never again. It also tries to join the gossip only once, through one neighbour: of engines
that start together, some stay alone (measured: after 2 of 5 power losses of three hosts).
"""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.render import render, script
from overweave.remote.agent import FIND_PYTHON, bundle
from overweave.remote.facts.boot_unit import FOLDER, GOSSIP, SCRIPT, UNIT, UNIT_FILE, BootUnit
from overweave.remote.steps import Step

from . import systemd_unit

WHY = "it finishes what Docker gives up when it starts"


def files(own: str, peers: Mapping[str, str]) -> dict[str, str]:
    """The text of the files on a host, by path. ``own`` is its address in the gossip; ``peers`` are the
    addresses of all hosts by name."""
    addresses = [own, *(address for address in peers.values() if address != own)]
    return {
        SCRIPT: FIND_PYTHON + script("finish-boot.sh"),
        GOSSIP: bundle("boot_gossip"),
        UNIT_FILE: render("boot.service.j2", script=SCRIPT, addresses=addresses),
    }


def install(host: str, unit: BootUnit, own: str, peers: Mapping[str, str]) -> list[Step]:
    return systemd_unit.install(host, _installed(unit), files(own, peers), WHY)


def remove(host: str, unit: BootUnit) -> list[Step]:
    return systemd_unit.remove(host, _installed(unit), "the deployment created it")


def _installed(unit: BootUnit) -> systemd_unit.Installed:
    return systemd_unit.Installed(UNIT, FOLDER, unit.files, unit.enabled)
