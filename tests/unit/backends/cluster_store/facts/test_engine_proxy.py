"""Tests whether an engine uses a proxy to reach its store."""

from __future__ import annotations

import pytest

from overweave.backends.cluster_store.facts.engine_proxy import (
    ENVIRONMENT_QUERY,
    EngineProxy,
    parse_engine_proxy,
)
from overweave.core.command import CommandResult


def parse_environment(environment):
    return parse_engine_proxy(CommandResult(ENVIRONMENT_QUERY, 0, f"Environment={environment}\n", ""))


@pytest.mark.parametrize(
    ("environment", "proxy"),
    [
        ("", EngineProxy()),
        ("DOCKER_OPTS=-D", EngineProxy()),
        ("HTTP_PROXY=http://10.0.0.9:3128", EngineProxy("http://10.0.0.9:3128")),
        ("http_proxy=http://ops:p%40ss@10.0.0.9:3128", EngineProxy("http://10.0.0.9:3128")),
        ("HTTP_PROXY=ops:secret@10.0.0.9:3128", EngineProxy("10.0.0.9:3128")),
        (
            'HTTP_PROXY=http://proxy "NO_PROXY=localhost, 10.0.0.0/8,$(reboot)" no_proxy=x',
            EngineProxy("http://proxy", ("localhost", "10.0.0.0/8")),
        ),
        ('HTTP_PROXY="http://proxy', EngineProxy()),
    ],
)
def test_proxy_is_parsed_from_systemd_environment_without_password(environment, proxy):
    assert parse_environment(environment) == proxy


@pytest.mark.parametrize(
    ("exempt", "carries"),
    [
        ((), True),
        (("localhost", "127.0.0.1", ".example.com"), True),
        (("10.9.9.9",), False),
        (("10.9.9.9:8500",), False),
        (("10.9.9.9:8501",), True),
        (("10.9.0.0/16",), False),
        (("10.8.0.0/16",), True),
        (("*",), False),
    ],
)
def test_no_proxy_exempts_by_address_port_cidr_or_wildcard(exempt, carries):
    assert EngineProxy("http://proxy", exempt).applies_to("10.9.9.9", 8500) is carries


def test_proxy_never_applies_to_loopback_or_when_unset():
    assert not EngineProxy("http://proxy").applies_to("127.0.0.1", 8500)
    assert not EngineProxy().applies_to("10.9.9.9", 8500)
