"""Tests how a host's answer about the store's service is read."""

from __future__ import annotations

import pytest

from overweave.backends.cluster_store.facts.service import (
    VERSION_QUERY,
    StoreService,
    question,
    read_consul_version,
)
from overweave.core.command import CommandResult

RUNNING_OUTPUT = """\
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


def parse_output(text):
    return question.parse([CommandResult(question.queries[0], 0, text, "")])


def test_running_consul_systemd_service_is_parsed_with_unit_file_and_config_hash():
    unit = "[Unit]\na\n\nb\n"
    assert parse_output(RUNNING_OUTPUT) == StoreService(
        "/usr/bin/consul", unit, True, True, "0123456789abcdef", True, False
    )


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
def test_missing_or_inactive_store_service_parses_with_defaults(text, expected):
    assert parse_output(text) == expected


def test_consul_process_running_a_deleted_executable_is_flagged_as_binary_replaced():
    assert parse_output(
        RUNNING_OUTPUT.replace("exe=/usr/bin/consul", "exe=/usr/bin/consul (deleted)")
    ).replaced


class VersionOutputHost:
    def __init__(self, output):
        self.output = output

    def ask(self, *queries):
        assert queries == (VERSION_QUERY,)
        return (CommandResult(VERSION_QUERY, 0, self.output, ""),)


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
def test_consul_version_is_parsed_without_suffix(output, expected):
    assert read_consul_version(VersionOutputHost(output)) == expected
