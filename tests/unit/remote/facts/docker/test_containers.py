"""Tests how containers and endpoints are read from an engine's answers, real and malformed ones."""

from __future__ import annotations

import contextlib
import copy
import json
from pathlib import Path

import pytest

from overweave.core.errors import EngineError
from overweave.remote.facts.docker.containers import (
    ContainerEndpoint,
    ListedContainer,
    fetch_swarm_address,
    inspect_container,
    list_host_containers,
)

RAW = json.loads((Path(__file__).parents[1] / "captured/container.json").read_text())
"""`GET /containers/web/json` of Docker 20.10.5, a container on a key-value overlay."""


class CannedEngine:
    """An engine that returns the given responses."""

    def __init__(self, *, containers=(), container=None, info=None):
        self._containers, self._container, self._info = containers, container or {}, info

    def containers(self):
        return list(self._containers)

    def container(self, name):
        return self._container[name]

    def read_ahead(self, *methods, containers=()):
        return contextlib.nullcontext()

    def info(self):
        return self._info


def patch_container(**parts):
    """Return a copy of the captured container with fields replaced. A double underscore separates nested
    keys."""
    raw = copy.deepcopy(RAW)
    for path, value in parts.items():
        *parent_keys, last = path.split("__")
        parent = raw
        for key in parent_keys:
            parent = parent[key]
        parent[last] = value
    return raw


def inspect_raw(raw, **others):
    return inspect_container(CannedEngine(container={"id": raw} | others), "host1", "id")


def test_recorded_docker_inspect_output_is_parsed_including_overlay_endpoint():
    found = inspect_raw(RAW)
    assert (found.host, found.name, found.mode, found.running) == ("host1", "web", "overweave", True)
    assert found.sandbox == f"/proc/{RAW['State']['Pid']}/ns/net"
    (endpoint,) = found.endpoints
    raw = RAW["NetworkSettings"]["Networks"]["overweave"]
    assert endpoint == ContainerEndpoint(
        "overweave",
        raw["NetworkID"],
        raw["EndpointID"],
        "10.211.0.5",
        16,
        "02:42:0a:d3:00:05",
        "",
        tuple(raw["Aliases"]),
    )
    assert found.endpoint(raw["NetworkID"]) == endpoint
    assert found.endpoint("another") is None


def test_stopped_container_has_no_pid():
    found = inspect_raw(patch_container(State={"Running": False, "Pid": 0}))
    assert (found.running, found.pid) == (False, 0)


def test_container_sharing_another_containers_network_reports_that_containers_endpoints():
    sidecar = patch_container(Name="/sidecar", HostConfig__NetworkMode="container:abc", NetworkSettings={})
    found = inspect_raw(sidecar, abc=RAW)
    assert (found.name, found.shares) == ("sidecar", "web")
    assert [e.address for e in found.endpoints] == ["10.211.0.5"]


def test_container_listing_ignores_link_alias_names():
    raws = [
        {"Id": "a" * 64, "Names": ["/web/db", "/db"], "State": "running"},
        {"Id": "b" * 64, "Names": None, "State": "exited"},
    ]
    assert list_host_containers(CannedEngine(containers=raws), "h") == (
        ListedContainer("h", "db", "a" * 64, True),
        ListedContainer("h", "?", "b" * 64, False),
    )


@pytest.mark.parametrize(
    "raw",
    [
        patch_container(State__Pid=-1),
        patch_container(State__Pid="1; reboot"),
        patch_container(NetworkSettings__Networks=[1]),
        patch_container(NetworkSettings__Networks__overweave__IPAddress="10.0.0.1; reboot"),
        patch_container(NetworkSettings__Networks__overweave__MacAddress=7),
        patch_container(Name=None),
        patch_container(State=3),
        {},
        None,
    ],
)
def test_malformed_inspect_response_raises_engine_error(raw):
    with pytest.raises(EngineError) as caught:
        inspect_raw(raw)
    assert str(caught.value).startswith("host1: inspecting container id: the engine's answer can't be read: ")


def test_swarm_address_is_read_from_info_and_validated():
    assert fetch_swarm_address(CannedEngine(info={"Swarm": {"NodeAddr": "10.0.0.1"}}), "h") == "10.0.0.1"
    assert fetch_swarm_address(CannedEngine(info={"Swarm": {"NodeAddr": ""}}), "h") == ""
    assert fetch_swarm_address(CannedEngine(info={}), "h") == ""
    with pytest.raises(EngineError):
        fetch_swarm_address(CannedEngine(info={"Swarm": {"NodeAddr": "nowhere"}}), "h")
