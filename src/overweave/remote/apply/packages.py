"""Installs and removes the packages that the tunnel needs."""

from __future__ import annotations

from overweave.remote.packages import change
from overweave.remote.steps import InstallPackages, RemovePackages

from .world import World


def install_packages(step: InstallPackages, world: World) -> None:
    change(world.writers[step.host], "install", step.manager, step.packages, world.clock, world.progress)


def remove_packages(step: RemovePackages, world: World) -> None:
    change(world.writers[step.host], "remove", step.manager, (), world.clock, world.progress)
