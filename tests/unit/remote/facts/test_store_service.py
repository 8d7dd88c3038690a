"""Tests how a host's answer about the store's service is read."""

from __future__ import annotations

import pytest

from overweave.core.command import Result
from overweave.remote.facts.store.service import VERSION, StoreService, question, version

RUNS = """\
/usr/bin/consul
data=yes
UnitFileState=enabled
ActiveState=active
OVERWEAVE_SPEC=0123456789abcdef
exe=/usr/bin/consul

[Unit]
a

b
"""


def parsed(text):
    return question.parse([Result(question.queries[0], 0, text, "")])


def test_a_service_that_runs():
    unit = "[Unit]\na\n\nb\n"
    assert parsed(RUNS) == StoreService("/usr/bin/consul", unit, True, True, "0123456789abcdef", True, False)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", StoreService()),
        ("\n", StoreService()),
        ("/usr/bin/consul\n", StoreService("/usr/bin/consul")),
        ("/usr/bin/../x y\n", StoreService()),
        ("\ndata=yes\nUnitFileState=\nActiveState=inactive\nexe=\n\n", StoreService(data=True)),
        (
            "/usr/bin/consul\nActiveState=activating\nUnitFileState=disabled\nexe=\n\n[Unit]\n",
            StoreService("/usr/bin/consul", "[Unit]\n"),
        ),
    ],
)
def test_what_else_may_be_there(text, expected):
    assert parsed(text) == expected


def test_a_program_that_was_replaced_since_is_another_one():
    assert parsed(RUNS.replace("exe=/usr/bin/consul", "exe=/usr/bin/consul (deleted)")).replaced


class Host:
    def __init__(self, output):
        self.output = output

    def ask(self, *queries):
        assert queries == (VERSION,)
        return (Result(VERSION, 0, self.output, ""),)


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        ("Consul v1.8.7+dfsg1\n", "1.8.7"),
        ("Consul v1.21.0-beta1", "1.21.0"),
        ("sh: 1: consul: not found\n", ""),
        ("Consul v\n", ""),
        ("", ""),
    ],
)
def test_the_version_of_the_program(output, expected):
    assert version(Host(output)) == expected
