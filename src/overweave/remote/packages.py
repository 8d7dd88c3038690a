"""Tries, installs and removes packages with a host's own package manager, and waits for its lock."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from overweave.core.command import Query, Result, change_script, query_file, query_script
from overweave.core.errors import CommandFailed, DeadlineExceeded
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.core.protocols import Clock, Progress, Reader, Writer
from overweave.core.render import script
from overweave.core.waiting import wait_until

from .facts.before import FOLDER
from .facts.question import asks
from .lock import do_restarting

MANAGERS = ("apt-get", "dnf", "yum", "zypper", "pacman")
LIST = f"{FOLDER}/packages"
"""The packages that Overweave has installed for the tunnel. packages-own.sh describes the format."""
OWN = query_file(script("packages-own.sh") + 'own "$1" | cut -d : -f 1', LIST)
LOCK_SECONDS = 600
TRY_SECONDS = 50
"""Less than a host may take for a question."""
NOT_OFFERED, LOCKED, TIMED_OUT = 69, 75, 124
FIND_DOCKER, INSTALL_DOCKER = "find_docker", "install_docker"
_CAUSE = re.compile(
    r"^ *(Problem.*:|No match for argument:|\S+ : (Depends|Conflicts|Breaks):|[EW]: Failed to fetch) \S.*"
    r"(\n +- .*)?",
    re.MULTILINE,
)
"""Lines that say more than the last one, which is only advice then."""


@asks(query_script('for one; do command -v "$one" > /dev/null && echo "$one" && break; done', *MANAGERS))
def manager_question(result: Result) -> str:
    return name if (name := result.stdout.strip()) in MANAGERS else ""


def command(
    action: str, manager: str, packages: Sequence[str] = (), listed_in: str = LIST
) -> tuple[str, ...]:
    """The text of the script, then its arguments."""
    of_docker = action in (FIND_DOCKER, INSTALL_DOCKER)
    first = (
        script("other-engine.sh") + script("packages-docker.sh") if of_docker else script("packages-own.sh")
    )
    return (first + script("packages.sh"), action, listed_in, manager, *packages)


def install_command(manager: str, packages: Sequence[str]) -> str:
    """What a person types."""
    return " ".join((manager, "--sync" if manager == "pacman" else "install", *packages))


def last_line(output: str) -> str:
    return one_line(output.strip().rpartition("\n")[2], 300)


def _why_failed(trial: Result) -> str:
    cause = _CAUSE.search(trial.output)
    why = last_line(" ".join(cause[0].split()) if cause else trial.output)
    return why or "its package manager fails without a message"


@frozen
class DockerOffer:
    """What a host's package manager says about Docker. All is empty if it did not answer in time.

    ``packages`` bring it. ``problem`` says why they can't be installed. ``system``, only if no repository has
    Docker, is the ID of the distribution, then those that it is like. ``version`` is "" if unknown.
    """

    packages: tuple[str, ...] = ()
    problem: str = ""
    system: tuple[str, ...] = ()
    version: str = ""


def parse_offer(result: Result) -> DockerOffer:
    words = tuple(last_line(result.stdout).split())
    if result.status == NOT_OFFERED:
        return DockerOffer(problem="none of its package repositories has it", system=words)
    if result.status == TIMED_OUT:
        return DockerOffer()
    if not result.ok:
        return DockerOffer(problem=_why_failed(result))
    # Docker's own packages have an epoch, as in 5:28.5.2-1.
    version = re.match(r"(?:\d+:)?(\d+(?:\.\d+){1,2})", result.stdout, re.ASCII)
    return DockerOffer(words, version=version[1] if version else "")


@frozen
class Packages:
    """``listed_in`` is the file that names what our own transactions have installed."""

    manager: str
    clock: Clock
    progress: Progress
    listed_in: str = LIST

    def why_uninstallable(self, reader: Reader, packages: Sequence[str]) -> str:
        """Why the package manager does not get the packages; "" if it does."""
        try:
            result = self._trial(reader, "try", packages)
        except DeadlineExceeded as e:
            return e.message
        if result.status == TIMED_OUT:
            return f"{self.manager} has not fetched them within {TRY_SECONDS} s"
        return "" if result.ok else _why_failed(result)

    def find_docker(self, reader: Reader) -> DockerOffer:
        """Raises `DeadlineExceeded` if the lock stays taken."""
        return parse_offer(self._trial(reader, FIND_DOCKER))

    def _trial(self, reader: Reader, action: str, packages: Sequence[str] = ()) -> Result:
        text, *arguments = command(action, self.manager, packages)
        trial = Query(("timeout", str(TRY_SECONDS), "sh", "-c", text, "sh", *arguments))
        return self._when_unlocked(lambda: reader.ask(trial)[0], reader.host.name)

    def change(self, writer: Writer, action: str, packages: Sequence[str] = ()) -> None:
        """``action`` is install, undo, remove or `INSTALL_DOCKER`. Raises `CommandFailed`, or
        `DeadlineExceeded` if the lock stays taken."""
        host = writer.host.name
        wanted = change_script(*command(action, self.manager, packages, self.listed_in))

        def attempt() -> Result:
            try:
                return do_restarting(writer, wanted) if action == INSTALL_DOCKER else writer.do(wanted)
            except CommandFailed as e:
                if e.status != LOCKED:
                    shown = " ".join((self.manager, action.removesuffix("_docker"), *packages))
                    raise CommandFailed(shown, e.status, e.output, host=host) from e
                return Result(wanted, LOCKED, e.output, "")

        for line in self._when_unlocked(attempt, host).stdout.splitlines():
            self.progress(host, one_line(line, 200))

    def _when_unlocked(self, attempt: Callable[[], Result], host: str) -> Result:
        holder = ""

        def unless_locked() -> Result | None:
            nonlocal holder
            result = attempt()
            if result.status != LOCKED:
                return result
            if holder != (holder := last_line(result.output)):
                self.progress(host, f"waiting for the package lock, which is held by {holder}")
            return None

        try:
            return wait_until(
                unless_locked, what="", seconds=LOCK_SECONDS, clock=self.clock, interval=0.5, longest=3
            )
        except DeadlineExceeded as e:
            raise DeadlineExceeded(
                f"after {LOCK_SECONDS // 60} minutes, the package lock is still held by {holder}",
                host=host,
                hint="when the lock is free, run the same command again",
            ) from e
