"""Tests the client of an engine: older engines, and the operator's own settings of Docker."""

from __future__ import annotations

import json

import pytest
from tests.hostile.test_answers import FakeHttpServer, make_http_response

from overweave.core.errors import EngineError, UsageError
from overweave.core.model import Access, Host
from overweave.remote.clients.engine import EngineApi

HOST = Host("web1", Access("10.0.0.1"))


class EngineResponder:
    """A responder that answers like an engine with the given API version, and records the requests."""

    def __init__(self, version="1.41"):
        self._version = version
        self.asked = []

    def __call__(self, line):
        method, path, _ = line.split()
        if path in ("/_ping", "/version"):
            return [make_http_response(json.dumps({"ApiVersion": self._version}).encode())]
        self.asked.append(f"{method} {path.partition('/containers')[2]}")
        return [make_http_response(b"{}")]


@pytest.mark.parametrize(
    ("version", "asked"),
    [
        ("1.24", ["DELETE /probe?v=True&link=False&force=True"]),
        ("1.29", ["DELETE /probe?v=True&link=False&force=True"]),
        ("1.30", ["POST /probe/kill", "POST /probe/wait?condition=removed"]),
    ],
)
def test_killing_container_uses_forced_delete_on_docker_api_older_than_1_30(version, asked):
    """Before 17.06, an engine can't be asked to wait until a container is gone."""
    engine = EngineResponder(version)
    EngineApi(FakeHttpServer(engine), HOST).end_container("probe")
    assert engine.asked == asked


def test_api_version_in_ping_header_avoids_version_request():
    server = FakeHttpServer(lambda line: [make_http_response(b"{}", "200 OK\r\nApi-Version: 1.51")])
    EngineApi(server, HOST).info()
    assert server.requests == ["GET /_ping HTTP/1.1", "GET /v1.51/info HTTP/1.1"]


@pytest.fixture
def docker_config(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    return tmp_path / "config.json"


@pytest.mark.filterwarnings("ignore:docker-credential-nowhere not installed")
def test_pull_error_names_missing_credential_helper(docker_config):
    docker_config.write_text('{"credsStore": "nowhere"}')
    engine = EngineApi(FakeHttpServer(EngineResponder()), HOST)
    assert engine.info() == {}
    with pytest.raises(UsageError) as caught:
        engine.pull_image("busybox:1.36")
    assert str(caught.value) == (
        f"this machine: {docker_config}: docker-credential-nowhere not installed or not available in PATH\n"
        "  -> correct that file: its `auths`, `credsStore` and `credHelpers` are for registries"
    )


def test_invalid_docker_config_raises_usage_error(docker_config):
    docker_config.write_text('{"auths": {"reg.example.org": "secret"}}')
    with pytest.raises(UsageError, match="json: Invalid configuration for registry reg"):
        EngineApi(FakeHttpServer(EngineResponder()), HOST).info()


def test_unsupported_api_version_reports_sdk_message():
    with pytest.raises(EngineError, match=r"API versions below 1\.24 are no longer supported"):
        EngineApi(FakeHttpServer(EngineResponder("1.20")), HOST).info()
