"""Tests the credentials for the store, as the two files of a host contain them."""

from __future__ import annotations

import json
import uuid
from base64 import b64decode
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.backends.cluster_store.facts.credentials import (
    Credentials,
    generate_credentials,
    parse_credentials,
    parse_engine_token,
    render_engine_env_file,
    render_operator_token_file,
    render_secrets_file,
    resolve_credentials,
)
from overweave.core.command import Secret

FULL_CREDENTIALS = Credentials(*map(Secret, ("Z29zc2lw", "of-agents", "of-engines", "of-all")))
AGENT_CREDENTIALS = replace(FULL_CREDENTIALS, management=None)


def read_back(credentials, *, server):
    return parse_credentials(
        render_secrets_file(credentials, server=server).reveal(), render_engine_env_file(credentials).reveal()
    )


def test_consul_gossip_key_and_acl_tokens_are_rendered_into_their_respective_files():
    assert json.loads(render_secrets_file(FULL_CREDENTIALS, server=True).reveal()) == {
        "encrypt": "Z29zc2lw",
        "acl": {"tokens": {"agent": "of-agents", "master": "of-all"}},
    }
    assert json.loads(render_secrets_file(FULL_CREDENTIALS, server=False).reveal())["acl"] == {
        "tokens": {"agent": "of-agents"}
    }
    assert (
        render_operator_token_file(FULL_CREDENTIALS).reveal(),
        render_operator_token_file(AGENT_CREDENTIALS),
    ) == (
        "of-all\n",
        None,
    )
    assert render_engine_env_file(FULL_CREDENTIALS).reveal() == "CONSUL_HTTP_TOKEN=of-engines\n"


def test_credentials_round_trip_with_management_token_only_on_servers():
    assert read_back(FULL_CREDENTIALS, server=True) == FULL_CREDENTIALS
    assert read_back(FULL_CREDENTIALS, server=False) == AGENT_CREDENTIALS
    assert read_back(AGENT_CREDENTIALS, server=True) == AGENT_CREDENTIALS
    assert (FULL_CREDENTIALS.strongest_token, AGENT_CREDENTIALS.strongest_token) == (
        Secret("of-all"),
        Secret("of-engines"),
    )


@pytest.mark.parametrize(
    ("file", "environment"),
    [
        ("", ""),
        (render_secrets_file(FULL_CREDENTIALS, server=True).reveal(), ""),
        ("", render_engine_env_file(FULL_CREDENTIALS).reveal()),
        ("[]", render_engine_env_file(FULL_CREDENTIALS).reveal()),
        ("[" * 100_000, render_engine_env_file(FULL_CREDENTIALS).reveal()),
        (
            '{"encrypt": 1, "acl": {"tokens": {"agent": "a"}}}',
            render_engine_env_file(FULL_CREDENTIALS).reveal(),
        ),
        (
            '{"encrypt": "", "acl": {"tokens": {"agent": "a"}}}',
            render_engine_env_file(FULL_CREDENTIALS).reveal(),
        ),
        (
            '{"encrypt": "k", "acl": {"tokens": {"agent": "ä"}}}',
            render_engine_env_file(FULL_CREDENTIALS).reveal(),
        ),
        ('{"encrypt": "k", "acl": {"tokens": {"agent": "a", "master": []}, "x": 1}}', "CONSUL_HTTP_TOKEN=\n"),
    ],
)
def test_malformed_credential_files_parse_as_none(file, environment):
    assert parse_credentials(file, environment) is None


@given(st.text(), st.text())
def test_credential_parsers_survive_arbitrary_text(file, environment):
    parse_credentials(file, environment)
    parse_engine_token(environment)


def test_generated_credentials_are_unique_and_in_consul_format():
    one, two = generate_credentials(), generate_credentials()
    assert len(b64decode(one.gossip.reveal())) == 32
    tokens = [token.reveal() for token in (one.agent, one.engine, one.management, two.agent, two.engine)]
    assert len({str(uuid.UUID(token)) for token in tokens}) == len(tokens)
    assert one.gossip != two.gossip


def test_existing_server_credentials_are_reused():
    assert resolve_credentials([None, AGENT_CREDENTIALS, FULL_CREDENTIALS]) == FULL_CREDENTIALS
    assert resolve_credentials([AGENT_CREDENTIALS, None], FULL_CREDENTIALS) == FULL_CREDENTIALS
    assert resolve_credentials([None, None], FULL_CREDENTIALS) == FULL_CREDENTIALS


def test_missing_credentials_are_generated():
    other = replace(FULL_CREDENTIALS, management=Secret("new"))
    assert resolve_credentials([AGENT_CREDENTIALS], other) == other
    alone = resolve_credentials([AGENT_CREDENTIALS])
    assert replace(alone, management=None) == AGENT_CREDENTIALS
    assert uuid.UUID(alone.management.reveal())
    assert resolve_credentials([]) != resolve_credentials([])


def test_credentials_are_hidden_in_str_and_repr():
    shown = (
        f"{FULL_CREDENTIALS} {FULL_CREDENTIALS!r} {render_secrets_file(FULL_CREDENTIALS, server=True)} "
        f"{render_engine_env_file(FULL_CREDENTIALS)!r}"
    )
    assert all(word not in shown for word in ("Z29zc2lw", "of-agents", "of-engines", "of-all"))
