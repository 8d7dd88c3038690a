"""Tests the content of each host's TLS file, with real certificates that are verified as a peer would."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address

import pytest
from cryptography import x509
from cryptography.x509 import ExtensionNotFound
from cryptography.x509.verification import PolicyBuilder, Store, VerificationError

from overweave.backends.cluster_store import certificates
from overweave.backends.cluster_store.certificates import (
    CertificateSpec,
    Issuer,
    compute_fingerprint,
    generate_ca,
    parse_ca,
    parse_certificate,
    resolve_ca,
)

NOW = datetime(2026, 11, 22, 12, tzinfo=UTC)
SERVER = CertificateSpec("host1", "10.0.0.11", "server.dc1.consul")
CLIENT = CertificateSpec("host2", "10.0.0.12")
FIRST, SECOND = generate_ca(NOW), generate_ca(NOW + timedelta(minutes=1))


def make_issuer(files=None, authority=FIRST, at=NOW, issued=None):
    parsed = {host: parse_certificate(text) for host, text in (files or {}).items()}
    return Issuer(authority, parsed, at, {} if issued is None else issued)


def issue_tls_files(*wanted, authority=FIRST, at=NOW):
    return {
        request.host: make_issuer(authority=authority, at=at).file(request).reveal() for request in wanted
    }


def read_alt_names(text):
    found = (
        parse_certificate(text)
        .certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
        .value
    )
    return {*found.get_values_for_type(x509.DNSName), *map(str, found.get_values_for_type(x509.IPAddress))}


def verify_certificate(text, name, by, at=NOW):
    """Verify the certificate in ``text`` for ``name`` against the CAs that the TLS file ``by`` trusts."""
    store = Store(parse_certificate(by).trusted)
    verifier = PolicyBuilder().store(store).time(at).build_server_verifier(name)
    return verifier.verify(parse_certificate(text).certificate, [])


def test_hosts_verify_each_other_and_client_cannot_impersonate_server():
    files = issue_tls_files(SERVER, CLIENT)
    server, client = files["host1"], files["host2"]
    assert read_alt_names(server) == {"server.dc1.consul", "localhost", "127.0.0.1", "10.0.0.11"}
    assert read_alt_names(client) == {"localhost", "127.0.0.1", "10.0.0.12"}
    assert verify_certificate(server, x509.DNSName("server.dc1.consul"), by=client)
    assert verify_certificate(client, x509.IPAddress(IPv4Address("10.0.0.12")), by=server)
    with pytest.raises(VerificationError):
        verify_certificate(client, x509.DNSName("server.dc1.consul"), by=server)
    with pytest.raises(VerificationError):
        verify_certificate(
            issue_tls_files(SERVER, authority=SECOND)["host1"], x509.DNSName("server.dc1.consul"), by=client
        )


def test_long_non_ascii_host_name_is_truncated_in_common_name():
    certificate = parse_certificate(
        make_issuer().file(CertificateSpec("東京" * 20, "10.0.0.11")).reveal()
    ).certificate
    assert certificate.subject.rfc4514_string() == f"CN={'東京' * 10}東"


def test_certificate_is_backdated_and_lasts_397_days_or_until_ca_expiry():
    file = parse_certificate(issue_tls_files(CLIENT)["host2"])
    assert file.expires == NOW + timedelta(days=397)
    assert file.certificate.not_valid_before_utc == NOW - timedelta(hours=1)
    late = NOW + timedelta(days=3640)
    assert (
        parse_certificate(issue_tls_files(CLIENT, at=late)["host2"]).expires
        == FIRST.certificate.not_valid_after_utc
    )
    with pytest.raises(ExtensionNotFound):
        file.certificate.extensions.get_extension_for_class(x509.NameConstraints)
    constraints = file.certificate.extensions.get_extension_for_class(x509.BasicConstraints)
    assert (constraints.critical, constraints.value.ca) == (True, False)


def test_valid_existing_tls_files_are_unchanged():
    files = issue_tls_files(SERVER, CLIENT)
    assert {w.host: make_issuer(files).file(w).reveal() for w in (SERVER, CLIENT)} == files


@pytest.mark.parametrize(
    ("wanted", "at"),
    [
        (replace(CLIENT, address="10.0.0.99"), NOW),
        (replace(CLIENT, server="server.dc1.consul"), NOW),
        (CLIENT, NOW + timedelta(days=368)),
        (CLIENT, NOW + timedelta(days=500)),
        (CLIENT, NOW - timedelta(days=1)),
    ],
    ids=["another address", "it becomes a server", "30 days before its end", "behind its end", "too early"],
)
def test_mismatched_or_out_of_date_certificate_is_reissued_once(wanted, at):
    files, issued = issue_tls_files(SERVER, CLIENT), {}
    new = make_issuer(files, at=at, issued=issued).file(wanted)
    assert new.reveal() != files["host2"]
    assert make_issuer(files, at=at, issued=issued).file(wanted) == new
    assert parse_ca(FIRST.text.reveal()).is_certificate_current(
        parse_certificate(new.reveal()).certificate, wanted, at
    )


@pytest.mark.parametrize(
    "odd", ["", "x", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "\0é"]
)
def test_unparsable_tls_file_is_treated_as_missing(odd):
    file = parse_certificate(odd)
    assert (file.certificate, file.trusted, file.fingerprint, file.expires) == (None, (), "", None)
    assert parse_ca(odd) is None
    assert parse_certificate(make_issuer({"host2": odd}).file(CLIENT).reveal()).certificate is not None


def test_certificate_with_mismatched_key_is_treated_as_missing():
    first_file, second_file = issue_tls_files(CLIENT)["host2"], issue_tls_files(CLIENT)["host2"]
    key, rest = (
        first_file.partition("-----BEGIN CERTIFICATE")[0],
        second_file[second_file.index("-----BEGIN CERTIFICATE") :],
    )
    assert parse_certificate(key + rest).certificate is None


def test_ca_rotation_adds_trust_then_reissues_then_drops_old_ca():
    """A host that is one round behind can still verify the others."""
    old = issue_tls_files(SERVER, CLIENT)
    trust = {w.host: make_issuer(old, SECOND).file(w).reveal() for w in (SERVER, CLIENT)}
    assert {h: compute_fingerprint(t) for h, t in trust.items()} == {
        h: compute_fingerprint(t) for h, t in old.items()
    }
    assert [parse_certificate(t).trusted for t in trust.values()] == [
        (SECOND.certificate, FIRST.certificate)
    ] * 2

    server_reissued = {**trust, "host1": make_issuer(trust, SECOND).file(SERVER).reveal()}
    assert SECOND.has_signed(parse_certificate(server_reissued["host1"]).certificate)
    for text in (server_reissued["host1"], trust["host1"]):
        assert verify_certificate(text, x509.DNSName("server.dc1.consul"), by=trust["host2"])
    assert make_issuer(server_reissued, SECOND).shown == {compute_fingerprint(server_reissued["host1"])}

    both_reissued = {**server_reissued, "host2": make_issuer(server_reissued, SECOND).file(CLIENT).reveal()}
    assert SECOND.has_signed(parse_certificate(both_reissued["host2"]).certificate)

    last = {w.host: make_issuer(both_reissued, SECOND).file(w).reveal() for w in (SERVER, CLIENT)}
    assert {h: compute_fingerprint(t) for h, t in last.items()} == {
        h: compute_fingerprint(t) for h, t in both_reissued.items()
    }
    assert [parse_certificate(t).trusted for t in last.values()] == [(SECOND.certificate,)] * 2
    assert {w.host: make_issuer(last, SECOND).file(w).reveal() for w in (SERVER, CLIENT)} == last


def test_reissue_waits_until_all_hosts_trust_new_ca():
    old = issue_tls_files(SERVER, CLIENT)
    half = {**old, "host1": make_issuer(old, SECOND).file(SERVER).reveal()}
    assert compute_fingerprint(make_issuer(half, SECOND).file(SERVER).reveal()) == compute_fingerprint(
        old["host1"]
    )


def test_server_can_postpone_getting_its_new_certificate_during_ca_rotation():
    """A store's only server has to wait for its engines."""
    old = issue_tls_files(SERVER, CLIENT)
    trust = {w.host: make_issuer(old, SECOND).file(w).reveal() for w in (SERVER, CLIENT)}
    assert compute_fingerprint(
        make_issuer(trust, SECOND).file(SERVER, later=True).reveal()
    ) == compute_fingerprint(old["host1"])
    assert compute_fingerprint(make_issuer(trust, SECOND).file(SERVER).reveal()) != compute_fingerprint(
        old["host1"]
    )


