"""Tests how a host's name and machine id are read."""

from __future__ import annotations

import pytest
from tests.unit.remote.facts.answers import answer_queries

from overweave.remote.facts.system.identity import Identity, question


@pytest.mark.parametrize(
    ("stdout", "identity"),
    [
        ("host1\n0123456789abcdef\n", Identity("host1", "0123456789abcdef")),
        ("host1\n", Identity("host1", "")),
        ("", Identity("", "")),
        ("a b \n\n\n", Identity("a b", "")),
    ],
)
def test_identity_query_parses_hostname_and_machine_id(stdout, identity):
    assert question.parse(answer_queries(question.queries, {"uname -n": stdout})) == identity
