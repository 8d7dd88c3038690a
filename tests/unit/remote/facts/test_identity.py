"""Tests how a host's name and machine id are read."""

from __future__ import annotations

import pytest

from overweave.remote.facts.identity import Identity, question

from .answers import answers


@pytest.mark.parametrize(
    ("stdout", "identity"),
    [
        ("host1\n0123456789abcdef\n", Identity("host1", "0123456789abcdef")),
        ("host1\n", Identity("host1", "")),
        ("", Identity("", "")),
        ("a b \n\n\n", Identity("a b", "")),
    ],
)
def test_identity(stdout, identity):
    assert question.parse(answers(question.queries, {"uname -n": stdout})) == identity
