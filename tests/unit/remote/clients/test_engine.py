"""Tests the client of an engine: older engines, and the operator's own settings of Docker."""

from __future__ import annotations

import json

import pytest
from tests.hostile.test_answers import Server, reply

from overweave.core.errors import EngineError, UsageError
from overweave.core.model import Access, Host
from overweave.remote.clients.engine import EngineApi

HOST = Host("web1", Access("10.0.0.1"))


class Engine:
    """Answers like an engine with this version of the API, and keeps what it was asked."""

    def __init__(self, version="1.41"):
        self._version = version
        self.asked = []

    def __call__(self, line):
        method, path, _ = line.split()
        if path in ("/_ping", "/version"):
            return [reply(json.dumps({"ApiVersion": self._version}).encode())]
        self.asked.append(f"{method} {path.partition('/containers')[2]}")
        return [reply(b"{}")]


@pytest.mark.parametrize(
    ("version", "asked"),
    [
        ("1.24", ["DELETE /probe?v=True&link=False&force=True"]),
        ("1.29", ["DELETE /probe?v=True&link=False&force=True"]),
        ("1.30", ["POST /probe/kill", "POST /probe/wait?condition=removed"]),
    ],
)
def test_a_container_is_ended_as_its_engine_can(version, asked):
    """Before 17.06, an engine can't be asked to wait until a container is gone."""
    engine = Engine(version)
    EngineApi(Server(engine), HOST).end_container("probe")
    assert engine.asked == asked


def test_an_engine_whose_ping_tells_its_version_is_not_asked_again():
    server = Server(lambda line: [reply(b"{}", "200 OK\r\nApi-Version: 1.51")])
    EngineApi(server, HOST).info()
    assert server.requests == ["GET /_ping HTTP/1.1", "GET /v1.51/info HTTP/1.1"]


@pytest.fixture
def docker_config(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    return tmp_path / "config.json"


@pytest.mark.filterwarnings("ignore:docker-credential-nowhere not installed")
def test_a_missing_program_for_credentials_is_named(docker_config):
    docker_config.write_text('{"credsStore": "nowhere"}')
    engine = EngineApi(Server(Engine()), HOST)
    assert engine.info() == {}
    with pytest.raises(UsageError) as caught:
        engine.pull_image("busybox:1.36")
    assert str(caught.value) == (
        f"this machine: {docker_config}: docker-credential-nowhere not installed or not available in PATH\n"
        "  -> correct that file: its `auths`, `credsStore` and `credHelpers` are for registries"
    )


def test_settings_of_docker_that_make_no_sense_are_no_silence_of_an_engine(docker_config):
    docker_config.write_text('{"auths": {"reg.example.org": "secret"}}')
    with pytest.raises(UsageError, match="json: Invalid configuration for registry reg"):
        EngineApi(Server(Engine()), HOST).info()


def test_what_the_sdk_itself_refuses_is_told_in_its_words():
    with pytest.raises(EngineError, match=r"API versions below 1\.24 are no longer supported"):
        EngineApi(Server(Engine("1.20")), HOST).info()
