"""Tests how sudo's answers decide which words run a command as root, and which error the user gets."""

from __future__ import annotations

import pytest

from overweave.core.command import CommandResult, Secret
from overweave.core.errors import SudoProblem
from overweave.remote.ssh.sudo import SUDO_WITH_PASSWORD, SUDO_WITHOUT_PASSWORD, detect_sudo_prefix

PASSWORD_REQUIRED = "sudo: a password is required\n"
TTY_REQUIRED = "sudo: sorry, you must have a tty to run sudo\n"
WRONG_PASSWORD = "Sorry, try again.\nsudo: no password was provided\nsudo: 1 incorrect password attempt\n"
NOT_ALLOWED = "Sorry, user ops may not run sudo on host1.\n"


def make_fake_sudo(without_password, with_password="", status=1):
    """Return a command runner whose sudo prints these errors. An empty text means success."""

    def run(command):
        stderr = with_password if "-S" in command.words else without_password
        return CommandResult(command, status if stderr else 0, "", stderr)

    return run


@pytest.mark.parametrize(
    ("run", "password", "words"),
    [
        (make_fake_sudo(""), None, SUDO_WITHOUT_PASSWORD),
        (make_fake_sudo(""), Secret("x"), SUDO_WITHOUT_PASSWORD),
        (make_fake_sudo(PASSWORD_REQUIRED), Secret("x"), SUDO_WITH_PASSWORD),
    ],
)
def test_password_is_used_only_when_sudo_requires_password(run, password, words):
    assert detect_sudo_prefix(run, "ops", password) == words


@pytest.mark.parametrize(
    ("run", "password", "said"),
    [
        (
            make_fake_sudo(PASSWORD_REQUIRED),
            None,
            "sudo asks user ops for a password, or does not know the user",
        ),
        (
            make_fake_sudo(PASSWORD_REQUIRED, WRONG_PASSWORD),
            Secret("x"),
            "sudo does not take the password of user ops",
        ),
        (
            make_fake_sudo(PASSWORD_REQUIRED, NOT_ALLOWED),
            Secret("x"),
            "sudo refuses user ops: Sorry, user ops may not run sudo on host1.",
        ),
        (
            make_fake_sudo("sudo: /usr/bin/sudo must be owned by uid 0 and have the setuid bit set\n"),
            None,
            "sudo refuses user ops: /usr/bin/sudo must be owned by uid 0 and have the setuid bit set",
        ),
        (
            make_fake_sudo("env: 'sudo': No such file or directory\n", status=127),
            None,
            "user ops is not root and there is no sudo",
        ),
    ],
)
def test_sudo_refusal_error_states_reason(run, password, said):
    with pytest.raises(SudoProblem) as caught:
        detect_sudo_prefix(run, "ops", password)
    assert caught.value.message == said


@pytest.mark.parametrize("password", [None, Secret("x")])
def test_requiretty_error_names_sudoers_setting_and_fix(password):
    with pytest.raises(SudoProblem) as caught:
        detect_sudo_prefix(make_fake_sudo(TTY_REQUIRED, TTY_REQUIRED), "ops", password)
    assert str(caught.value) == (
        "sudo lets user ops in from a terminal only (`requiretty` in its sudoers)\n"
        "  -> in a terminal there: "
        "`echo 'Defaults:ops !requiretty' | sudo tee /etc/sudoers.d/zz-overweave`"
    )
