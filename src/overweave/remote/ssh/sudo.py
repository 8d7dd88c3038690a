"""How a user who is not root becomes root."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.command import Command, CommandResult, Secret
from overweave.core.errors import SudoProblem
from overweave.core.printable import to_safe_line

SUDO_WITHOUT_PASSWORD = ("sudo", "-n", "--")
SUDO_WITH_PASSWORD = ("sudo", "-k", "-S", "-p", "", "--")
"""-k: a password that sudo remembers would otherwise end up in the command's own input."""
C_LOCALE_PREFIX = ("env", "LC_ALL=C")
NOT_FOUND = 127
TTY_REQUIRED_MESSAGE = "must have a tty"
PASSWORD_REQUIRED_MESSAGES = ("password is required", "interactive authentication is required")
"""The words of sudo, and of sudo-rs."""


def detect_sudo_prefix(
    run: Callable[[Command], CommandResult], user: str, password: Secret | None
) -> tuple[str, ...]:
    """Return the sudo prefix that runs a command as root: `SUDO_WITH_PASSWORD` only where sudo asks for a
    password.

    ``run`` runs a command as the user. Raises `SudoProblem`.
    """
    result = run(Command((*C_LOCALE_PREFIX, *SUDO_WITHOUT_PASSWORD, "true")))
    if result.ok:
        return SUDO_WITHOUT_PASSWORD
    if result.status == NOT_FOUND:
        raise SudoProblem(
            f"user {user} is not root and there is no sudo", hint="install sudo, or connect as root"
        )
    if password is None or TTY_REQUIRED_MESSAGE in result.stderr:
        raise _explain_sudo_failure(user, result)
    result = run(Command((*C_LOCALE_PREFIX, *SUDO_WITH_PASSWORD, "true"), Secret(f"{password.reveal()}\n")))
    if not result.ok:
        raise _explain_sudo_failure(user, result)
    return SUDO_WITH_PASSWORD


def _explain_sudo_failure(user: str, result: CommandResult) -> SudoProblem:
    if TTY_REQUIRED_MESSAGE in result.stderr:
        return SudoProblem(
            f"sudo lets user {user} in from a terminal only (`requiretty` in its sudoers)",
            hint=f"in a terminal there: `echo 'Defaults:{user} !requiretty' | "
            "sudo tee /etc/sudoers.d/zz-overweave`",
        )
    if "try again" in result.stderr or "incorrect password" in result.stderr:
        return SudoProblem(
            f"sudo does not take the password of user {user}", hint=f"try `sudo -v` as {user} on the host"
        )
    if any(phrase in result.stderr for phrase in PASSWORD_REQUIRED_MESSAGES):
        return SudoProblem(
            f"sudo asks user {user} for a password, or does not know the user",
            hint="add --prompt-for-sudo-password; without a terminal, set FABRIC_SUDO_PASSWORD in the "
            f"environment; or give {user} NOPASSWD in /etc/sudoers.d",
        )
    reason = to_safe_line(result.output, 200).removeprefix("sudo: ")
    return SudoProblem(
        f"sudo refuses user {user}: {reason or 'it does not say why'}",
        hint=f"try `sudo true` as {user} on the host",
    )
