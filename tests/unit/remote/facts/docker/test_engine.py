"""Tests how an engine's answers about itself are read, with captured JSON."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from tests.contract.fakes import FakeEngine
from tests.unit.remote.facts.answers import FAILED_ANSWER, answer_queries

from overweave.core.command import CommandResult, query
from overweave.core.errors import EngineError
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.daemon_json import DaemonJson, parse_daemon_json
from overweave.remote.facts.docker.dockerd import add_dockerd_facts, dockerd_question
from overweave.remote.facts.docker.engine import Container, IpamPool, NetworkFact, fetch_engine_facts

CAPTURED = json.loads((Path(__file__).parents[1] / "captured" / "engine.json").read_text())


class CannedEngine:
    """An engine that returns the given responses, or is down if they are None."""

    def __init__(self, said):
        self._said = said

    def read_ahead(self, *methods, containers=()):
        return contextlib.nullcontext()

    def __getattr__(self, call):
        def answer(*arguments):
            if self._said is None:
                raise EngineError("reading the engine's state: the engine does not answer", host="h")
            return self._said[call] if not arguments else {}

        return answer


def gather_engine(engine, dockerd):
    return add_dockerd_facts(fetch_engine_facts(engine), dockerd)


def make_dockerd_facts(version="Docker version 20.10.5+dfsg1, build 55c4c88\n", stores="consul etcd\n"):
    return dockerd_question.parse(
        answer_queries(
            dockerd_question.queries, {"dockerd --version": version, "--cluster-store=consul": stores}
        )
    )


@pytest.mark.parametrize(
    ("status", "in_containerd", "on_loop"),
    [
        ([["driver-type", "io.containerd.snapshotter.v1"]], True, False),
        ([["Backing Filesystem", "extfs"], ["Supports d_type", "true"]], False, False),
        ([["Data loop file", "/var/lib/docker/devicemapper/data"]], False, True),
        (None, False, False),
    ],
)
def test_containerd_and_loop_storage_are_detected_from_driver_status(status, in_containerd, on_loop):
    info = CAPTURED["info"] | {"DriverStatus": status}
    found = gather_engine(CannedEngine(CAPTURED | {"info": info}), make_dockerd_facts())
    assert (found.in_containerd, found.on_loop) == (in_containerd, on_loop)


def test_recorded_docker_api_responses_parse_into_containers_images_volumes_and_networks():
    found = gather_engine(CannedEngine(CAPTURED), make_dockerd_facts(version=""))
    assert (found.running, found.version, found.reason) == (True, "20.10.5+dfsg1", "")
    assert (found.speaks_consul, found.swarm) == (True, False)
    assert found.containers == (
        Container(
            "consul",
            "consul:1.8.7",
            True,
            {"io.overweave.spec": "016846b4d2648130"},
            ("host",),
            mode="host",
            has_data=True,
        ),
    )
    assert found.container("consul") == found.containers[0]
    assert found.images == {"consul:1.8.7", "busybox:1.30.1"}
    assert found.volumes == {"overweave-consul"}
    assert sorted((n.name, n.driver, n.scope, n.subnets) for n in found.networks) == [
        ("bridge", "bridge", "local", ("172.17.0.0/16",)),
        ("docker_gwbridge", "bridge", "local", ("172.18.0.0/16",)),
        ("host", "host", "local", ()),
        ("none", "null", "local", ()),
        ("overweave", "overlay", "global", ("10.211.0.0/16",)),
    ]
    assert found.network("nope") is None
    assert found.container("nope") is None


def test_stopped_docker_is_reported_with_connection_error_and_installed_version():
    found = gather_engine(CannedEngine(None), make_dockerd_facts(stores=""))
    assert (found.running, found.version, found.speaks_consul) == (False, "20.10.5+dfsg1", False)
    assert found.reason == "reading the engine's state: the engine does not answer"
    assert (found.containers, found.images, found.volumes, found.networks) == ((), set(), set(), ())


def test_engine_is_absent_without_dockerd():
    assert make_dockerd_facts(version=(127, "")) == Absent("Docker is not installed: there is no dockerd")


@pytest.mark.parametrize(
    ("swarm", "active"),
    [
        (None, False),
        ({}, False),
        ({"LocalNodeState": ""}, False),
        ({"LocalNodeState": "inactive"}, False),
        ({"LocalNodeState": "active"}, True),
        ({"LocalNodeState": "pending"}, True),
        ({"LocalNodeState": "locked"}, True),
    ],
)
def test_active_pending_and_locked_states_count_as_swarm_mode(swarm, active):
    assert (
        gather_engine(CannedEngine(CAPTURED | {"info": {"Swarm": swarm}}), make_dockerd_facts()).swarm
        is active
    )


POOL = {
    "Subnet": "10.0.1.0/24",
    "IPRange": "10.0.1.64/26",
    "Gateway": "10.0.1.1",
    "AuxiliaryAddresses": {"printer": "10.0.1.9"},
}


def test_engine_parser_accepts_null_and_optional_fields():
    responses = {
        "info": {"FirewallBackend": {"Driver": "nftables+firewalld"}},
        "containers": [
            {"Names": None, "Image": None, "State": "exited", "Labels": None},
            {"Names": ["/a", "/b/a"], "Image": "x", "State": "running", "Labels": {"k": "v"}},
        ],
        "images": [{"RepoTags": None}, {"RepoTags": ["a:1", "b:2"]}],
        "volumes": [],
        "networks": [
            {"Id": "1", "Name": "n", "IPAM": None, "Options": None},
            {
                "Id": "2",
                "Name": "m",
                "Driver": "overlay",
                "Scope": "global",
                "IPAM": {"Config": [{"Subnet": "10.0.0.0/24"}, {"Gateway": "x"}, POOL]},
                "Options": {"k": 1},
                "Labels": {"team": "web"},
                "Attachable": True,
                "Internal": True,
            },
        ],
    }
    found = gather_engine(CannedEngine(responses), make_dockerd_facts())
    assert found.version == "20.10.5+dfsg1"
    assert found.containers == (Container("?", "", False, {}), Container("a", "x", True, {"k": "v"}))
    assert found.images == {"a:1", "b:2"}
    assert found.firewall == "nftables+firewalld"
    assert found.networks == (
        NetworkFact("1", "n", "", "", (), {}),
        NetworkFact(
            "2",
            "m",
            "overlay",
            "global",
            ("10.0.0.0/24", "10.0.1.0/24"),
            {"k": "1"},
            True,
            True,
            pools=(
                IpamPool("10.0.0.0/24"),
                IpamPool("10.0.1.0/24", "10.0.1.64/26", "10.0.1.1", {"printer": "10.0.1.9"}),
            ),
            labels={"team": "web"},
        ),
    )


IMAGE_IDS = [f"sha256:{digit * 64}" for digit in "ab"]


@pytest.mark.parametrize(
    ("shown", "id_", "image"),
    [
        ("docker.io/library/busybox:1", IMAGE_IDS[0], "docker.io/library/busybox:1"),
        ("aaaaaaaaaaaa", IMAGE_IDS[0], "busybox:1"),
        (IMAGE_IDS[0], IMAGE_IDS[0], "busybox:1"),
        (IMAGE_IDS[1], IMAGE_IDS[1], f"busybox@{IMAGE_IDS[0]}"),
        ("a", IMAGE_IDS[0], "a"),
        (f"sha256:{'c' * 64}", f"sha256:{'c' * 64}", f"sha256:{'c' * 64}"),
    ],
)
def test_container_image_id_resolves_to_image_name(shown, id_, image):
    responses = {
        "info": {},
        "containers": [{"Names": ["/web"], "Image": shown, "ImageID": id_, "State": "exited"}],
        "images": [
            {"Id": IMAGE_IDS[0], "RepoTags": ["busybox:1", "a:latest"], "RepoDigests": ["<none>@<none>"]},
            {"Id": IMAGE_IDS[1], "RepoTags": ["<none>:<none>"], "RepoDigests": [f"busybox@{IMAGE_IDS[0]}"]},
        ],
        "volumes": [],
        "networks": [],
    }
    found = gather_engine(CannedEngine(responses), make_dockerd_facts())
    assert found.images == {"busybox:1", "a:latest", f"busybox@{IMAGE_IDS[0]}"}
    assert found.containers[0].image == image


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", DaemonJson({})),
        (" \n", DaemonJson({})),
        ('{"mtu": 1400}', DaemonJson({"mtu": 1400})),
        ("[]", DaemonJson({}, "/etc/docker/daemon.json is not a JSON object")),
        ("null", DaemonJson({}, "/etc/docker/daemon.json is not a JSON object")),
        (
            '{"a" 1}',
            DaemonJson(
                {},
                "/etc/docker/daemon.json is not JSON: Expecting ':' delimiter: line 1 column 6 (char 5)",
            ),
        ),
    ],
)
def test_daemon_json_parses_to_settings_or_error_message(text, expected):
    assert parse_daemon_json(CommandResult(query("cat"), 0, text, "")) == expected


@given(st.text(max_size=30))
@example("[" * 100_000)
@example("9" * 5000)
def test_daemon_json_parser_survives_arbitrary_text(text):
    found = parse_daemon_json(CommandResult(query("cat"), 0, text, ""))
    assert isinstance(found.settings, dict)


JSON_KEYS = [
    "Id",
    "Name",
    "Names",
    "Image",
    "State",
    "Labels",
    "RepoTags",
    "Driver",
    "Scope",
    "IPAM",
    "Config",
    "Subnet",
    "Options",
    "Swarm",
    "ServerVersion",
]
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(JSON_KEYS), inner, max_size=5)
    ),
    max_leaves=10,
)


@given(st.fixed_dictionaries(dict.fromkeys(CAPTURED, JSON)))
def test_engine_parser_raises_only_expected_errors_on_arbitrary_json(said):
    try:
        gather_engine(CannedEngine(said), make_dockerd_facts())
    except (ValueError, KeyError, TypeError, AttributeError):
        return


def test_engine_with_unknown_version_still_counts_as_installed():
    assert (
        gather_engine(CannedEngine(None), make_dockerd_facts(version="", stores=FAILED_ANSWER)).version == ""
    )


def test_linked_container_is_listed_under_its_own_name():
    class LinkedEngine(FakeEngine):
        def containers(self):
            return [{"Names": ["/app/db", "/db"], "NetworkSettings": {"Networks": {"bridge": {}}}}]

    facts = fetch_engine_facts(LinkedEngine("a"))
    assert (facts.containers[0].name, facts.attachments[0].container) == ("db", "db")
