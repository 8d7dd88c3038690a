"""Steps that install and remove packages with a host's own package manager."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from overweave.core.command import change_script
from overweave.core.errors import CommandFailed, DeadlineExceeded, EngineError
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.system import python
from overweave.remote.packages import (
    INSTALL_DOCKER,
    TUNNEL_PACKAGES_FILE,
    PackageManager,
    build_package_script,
    extract_last_line,
)
from overweave.remote.undo import UndoRecord

from .base import BaseStep, HostStep, Removal, no_undo
from .context import StepContext
from .engine import RestartEngine
from .files import write_file


@frozen
class PackageStep(HostStep):
    """The base of the steps that use a host's package manager. ``listed_in`` is the file that records what
    they have installed."""

    manager: str
    packages: tuple[str, ...]
    listed_in = TUNNEL_PACKAGES_FILE
    is_announced = True

    def _make_package_manager(self, context: StepContext) -> PackageManager:
        return PackageManager(self.manager, context.clock, context.progress, self.listed_in)


@frozen
class InstallPackages(PackageStep):
    """A plan step that installs packages with the host's package manager, and lists them for later
    removal."""

    def __str__(self) -> str:
        return f"install {' and '.join(self.packages)}"

    def run(self, context: StepContext) -> None:
        self._make_package_manager(context).change(context.writers[self.host], "install", self.packages)

    def undo(self) -> UndoRecord:
        """Return the rollback script that removes the packages that this step installed."""
        removal = change_script(*build_package_script("undo", self.manager, self.packages, self.listed_in))
        return UndoRecord("last", f"{removal.to_shell_line()}\n")


@frozen
class RemovePackages(Removal, PackageStep):
    """Uninstall the packages that `InstallPackages` installed, unless other packages now depend on them."""

    def __str__(self) -> str:
        return f"remove {' and '.join(self.packages)}"

    def run(self, context: StepContext) -> None:
        self._make_package_manager(context).change(context.writers[self.host], "remove")


@frozen
class InstallDocker(PackageStep):
    """Install Docker and start its engine. If ``packages`` is empty, the installation script chooses the
    packages on the host."""

    def __str__(self) -> str:
        names = f" ({', '.join(self.packages)})" if self.packages else ""
        return f"install Docker{names} with {self.manager}, enable and start it"

    def run(self, context: StepContext) -> None:
        writer = context.writers[self.host]
        self._make_package_manager(context).change(writer, INSTALL_DOCKER, self.packages)
        writer.engine.hang_up()
        try:
            writer.engine.version()
        except EngineError:
            # Debian's packages start the engine, those of others don't.
            RestartEngine(self.host, self.why).run(context)
            writer.engine.version()

    undo = no_undo("somebody may use the engine at once, and its removal would delete their containers")


def list_docker_install_hosts(steps: Iterable[BaseStep]) -> list[str]:
    """Return the hosts on which these plan steps install Docker."""
    return [step.host for step in steps if isinstance(step, InstallDocker)]


@frozen
class InstallPython(InstallPackages):
    """Install the Python that Overweave's agent program needs on a host.

    The overlay works without Python, so a failure only causes a warning, and leaves a marker file that
    keeps later deployments from trying again.
    """

    listed_in = python.PYTHON_PACKAGES_FILE

    def run(self, context: StepContext) -> None:
        """Install Python. On failure, warn, and leave a marker file that keeps later deployments from trying
        again."""
        if failure := self._try_install(context):
            context.do(self.host, write_file(python.INSTALL_FAILURE_FILE, f"{failure}\n", folder_mode="700"))
            retry = (
                f"install it yourself, or delete {python.INSTALL_FAILURE_FILE} to have the next "
                "deployment try again"
            )
            context.progress(self.host, f"warning: Python could not be installed: {failure}; {retry}")

    def _try_install(self, context: StepContext) -> str:
        """Install Python, and return why that failed, or "" on success."""
        writer, packages = context.writers[self.host], self._make_package_manager(context)
        # The trial has a time limit, which a mirror that never answers needs.
        if failure := packages.find_install_problem(writer, self.packages):
            return failure
        try:
            packages.change(writer, "install", self.packages)
        except DeadlineExceeded as e:
            return e.message
        except CommandFailed as e:
            failure = extract_last_line(e.output) or f"{self.manager} failed"
        if not failure and ask_all(writer, python.question)[python.question].missing:
            failure = f"{self.packages[0]} is not Python 3.8 or later"
        if failure:
            # What can't be removed now stays listed, for the teardown.
            with suppress(CommandFailed, DeadlineExceeded):
                packages.change(writer, "undo", self.packages)
        return failure

    def undo(self) -> UndoRecord:
        """Return the rollback script that removes the installed Python packages and any failure marker."""
        return UndoRecord("last", f"rm -f {python.INSTALL_FAILURE_FILE}\n{super().undo().text}")


@frozen
class RemovePython(RemovePackages):
    """Uninstall the packages that `InstallPython` installed, unless other packages now depend on them."""

    listed_in = python.PYTHON_PACKAGES_FILE
