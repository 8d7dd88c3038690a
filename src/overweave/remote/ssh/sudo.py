"""How a user who is not root becomes root."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.command import Command, Result, Secret
from overweave.core.errors import SudoProblem
from overweave.core.printable import one_line

WITHOUT_PASSWORD = ("sudo", "-n", "--")
WITH_PASSWORD = ("sudo", "-k", "-S", "-p", "", "--")
"""-k: a password that sudo remembers would otherwise end up in the command's own input."""
ENGLISH = ("env", "LC_ALL=C")
NOT_FOUND = 127
WANTS_TERMINAL = "must have a tty"
WANTS_PASSWORD = ("password is required", "interactive authentication is required")
"""The words of sudo, and of sudo-rs."""


def become_root(run: Callable[[Command], Result], user: str, password: Secret | None) -> tuple[str, ...]:
    """The words that make a command root's: `WITH_PASSWORD` only where sudo asks for one.

    ``run`` runs a command as the user. Raises `SudoProblem`.
    """
    result = run(Command((*ENGLISH, *WITHOUT_PASSWORD, "true")))
    if result.ok:
        return WITHOUT_PASSWORD
    if result.status == NOT_FOUND:
        raise SudoProblem(
            f"user {user} is not root and there is no sudo", hint="install sudo, or connect as root"
        )
    if password is None or WANTS_TERMINAL in result.stderr:
        raise _refusal(user, result)
    result = run(Command((*ENGLISH, *WITH_PASSWORD, "true"), Secret(f"{password.reveal()}\n")))
    if not result.ok:
        raise _refusal(user, result)
    return WITH_PASSWORD


def _refusal(user: str, result: Result) -> SudoProblem:
    if WANTS_TERMINAL in result.stderr:
        return SudoProblem(
            f"sudo lets user {user} in from a terminal only (`requiretty` in its sudoers)",
            hint=f"in a terminal there: `echo 'Defaults:{user} !requiretty' | "
            "sudo tee /etc/sudoers.d/zz-overweave`",
        )
    if "try again" in result.stderr or "incorrect password" in result.stderr:
        return SudoProblem(
            f"sudo does not take the password of user {user}", hint=f"try `sudo -v` as {user} on the host"
        )
    if any(words in result.stderr for words in WANTS_PASSWORD):
        return SudoProblem(
            f"sudo asks user {user} for a password, or does not know the user",
            hint="add --prompt-for-sudo-password; without a terminal, set FABRIC_SUDO_PASSWORD in the "
            f"environment; or give {user} NOPASSWD in /etc/sudoers.d",
        )
    said = one_line(result.output, 200).removeprefix("sudo: ")
    return SudoProblem(
        f"sudo refuses user {user}: {said or 'it does not say why'}",
        hint=f"try `sudo true` as {user} on the host",
    )
