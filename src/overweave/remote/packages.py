"""Tries, installs and removes packages with a host's own package manager, and waits for its lock."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from overweave.core.command import CommandResult, Query, change_script, query_file, query_script
from overweave.core.errors import CommandFailed, DeadlineExceeded
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Clock, Progress, Reader, Wait, Writer
from overweave.core.render import read_bundled_script
from overweave.core.waiting import wait_until

from .facts.base.question import define_question
from .facts.system.before import FOLDER
from .restart_lock import run_with_restart_lock

PACKAGE_MANAGERS = ("apt-get", "dnf", "yum", "zypper", "pacman")
TUNNEL_PACKAGES_FILE = f"{FOLDER}/packages"
"""The packages that Overweave has installed for the tunnel. packages-own.sh describes the format."""
OWN_PACKAGES_QUERY = query_file(
    read_bundled_script("remote/packages-own.sh") + 'own "$1" | cut -d : -f 1', TUNNEL_PACKAGES_FILE
)
LOCK_WAIT_SECONDS = 600
TRIAL_TIMEOUT_SECONDS = 50
"""The time limit of a trial installation, which is below that of a query to a host."""
NOT_OFFERED, LOCKED, TIMED_OUT = 69, 75, 124
FIND_DOCKER, INSTALL_DOCKER, INSTALL_COMPOSE = "find_docker", "install_docker", "install_compose"
INSTALL_BUILDX = "install_buildx"
_FAILURE_CAUSE_PATTERN = re.compile(
    r"^ *(Problem.*:|No match for argument:|\S+ : (Depends|Conflicts|Breaks):|[EW]: Failed to fetch) \S.*"
    r"(\n +- .*)?",
    re.MULTILINE,
)
"""Matches the lines that name the cause of a failure. If there is one, the last line is only advice."""


@define_question(
    query_script('for one; do command -v "$one" > /dev/null && echo "$one" && break; done', *PACKAGE_MANAGERS)
)
def manager_question(result: CommandResult) -> str:
    """Find the name of a host's package manager, or "" if it has none that is supported."""
    return name if (name := result.stdout.strip()) in PACKAGE_MANAGERS else ""


def build_package_script(
    action: str, manager: str, packages: Sequence[str] = (), listed_in: str = TUNNEL_PACKAGES_FILE
) -> tuple[str, ...]:
    """Return the shell script for a package ``action``, such as install or remove, followed by its arguments.
    ``listed_in`` is the host's file that tracks the packages that Overweave installed."""
    is_docker_action = action in (FIND_DOCKER, INSTALL_DOCKER, INSTALL_COMPOSE, INSTALL_BUILDX)
    helpers = (
        read_bundled_script("remote/facts/docker/other-engine.sh")
        + read_bundled_script("remote/packages-docker.sh")
        if is_docker_action
        else read_bundled_script("remote/packages-own.sh")
    )
    return (helpers + read_bundled_script("remote/packages.sh"), action, listed_in, manager, *packages)


def format_install_command(manager: str, packages: Sequence[str]) -> str:
    """Return the command that a person would type to install the packages."""
    return " ".join((manager, "--sync" if manager == "pacman" else "install", *packages))


def extract_last_line(output: str) -> str:
    return to_safe_line(output.strip().rpartition("\n")[2], 300)


def _describe_trial_failure(trial: CommandResult) -> str:
    """Return the line of a package manager's output that says why a dry run of an installation failed."""
    cause = _FAILURE_CAUSE_PATTERN.search(trial.output)
    reason = extract_last_line(" ".join(cause[0].split()) if cause else trial.output)
    return reason or "its package manager fails without a message"


@frozen
class DockerOffer:
    """The Docker packages that a host's package manager can install.

    All fields are empty if the package manager did not answer in time.

    - ``problem``: the reason why the packages can't be installed, if any.
    - ``system``: the IDs of the distribution and of related distributions; set only if no repository has
      Docker.
    - ``version``: the Docker version on offer; "" if unknown.
    """

    packages: tuple[str, ...] = ()
    problem: str = ""
    system: tuple[str, ...] = ()
    version: str = ""


