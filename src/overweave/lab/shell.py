"""Run programs on this machine."""

from __future__ import annotations

import subprocess

from overweave.core.command import Command, Result
from overweave.core.errors import CommandFailed, DeadlineExceeded

from .waiting import ANEW

ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LANG": "C.UTF-8",
    "HOME": "/root",
}
"""The lab's programs see only this, and not the operator's proxies, locale and tokens."""


HELD: set[int] = set()
"""Descriptors of locks that every started program inherits: after a kill, the lock is held until the last one
has ended."""


def run(*words: str, stdin: bytes = b"", timeout: float = 120, host: str = "") -> Result:
    """Run a program and return its result, whatever the exit code (127: there is no such program).

    After ``timeout`` seconds it kills the program and raises `DeadlineExceeded`.
    """
    command = Command(words, stdin)
    try:
        done = subprocess.run(
            words,
            input=stdin,
            capture_output=True,
            timeout=timeout,
            env=ENVIRONMENT,
            pass_fds=tuple(HELD),
            # Ctrl-C must reach only us: a program that it interrupts would leave half of its work.
            process_group=0,
        )
    except FileNotFoundError:
        return Result(command, 127, "", f"{words[0]}: not found")
    except subprocess.TimeoutExpired:
        raise DeadlineExceeded(
            f"`{command.shell()}` did not finish within {timeout:g} s", host=host, hint=ANEW
        ) from None
    return Result(
        command, done.returncode, done.stdout.decode(errors="replace"), done.stderr.decode(errors="replace")
    )


def must(*words: str, stdin: bytes = b"", timeout: float = 120) -> str:
    """The standard output of a program. Raises `CommandFailed` unless it exits with 0."""
    result = run(*words, stdin=stdin, timeout=timeout)
    if not result.ok:
        raise CommandFailed(result.command.shell(), result.status, result.output)
    return result.stdout
