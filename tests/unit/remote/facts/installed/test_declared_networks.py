"""Tests how a host's records of the inventory's declared networks are parsed."""

from __future__ import annotations

import subprocess

import pytest

from overweave.core.command import CommandResult, query
from overweave.remote.facts.installed.declared_networks import (
    DeclaredState,
    question,
    render_connected_record,
)


def parse_declared_state(*texts):
    return question.parse([CommandResult(query("x"), 0, text, "") for text in texts])


def test_state_file_listing_containers_connected_to_each_network_round_trips():
    text = render_connected_record({"lan": {"web": "id2", "app": "id1"}, "empty": {}})
    assert text == '{\n "lan": {\n  "app": "id1",\n  "web": "id2"\n }\n}\n'
    assert parse_declared_state(text, "", "").connected == {"lan": {"app": "id1", "web": "id2"}}
    assert render_connected_record({"lan": {}}) == ""


@pytest.mark.parametrize("text", ["{", "[]", '{"lan": 1}', '{"lan": {"a": []}}', "[" * 100_000])
def test_malformed_state_file_is_read_as_no_connected_containers(text):
    assert parse_declared_state(text, "", "").connected == {}


def test_host_side_macvlan_interfaces_are_discovered_from_their_systemd_unit_files(tmp_path):
    """A real shell runs the query, in a temporary folder that replaces systemd's."""
    (tmp_path / "overweave-shim-lan.service").write_text("[Unit]\nDescription=x\n")
    (tmp_path / "overweave-shim-b.c.service").write_text("two\n")
    (tmp_path / "other.service").write_text("three\n")
    words = [str(tmp_path) if w == "/etc/systemd/system" else w for w in question.queries[1].words]
    stdout = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    assert parse_declared_state(
        "", stdout, "\0overweave-shim-lan.service\nActiveState=active\n"
    ) == DeclaredState(shims={"lan": "[Unit]\nDescription=x\n", "b.c": "two\n"}, run=frozenset({"lan"}))