def parse_docker_offer(result: CommandResult) -> DockerOffer:
    """Parse which Docker packages and version a host's repositories provide, or why they can't be
    installed."""
    words = tuple(extract_last_line(result.stdout).split())
    if result.status == NOT_OFFERED:
        return DockerOffer(problem="none of its package repositories has it", system=words)
    if result.status == TIMED_OUT:
        return DockerOffer()
    if not result.ok:
        return DockerOffer(problem=_describe_trial_failure(result))
    # Docker's own packages have an epoch, as in 5:28.5.2-1.
    version = re.match(r"(?:\d+:)?(\d+(?:\.\d+){1,2})", result.stdout, re.ASCII)
    return DockerOffer(words, version=version[1] if version else "")


@frozen
class PackageManager:
    """Runs a host's package manager, and waits while another process has its lock.

    ``listed_in`` is the file that names what our own transactions have installed.
    """

    manager: str
    clock: Clock
    progress: Progress
    listed_in: str = TUNNEL_PACKAGES_FILE

    def find_install_problem(self, reader: Reader, packages: Sequence[str]) -> str:
        """Return why the package manager can't get the packages, or "" if it can."""
        try:
            result = self._run_trial(reader, "try", packages)
        except DeadlineExceeded as e:
            return e.message
        if result.status == TIMED_OUT:
            return f"{self.manager} has not fetched them within {TRIAL_TIMEOUT_SECONDS} s"
        return "" if result.ok else _describe_trial_failure(result)

    def find_docker(self, reader: Reader) -> DockerOffer:
        """Ask the package manager which packages provide Docker.

        Raises `DeadlineExceeded` if the lock stays taken.
        """
        return parse_docker_offer(self._run_trial(reader, FIND_DOCKER))

    def _run_trial(self, reader: Reader, action: str, packages: Sequence[str] = ()) -> CommandResult:
        """Run a lookup or dry-run ``action`` of the package script on a host with a time limit, retrying
        while the package manager is locked."""
        text, *arguments = build_package_script(action, self.manager, packages)
        trial = Query(("timeout", str(TRIAL_TIMEOUT_SECONDS), "sh", "-c", text, "sh", *arguments))
        return self._retry_while_locked(lambda: reader.ask(trial)[0], reader.host.name)

    def change(self, writer: Writer, action: str, packages: Sequence[str] = ()) -> None:
        """Install or remove packages on a host.

        ``action`` is install, undo, remove or `INSTALL_DOCKER`. Raises `CommandFailed`, or
        `DeadlineExceeded` if the lock stays taken.
        """
        host = writer.host.name
        transaction = change_script(*build_package_script(action, self.manager, packages, self.listed_in))

        def try_transaction() -> CommandResult:
            """Run the package command once. If another process has the package lock, return the status
            `LOCKED` instead of raising."""
            try:
                return (
                    run_with_restart_lock(writer, transaction)
                    if action == INSTALL_DOCKER
                    else writer.do(transaction)
                )
            except CommandFailed as e:
                if e.status != LOCKED:
                    description = " ".join((self.manager, action.partition("_")[0], *packages))
                    raise CommandFailed(description, e.status, e.output, host=host) from e
                return CommandResult(transaction, LOCKED, e.output, "")

        for line in self._retry_while_locked(try_transaction, host).stdout.splitlines():
            self.progress(host, to_safe_line(line, 200))

    def _retry_while_locked(self, attempt: Callable[[], CommandResult], host: str) -> CommandResult:
        """Repeat ``attempt`` while another process has the package manager's lock. Raises `DeadlineExceeded`
        after `LOCK_WAIT_SECONDS`."""
        holder = ""

        def attempt_unless_locked() -> CommandResult | None:
            """Return the result of one attempt. If the package lock is taken, report its holder and return
            None."""
            nonlocal holder
            result = attempt()
            if result.status != LOCKED:
                return result
            if holder != (holder := extract_last_line(result.output)):
                self.progress(host, Wait(f"waiting for the package lock, which is held by {holder}"))
            return None

        try:
            return wait_until(
                attempt_unless_locked,
                what="",
                seconds=LOCK_WAIT_SECONDS,
                clock=self.clock,
                interval=0.5,
                longest=3,
            )
        except DeadlineExceeded as e:
            raise DeadlineExceeded(
                f"after {LOCK_WAIT_SECONDS // 60} minutes, the package lock is still held by {holder}",
                host=host,
                hint="when the lock is free, run the same command again",
            ) from e
