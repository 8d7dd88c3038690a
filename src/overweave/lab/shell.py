"""Run programs on this machine."""

from __future__ import annotations

import subprocess

from overweave.core.command import Command, CommandResult
from overweave.core.errors import CommandFailed, DeadlineExceeded

from .waiting import RECREATE_LAB_HINT

ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LANG": "C.UTF-8",
    "HOME": "/root",
}
"""The whole environment of the lab's programs, which keeps the operator's proxies, locale and tokens from
them."""


INHERITED_LOCKS: set[int] = set()
"""Descriptors of locks that every started program inherits: after a kill, the lock is held until the last one
has ended."""


def run(*argv: str, stdin: bytes = b"", timeout: float = 120, host: str = "") -> CommandResult:
    """Run a program on this machine and return its result, whatever the exit code (127: there is no such
    program).

    After ``timeout`` seconds it kills the program and raises `DeadlineExceeded`. ``host`` only labels that
    error.
    """
    command = Command(argv, stdin)
    try:
        completed = subprocess.run(
            argv,
            input=stdin,
            capture_output=True,
            timeout=timeout,
            env=ENVIRONMENT,
            pass_fds=tuple(INHERITED_LOCKS),
            # Ctrl-C must reach only us: a program that it interrupts would leave half of its work.
            process_group=0,
        )
    except FileNotFoundError:
        return CommandResult(command, 127, "", f"{argv[0]}: not found")
    except subprocess.TimeoutExpired:
        raise DeadlineExceeded(
            f"`{command.to_shell_line()}` did not finish within {timeout:g} s",
            host=host,
            hint=RECREATE_LAB_HINT,
        ) from None
    return CommandResult(
        command,
        completed.returncode,
        completed.stdout.decode(errors="replace"),
        completed.stderr.decode(errors="replace"),
    )


def must(*argv: str, stdin: bytes = b"", timeout: float = 120) -> str:
    """Run a program and return its standard output. Raises `CommandFailed` unless it exits with 0."""
    result = run(*argv, stdin=stdin, timeout=timeout)
    if not result.ok:
        raise CommandFailed(result.command.to_shell_line(), result.status, result.output)
    return result.stdout
