"""Tests how a host's files with credentials are read, and the ones that its running engine uses."""

from __future__ import annotations

from overweave.core.command import Result, Secret
from overweave.remote.facts.credentials import (
    CA_FILE,
    ENVIRONMENT,
    OPERATOR,
    Credentials,
    HostCredentials,
    environment_of,
    file_of,
    operator_of,
    question,
)
from overweave.remote.stores.consul import SECRETS, TLS
from overweave.remote.stores.etcd import TRUSTED

ALL = Credentials(*map(Secret, ("Z29zc2lw", "of-agents", "of-engines", "of-all")))
FILE, LINE = file_of(ALL, server=True), environment_of(ALL)


def looked(*texts):
    return question.parse(
        [Result(query, 0, text, "") for query, text in zip(question.queries, texts, strict=True)]
    )


def test_all_of_it():
    operator = operator_of(ALL)
    files = {
        SECRETS: FILE,
        ENVIRONMENT: LINE,
        OPERATOR: operator,
        TLS: Secret("a certificate"),
        CA_FILE: Secret("an authority"),
        TRUSTED: Secret("authorities"),
    }
    running = "CONSUL_HTTP_TOKEN=of-engines\nOVERWEAVE_CERTIFICATE=a1b2\n"
    host = looked(*(f"600 0\n{text.reveal()}" for text in files.values()), running)
    assert host == HostCredentials(files, frozenset(), Secret("of-engines"), "a1b2")
    assert host.known == ALL
    assert (host.text(TLS), host.text("/etc/passwd")) == ("a certificate", "")


def test_a_file_that_others_may_read_or_own_is_told_and_still_counts():
    host = looked(f"640 0\n{FILE.reveal()}", f"600 1000\n{LINE.reveal()}", "", "", "", "", "")
    assert (host.exposed, host.running, host.known) == ({SECRETS, ENVIRONMENT}, None, ALL)


def test_a_host_without_any():
    assert looked("", "", "", "", "", "", "") == HostCredentials()
    assert HostCredentials().known is None


def test_what_they_print_is_written_down_nowhere():
    assert all(query.private for query in question.queries)