def test_joining_host_gets_certificate_immediately():
    files = issue_tls_files(SERVER)
    file = parse_certificate(make_issuer(files).file(CLIENT).reveal())
    assert FIRST.has_signed(file.certificate)
    assert file.trusted == (FIRST.certificate,)


def test_lost_ca_is_replaced_through_normal_rotation():
    """The CA key was lost with the last server. Hosts keep their certificates until they trust the new CA."""
    old = issue_tls_files(SERVER, CLIENT)
    new = resolve_ca([], NOW)
    text = make_issuer(old, new).file(CLIENT).reveal()
    assert compute_fingerprint(text) == compute_fingerprint(old["host2"])
    assert parse_certificate(text).trusted == (new.certificate, FIRST.certificate)


def test_newest_valid_ca_is_chosen_so_interrupted_rotation_resumes():
    texts = [FIRST.text.reveal(), "", SECOND.text.reveal(), FIRST.text.reveal()]
    at = NOW + timedelta(days=2)
    assert resolve_ca(texts, at).text == SECOND.text
    assert resolve_ca([], NOW, FIRST) is FIRST
    long_after = NOW + timedelta(days=4000)
    assert resolve_ca(texts, long_after, FIRST) is FIRST, "those on the hosts have ended"
    assert resolve_ca([], NOW).text != resolve_ca([], NOW).text


def test_ca_with_mismatched_key_is_rejected():
    key = FIRST.text.reveal().partition("-----BEGIN CERTIFICATE")[0]
    rest = SECOND.text.reveal().partition("-----END PRIVATE KEY-----\n")[2]
    assert parse_ca(key + rest) is None
    assert parse_ca(FIRST.text.reveal()) == FIRST


def test_repr_hides_private_keys():
    shown = repr(
        (FIRST, parse_certificate(issue_tls_files(CLIENT)["host2"]), make_issuer(issue_tls_files(CLIENT)))
    )
    assert "PRIVATE" not in shown


def test_now_is_in_utc():
    assert certificates.now().tzinfo is UTC
