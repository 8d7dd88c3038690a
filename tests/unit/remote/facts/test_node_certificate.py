"""Tests how a node's certificate is read, and when its engine should have renewed it."""

from __future__ import annotations

from datetime import timedelta

import pytest

from overweave.core.command import Result
from overweave.remote import certificates
from overweave.remote.certificates import HOST_DAYS, SKEW, Wanted
from overweave.remote.facts.swarm.certificate import question

NOW = certificates.now()
TEXT = certificates.new_ca(NOW).issue(Wanted("host1", "10.0.0.11"), NOW)


def at(time, text=TEXT, data_path=""):
    return question.parse(
        [Result(question.queries[0], 0, f"{int(time.timestamp())}\n{data_path}\n{text}", "")]
    )


@pytest.mark.parametrize(
    ("told", "address"), [("", ""), ("10.97.0.5", "10.97.0.5"), ("eth1", ""), ("\x1b[2J", "")]
)
def test_where_it_takes_vxlan(told, address):
    assert at(NOW, data_path=told).data_path == address


def test_it_names_its_node():
    assert (at(NOW).node, at(NOW).manager) == (certificates.summary(TEXT)[2], False)


def test_its_days_are_those_of_the_first_certificate_in_its_file():
    certificate = at(NOW, TEXT + certificates.new_ca(NOW).text.reveal())
    assert certificate.begins <= NOW
    assert abs(certificate.ends - NOW - timedelta(days=HOST_DAYS)) <= SKEW
    assert (certificate.late, certificate.ended) == (False, False)


@pytest.mark.parametrize(
    ("days", "late", "ended"), [(0.79, False, False), (0.81, True, False), (1.01, True, True)]
)
def test_an_engine_that_runs_has_the_next_one_by_four_fifths_of_its_life(days, late, ended):
    certificate = at(NOW + days * timedelta(days=HOST_DAYS))
    assert (certificate.late, certificate.ended) == (late, ended)


@pytest.mark.parametrize("text", ["", "soon\n\n" + TEXT, "1\n\nnothing", "9" * 40 + "\n\n" + TEXT])
def test_what_makes_no_sense_is_none(text):
    assert question.parse([Result(question.queries[0], 0, text, "")]) is None
