"""Tests how a host's files with credentials are read, and the ones that its running engine uses."""

from __future__ import annotations

from overweave.backends.cluster_store.facts.credentials import (
    CA_FILE,
    ENGINE_ENV_FILE,
    OPERATOR_TOKEN_FILE,
    Credentials,
    HostCredentials,
    question,
    render_engine_env_file,
    render_operator_token_file,
    render_secrets_file,
)
from overweave.backends.cluster_store.stores.consul import SECRETS, TLS
from overweave.backends.cluster_store.stores.etcd import TRUSTED_CA_FILE
from overweave.core.command import CommandResult, Secret

FULL_CREDENTIALS = Credentials(*map(Secret, ("Z29zc2lw", "of-agents", "of-engines", "of-all")))
FILE, LINE = render_secrets_file(FULL_CREDENTIALS, server=True), render_engine_env_file(FULL_CREDENTIALS)


def parse_outputs(*texts):
    return question.parse(
        [CommandResult(query, 0, text, "") for query, text in zip(question.queries, texts, strict=True)]
    )


def test_credential_files_and_consul_token_of_running_dockerd_are_parsed():
    operator = render_operator_token_file(FULL_CREDENTIALS)
    files = {
        SECRETS: FILE,
        ENGINE_ENV_FILE: LINE,
        OPERATOR_TOKEN_FILE: operator,
        TLS: Secret("a certificate"),
        CA_FILE: Secret("an authority"),
        TRUSTED_CA_FILE: Secret("authorities"),
    }
    running = "CONSUL_HTTP_TOKEN=of-engines\nOVERWEAVE_CERTIFICATE=a1b2\n"
    host = parse_outputs(*(f"600 0\n{text.reveal()}" for text in files.values()), running)
    assert host == HostCredentials(files, frozenset(), Secret("of-engines"), "a1b2")
    assert host.known == FULL_CREDENTIALS
    assert (host.text(TLS), host.text("/etc/passwd")) == ("a certificate", "")


def test_file_with_unsafe_mode_or_owner_is_flagged_but_still_read():
    host = parse_outputs(f"640 0\n{FILE.reveal()}", f"600 1000\n{LINE.reveal()}", "", "", "", "", "")
    assert (host.exposed, host.running, host.known) == ({SECRETS, ENGINE_ENV_FILE}, None, FULL_CREDENTIALS)


def test_empty_output_yields_no_credentials():
    assert parse_outputs("", "", "", "", "", "", "") == HostCredentials()
    assert HostCredentials().known is None


def test_all_commands_that_read_credentials_flag_their_output_as_secret():
    assert all(query.private for query in question.queries)
