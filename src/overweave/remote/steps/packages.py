"""Steps that install and remove packages with a host's own package manager."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from overweave.core.command import change_script
from overweave.core.errors import CommandFailed, DeadlineExceeded, EngineError
from overweave.core.frozen import frozen
from overweave.remote.facts import python
from overweave.remote.facts.question import ask_all
from overweave.remote.packages import INSTALL_DOCKER, LIST, Packages, command, last_line
from overweave.remote.undo import UndoRecord

from .base import BaseStep, HostStep, Removal, no_undo
from .context import StepContext
from .engine import RestartEngine
from .files import write_file


@frozen
class PackageStep(HostStep):
    manager: str
    packages: tuple[str, ...]
    listed_in = LIST

    def _packages(self, context: StepContext) -> Packages:
        return Packages(self.manager, context.clock, context.progress, self.listed_in)


@frozen
class InstallPackages(PackageStep):
    def __str__(self) -> str:
        return f"install {' and '.join(self.packages)}"

    def run(self, context: StepContext) -> None:
        self._packages(context).change(context.writers[self.host], "install", self.packages)

    def undo(self) -> UndoRecord:
        removal = change_script(*command("undo", self.manager, self.packages, self.listed_in))
        return UndoRecord("last", f"{removal.shell()}\n")


@frozen
class RemovePackages(Removal, PackageStep):
    """Remove the packages that `InstallPackages` brought, unless others need them by now."""

    def __str__(self) -> str:
        return f"remove {' and '.join(self.packages)}"

    def run(self, context: StepContext) -> None:
        self._packages(context).change(context.writers[self.host], "remove")


@frozen
class InstallDocker(PackageStep):
    """Without ``packages``, the host chooses them."""

    def __str__(self) -> str:
        names = f" ({', '.join(self.packages)})" if self.packages else ""
        return f"install Docker{names} with {self.manager}, enable and start it"

    def run(self, context: StepContext) -> None:
        writer = context.writers[self.host]
        self._packages(context).change(writer, INSTALL_DOCKER, self.packages)
        writer.engine.hang_up()
        try:
            writer.engine.version()
        except EngineError:
            # Debian's packages start the engine, those of others don't.
            RestartEngine(self.host, self.why).run(context)
            writer.engine.version()

    undo = no_undo("somebody may use the engine at once, and its removal would delete their containers")


def hosts_getting_docker(steps: Iterable[BaseStep]) -> list[str]:
    return [step.host for step in steps if isinstance(step, InstallDocker)]


@frozen
class InstallPython(InstallPackages):
    """A failure is only a warning, and leaves a marker on the host: the overlay works without Python."""

    listed_in = python.PACKAGES

    def run(self, context: StepContext) -> None:
        if why := self._install(context):
            context.do(self.host, write_file(python.FAILED, f"{why}\n", folder_mode="700"))
            retry = f"install it yourself, or delete {python.FAILED} to have the next deployment try again"
            context.progress(self.host, f"warning: Python could not be installed: {why}; {retry}")

    def _install(self, context: StepContext) -> str:
        """Returns why it failed, or ""."""
        writer, packages = context.writers[self.host], self._packages(context)
        # The trial has a time limit, which a mirror that never answers needs.
        if why := packages.why_uninstallable(writer, self.packages):
            return why
        try:
            packages.change(writer, "install", self.packages)
        except DeadlineExceeded as e:
            return e.message
        except CommandFailed as e:
            why = last_line(e.output) or f"{self.manager} failed"
        if not why and ask_all(writer, python.question)[python.question].missing:
            why = f"{self.packages[0]} is not Python 3.8 or later"
        if why:
            # What can't be removed now stays listed, for the teardown.
            with suppress(CommandFailed, DeadlineExceeded):
                packages.change(writer, "undo", self.packages)
        return why

    def undo(self) -> UndoRecord:
        return UndoRecord("last", f"rm -f {python.FAILED}\n{super().undo().text}")


@frozen
class RemovePython(RemovePackages):
    """Remove the packages that `InstallPython` brought, unless others need them by now."""

    listed_in = python.PACKAGES
