"""Tests of error messages, and that the class hierarchy matches the tree in the module's docstring."""

from __future__ import annotations

import re

import pytest

from overweave.core import errors
from overweave.core.command import change, change_script
from overweave.core.errors import (
    CommandFailed,
    ConnectionProblem,
    FleetError,
    InventoryError,
    OverweaveError,
    Refused,
)


def parse_documented_tree():
    """Yield (name, parent, exit code) for every line of the tree in the docstring of the errors module."""
    above: list[tuple[int, str, str]] = [(-1, "Exception", "")]
    for line in errors.__doc__.splitlines():
        match = re.match(
            r"^    ((?:\|   |    )*)(\+-- )?(\w+)(?: +(\d+|\*) .*|  +\.\.\. .*| +130 .*)?$", line
        )
        if not match:
            continue
        indent, branch, name, code = match.groups()
        depth = len(indent) // 4 + bool(branch)
        while above[-1][0] >= depth:
            above.pop()
        code = code or above[-1][2]
        yield name, above[-1][1], code
        above.append((depth, name, code))


def test_documented_error_tree_matches_class_hierarchy():
    classes = {
        c.__name__: c
        for c in vars(errors).values()
        if isinstance(c, type) and c.__module__ == errors.__name__
    }
    tree = list(parse_documented_tree())
    assert sorted(name for name, _, _ in tree) == sorted(classes)
    for name, parent, code in tree:
        assert classes[name].__base__.__name__ == parent
        if code not in ("", "*"):
            assert classes[name].exit_code == int(code), name


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (OverweaveError("m"), "m"),
        (OverweaveError("m", host="h"), "h: m"),
        (OverweaveError("m", host="h", hint="do x"), "h: m\n  -> do x"),
        (InventoryError("hosts.a", "is bad", hint="x"), "hosts.a: is bad\n  -> x"),
        (InventoryError("", "is bad"), f"is bad\n  -> {InventoryError.usual_hint}"),
        (
            CommandFailed("a b", 3, " \n", host="h", hint="x"),
            "h: `a b` ended with exit code 3 and no output\n  -> x",
        ),
        (
            CommandFailed("a", 1, "1\n2\n3\n4\n5\n6\n", hint="x"),
            "`a` ended with exit code 1:\n    2\n    3\n    4\n    5\n    6\n  -> x",
        ),
    ],
)
def test_error_text_contains_host_message_and_hint(error, text):
    assert str(error) == text


def test_fleet_error_deduplicates_messages_and_has_worst_exit_code():
    several = [
        ConnectionProblem("gone", host="a", hint="x"),
        Refused("no"),
        Refused("same", host="all"),
        Refused("same", host="all"),
    ]
    error = FleetError(several)
    assert str(error) == "a: gone\n  -> x\nno\nall: same"
    assert error.exit_code == 4
    assert list(error.failures) == several


@pytest.mark.parametrize(
    ("command", "subject"),
    [
        (change_script("set -e\nfalse"), 'the step "start x"'),
        (change("sudo", "-n", "--", "sh", "-c", "false"), 'the step "start x"'),
        (change("systemctl", "restart", "x"), "`systemctl restart x`"),
    ],
)
def test_error_names_plan_step_for_failed_script_but_shows_failed_command_verbatim(command, subject):
    error = FleetError([CommandFailed(str(command), 1, "x is a shell script", host="h", hint="y")])
    error.name_step("start x")
    assert str(error) == f"h: {subject} ended with exit code 1:\n    x is a shell script\n  -> y"
