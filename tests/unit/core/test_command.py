"""Tests that command arguments pass through a shell unchanged and that secrets are redacted."""

from __future__ import annotations

import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.command import CommandResult, Secret, change, change_script, query, query_script

HOSTILE_ARGUMENTS = [
    "",
    " ",
    "a b",
    "'",
    '"',
    "$HOME",
    "`id`",
    "$(id)",
    "a;b",
    "\n",
    "\\",
    "*",
    "-n",
    "~",
    "!",
    "é\t",
    "&|<>",
]


def run_in_shell(command):
    return subprocess.run(
        ["sh", "-c", command.to_shell_line()], input=command.stdin_bytes(), capture_output=True, check=True
    ).stdout


def test_hostile_arguments_pass_through_shell_unchanged():
    assert (
        run_in_shell(query("printf", "%s\\0", *HOSTILE_ARGUMENTS)).decode().split("\0")[:-1]
        == HOSTILE_ARGUMENTS
    )


@given(st.lists(st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"])), max_size=5))
def test_arguments_of_a_script_need_no_quoting(words):
    out = run_in_shell(query_script('for word in "$@"; do printf "%s\\0" "$word"; done', *words))
    assert out.decode().split("\0")[:-1] == words


def test_stdin_from_bytes_or_secret_arrives_intact():
    data = bytes(range(256)) * 300
    assert run_in_shell(change("cat", stdin=data)) == data
    assert (
        run_in_shell(change_script('cat; echo "$1"', "x", stdin=Secret("pa$$'wörd"))).decode()
        == "pa$$'wördx\n"
    )


def test_secret_is_redacted_unless_explicitly_revealed():
    secret = Secret("hunter2")
    command = change("tee", "/etc/x", stdin=secret)
    shown = [
        str(secret),
        repr(secret),
        f"{secret}",
        f"{secret!r}",
        "%s" % secret,  # noqa: UP031
        "{}".format(secret),  # noqa: UP032
        repr([secret]),
        repr(command),
        str(command),
        repr(CommandResult(command, 1, "out", "err")),
        command.to_shell_line(),
    ]
    assert not [text for text in shown if "hunter2" in text]
    assert {*shown[:6]} == {"[redacted]"}
    assert (secret.reveal(), command.stdin_bytes()) == ("hunter2", b"hunter2")


def test_secrets_compare_by_value_and_never_equal_strings():
    assert Secret("a") == Secret("a")
    assert hash(Secret("a")) == hash(Secret("a"))
    assert Secret("a") != Secret("b")
    assert Secret("a") != "a"


def test_read_only_command_is_not_equal_to_mutating_command_with_same_arguments():
    assert query("true") != change("true")
    assert query("true") == query("true")


@pytest.mark.parametrize(
    ("stdout", "stderr", "output"),
    [("a\n", "b\n", "a\nb"), ("", " b ", "b"), ("a", "", "a"), (" \n", "\n", "")],
)
def test_result_output_joins_nonblank_stdout_and_stderr(stdout, stderr, output):
    assert CommandResult(query("x"), 0, stdout, stderr).output == output


def test_only_status_zero_is_ok():
    assert [CommandResult(query("x"), status, "", "").ok for status in (0, 1, 255)] == [True, False, False]
