"""Tests whether an engine uses a proxy to reach its store."""

from __future__ import annotations

import pytest

from overweave.core.command import Result
from overweave.remote.facts.engine_proxy import QUERY, EngineProxy, parse_engine_proxy


def parsed(environment):
    return parse_engine_proxy(Result(QUERY, 0, f"Environment={environment}\n", ""))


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
def test_what_systemd_shows(environment, proxy):
    assert parsed(environment) == proxy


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
def test_who_is_exempt(exempt, carries):
    assert EngineProxy("http://proxy", exempt).applies_to("10.9.9.9", 8500) is carries


def test_loopback_is_always_exempt_and_so_is_everybody_without_a_proxy():
    assert not EngineProxy("http://proxy").applies_to("127.0.0.1", 8500)
    assert not EngineProxy().applies_to("10.9.9.9", 8500)
