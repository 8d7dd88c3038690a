"""Tests how a node's certificate is read, and when its engine should have renewed it."""

from __future__ import annotations

from datetime import timedelta

import pytest

from overweave.backends.cluster_store import certificates
from overweave.backends.cluster_store.certificates import CLOCK_SKEW_ALLOWANCE, HOST_DAYS, CertificateSpec
from overweave.core.command import CommandResult
from overweave.remote.facts.swarm.certificate import question
from overweave.remote.pem import summarize_certificate

NOW = certificates.now()
CERTIFICATE_PEM = certificates.generate_ca(NOW).issue(CertificateSpec("host1", "10.0.0.11"), NOW)


def parse_certificate_at(time, text=CERTIFICATE_PEM, data_path=""):
    return question.parse(
        [CommandResult(question.queries[0], 0, f"{int(time.timestamp())}\n{data_path}\n{text}", "")]
    )


@pytest.mark.parametrize(
    ("told", "address"), [("", ""), ("10.97.0.5", "10.97.0.5"), ("eth1", ""), ("\x1b[2J", "")]
)
def test_swarm_data_path_address_is_ignored_unless_it_is_a_valid_ip(told, address):
    assert parse_certificate_at(NOW, data_path=told).data_path == address


def test_certificate_gives_node_id_and_role():
    assert (parse_certificate_at(NOW).node, parse_certificate_at(NOW).manager) == (
        summarize_certificate(CERTIFICATE_PEM)[2],
        False,
    )


def test_encrypted_key_is_noted_after_the_certificate():
    assert parse_certificate_at(NOW, f"{CERTIFICATE_PEM}locked\n").has_locked_key
    assert not parse_certificate_at(NOW).has_locked_key


def test_validity_period_comes_from_first_certificate_in_file():
    certificate = parse_certificate_at(NOW, CERTIFICATE_PEM + certificates.generate_ca(NOW).text.reveal())
    assert certificate.begins <= NOW
    assert abs(certificate.ends - NOW - timedelta(days=HOST_DAYS)) <= CLOCK_SKEW_ALLOWANCE
    assert (certificate.is_renewal_overdue, certificate.ended) == (False, False)


@pytest.mark.parametrize(
    ("days", "late", "ended"), [(0.79, False, False), (0.81, True, False), (1.01, True, True)]
)
def test_certificate_renewal_is_overdue_after_80_percent_of_lifetime(days, late, ended):
    certificate = parse_certificate_at(NOW + days * timedelta(days=HOST_DAYS))
    assert (certificate.is_renewal_overdue, certificate.ended) == (late, ended)


@pytest.mark.parametrize(
    "text", ["", "soon\n\n" + CERTIFICATE_PEM, "1\n\nnothing", "9" * 40 + "\n\n" + CERTIFICATE_PEM]
)
def test_malformed_certificate_output_parses_as_none(text):
    assert question.parse([CommandResult(question.queries[0], 0, text, "")]) is None
