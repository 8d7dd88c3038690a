"""Tests that the record of a host's former state is read back as it was written, and others are ignored."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.command import CommandResult, query
from overweave.remote.facts.system.before import Before, question

NAMES = st.frozensets(st.text(max_size=8), max_size=4)


def parse_record(text, status=0):
    return question.parse([CommandResult(query("cat"), status, text, "")])


@given(st.builds(Before, NAMES, NAMES, st.booleans(), st.booleans()))
def test_snapshot_of_host_state_before_deployment_round_trips(before):
    assert parse_record(before.text()) == before


def test_snapshot_of_host_state_before_deployment_serializes_deterministically():
    before = Before(frozenset("cab"), frozenset({"x:1"}), True)
    text = '{"networks": ["a", "b", "c"], "images": ["x:1"], "drop_in_folder": true}'
    assert before.text() == text
    assert replace(before, swarm=True).text() == text[:-1] + ', "swarm": true}'


@pytest.mark.parametrize("swarm", ["", ', "swarm": false', ', "swarm": 1', ', "swarm": null'])
def test_host_counts_as_in_swarm_before_deployment_only_if_saved_flag_is_exactly_true(swarm):
    """Records written by releases without swarm support lack the key."""
    assert parse_record(f'{{"networks": [], "images": [], "drop_in_folder": true{swarm}}}') == Before(
        frozenset(), frozenset(), True
    )


@pytest.mark.parametrize(
    "text",
    [
        "",
        "x",
        "[]",
        "{}",
        "null",
        '{"networks": 1}',
        '{"networks": [[]], "images": [], "drop_in_folder": 1}',
        pytest.param("[" * 100_000, id="deep"),
    ],
)
def test_malformed_snapshot_of_host_state_before_deployment_parses_as_none(text):
    assert parse_record(text) is None
