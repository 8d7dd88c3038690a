"""Tests how an engine's answers about its swarm are read: those of Docker 20.10.5, and malformed ones."""

from __future__ import annotations

import contextlib
import copy
import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.errors import EngineError
from overweave.remote.facts.swarm.nodes import (
    Cluster,
    Node,
    SwarmFacts,
    SwarmMembership,
    gather_nodes,
    parse_membership,
)

CAPTURED = json.loads((Path(__file__).parents[1] / "captured/swarm.json").read_text())
MANAGER_ID = "dtd6v483lttbk587slcmhte8d"


class CannedManager:
    def __init__(self, nodes, cluster=None):
        self._nodes, self._cluster = nodes, {} if cluster is None else cluster

    def nodes(self):
        return self._nodes

    def cluster(self):
        return self._cluster


def test_manager_membership_is_parsed_from_docker_20_info():
    assert parse_membership(CAPTURED["20.10.5"]["info"]) == SwarmMembership(
        state="active",
        node=MANAGER_ID,
        address="10.77.77.77",
        manager=True,
        remotes=("10.77.77.77:2377",),
        cluster="h0284mg0s55d8yod3wemyo9mn",
        port=4789,
        pools=("10.0.0.0/8",),
    )


def test_manager_membership_is_parsed_from_docker_26_info():
    member = parse_membership(CAPTURED["26.1.5"]["info"])
    assert (member.state, member.manager, member.node) == ("active", True, "e1m5niuq6yk1iqf70oqlxzxei")
    assert (member.cluster, member.port, member.remotes) == (
        "eut1cmxamc7ure0f61wb7qzb4",
        4789,
        ("10.77.77.77:2377",),
    )


def test_inactive_swarm_parses_as_no_membership():
    for version in CAPTURED.values():
        assert parse_membership(version["inactive"]) == SwarmMembership()
    assert not SwarmMembership().there


@pytest.mark.parametrize("info", [{}, {"Swarm": None}, {"Swarm": {}}, {"Swarm": {"LocalNodeState": ""}}])
def test_missing_swarm_info_parses_as_no_membership(info):
    assert parse_membership(info) == SwarmMembership()


@pytest.mark.parametrize(
    ("state", "there", "active"),
    [
        ("inactive", False, False),
        ("pending", True, False),
        ("active", True, True),
        ("error", True, False),
        ("locked", True, False),
    ],
)
def test_every_node_state_except_inactive_counts_as_swarm_member(state, there, active):
    member = parse_membership({"Swarm": {"LocalNodeState": state}})
    assert (member.there, member.active) == (there, active)


def test_membership_error_is_sanitized_to_single_line():
    info = {"LocalNodeState": "error", "Error": "rpc error\n\x1b[31mcode = Unavailable"}
    assert parse_membership({"Swarm": info}).error == "rpc error  [31mcode = Unavailable"


@pytest.mark.parametrize("version", CAPTURED)
def test_recorded_swarm_node_list_parses_to_one_ready_manager_that_is_leader(version):
    found = gather_nodes(CannedManager(CAPTURED[version]["nodes"]))
    (node,) = found.nodes.values()
    assert list(found.nodes) == [CAPTURED[version]["info"]["Swarm"]["NodeID"]]
    assert node == Node(
        node.id,
        "host1",
        "manager",
        "active",
        "ready",
        "10.77.77.77",
        "reachable",
        leader=True,
        version=9,
        raft_address="10.77.77.77",
        engine=CAPTURED[version]["nodes"][0]["Description"]["Engine"]["EngineVersion"],
    )
    assert node.spec == {"Labels": {}, "Role": "manager", "Availability": "active"}
    assert node.ready
    assert found.leader == "host1"


@pytest.mark.parametrize(
    ("status", "manager", "ready"),
    [
        ("ready", None, True),
        ("ready", {}, True),
        ("ready", {"Reachability": "reachable"}, True),
        ("ready", {"Reachability": "unreachable"}, False),
        ("ready", {"Reachability": "unknown"}, False),
        ("down", None, False),
        ("down", {"Reachability": "reachable"}, False),
        ("unknown", None, False),
        ("disconnected", None, False),
    ],
)
def test_node_readiness_needs_ready_state_and_manager_reachability(status, manager, ready):
    (node,) = gather_nodes(
        CannedManager([{"ID": "n", "Status": {"State": status}, "ManagerStatus": manager}])
    ).nodes.values()
    assert node.ready is ready


def test_missing_node_fields_default_to_empty():
    node = Node("n", "", "", "", "", "")
    for raw_node in (
        {"ID": "n"},
        {"ID": "n", "Spec": None, "Description": None, "Status": None, "Version": None},
    ):
        assert gather_nodes(CannedManager([raw_node])) == SwarmFacts({"n": node})


TLS_INFO = {"TrustRoot": "pem\n", "CertIssuerSubject": "MBM=", "CertIssuerPublicKey": "MFk="}


def test_cluster_facts_include_ca_rotation_and_autolock():
    raw_cluster = {
        "Version": {"Index": 12},
        "TLSInfo": TLS_INFO,
        "RootRotationInProgress": True,
        "Spec": {
            "EncryptionConfig": {"AutoLockManagers": True},
            "CAConfig": {"ExternalCAs": [{"Protocol": "cfssl", "URL": "https://ca\n.example"}]},
        },
    }
    nodes = [
        {"ID": "n", "Description": {"TLSInfo": TLS_INFO}},
        {"ID": "m", "Description": {"TLSInfo": None}},
    ]
    found = gather_nodes(CannedManager(nodes, raw_cluster))
    assert found.cluster == Cluster(
        12, authority=found.nodes["n"].authority, rotating=True, external="https://ca .example", autolock=True
    )
    assert found.cluster.spec == raw_cluster["Spec"]
    assert found.cluster.authority.split() == ["pem", "MFk="]
    assert found.nodes["m"].authority == ""
    assert gather_nodes(CannedManager([])).cluster == Cluster()


def test_leaderless_swarm_has_empty_leader_name():
    assert SwarmFacts({}).leader == ""
    raw_nodes = copy.deepcopy(CAPTURED["20.10.5"]["nodes"])
    del raw_nodes[0]["ManagerStatus"]["Leader"]
    assert gather_nodes(CannedManager(raw_nodes)).leader == ""


def test_node_listing_on_non_manager_raises_engine_error():
    class NoManager:
        def nodes(self):
            raise EngineError("listing the swarm's nodes: This node is not a swarm manager.", status=503)

    with pytest.raises(EngineError, match="not a swarm manager"):
        gather_nodes(NoManager())


JSON_KEYS = [
    "ID", "Spec", "Status", "State", "Addr", "ManagerStatus", "Reachability", "Leader", "Description",
    "Hostname", "Version", "Index", "Role", "Availability", "Swarm", "LocalNodeState", "NodeID", "NodeAddr",
    "ControlAvailable", "RemoteManagers", "Error", "Cluster", "DataPathPort", "TLSInfo", "TrustRoot",
    "CAConfig", "ExternalCAs", "URL", "EncryptionConfig", "AutoLockManagers", "RootRotationInProgress",
]  # fmt: skip
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(JSON_KEYS), inner, max_size=5)
    ),
    max_leaves=12,
)
NODE = st.dictionaries(st.sampled_from(JSON_KEYS), JSON, max_size=6)


@given(
    st.fixed_dictionaries({"Swarm": JSON}),
    st.lists(NODE.map(lambda node: {"ID": "n"} | node), max_size=3),
    NODE,
)
def test_swarm_parsers_raise_only_expected_errors_on_arbitrary_json(info, nodes, cluster):
    with contextlib.suppress(ValueError, KeyError, TypeError, AttributeError):
        assert isinstance(parse_membership(info), SwarmMembership)
    with contextlib.suppress(EngineError):
        assert isinstance(gather_nodes(CannedManager(nodes, cluster)), SwarmFacts)


@pytest.mark.parametrize(
    ("said", "why"),
    [
        ([{}], "KeyError: 'ID'"),
        ([{"ID": 7}], "ValueError: 7 is no text"),
        ([7], "AttributeError: 'int' object has no attribute 'get'"),
        ([{"ID": "n", "Version": {"Index": -1}}], "ValueError: -1 is no whole number"),
        (None, "TypeError: 'NoneType' object is not iterable"),
    ],
)
def test_malformed_node_list_raises_engine_error(said, why):
    with pytest.raises(EngineError) as caught:
        gather_nodes(CannedManager(said))
    assert str(caught.value) == (
        f"the swarm's nodes make no sense: {why}\n  -> please report this with the output of `docker node ls`"
    )


@pytest.mark.parametrize(
    "change",
    [
        {"NodeID": 1},
        {"LocalNodeState": ["active"]},
        {"RemoteManagers": {"Addr": "x"}},
        {"Cluster": {"DataPathPort": -1}},
        {"Cluster": {"DataPathPort": True}},
        {"Cluster": {"DataPathPort": 1 << 64}},
        {"Cluster": {"ID": [1]}},
    ],
)
def test_wrongly_typed_membership_field_raises_value_error(change):
    with pytest.raises(ValueError, match="is no "):
        parse_membership({"Swarm": change})


def test_node_names_are_sanitized_and_truncated():
    raw_node = {"ID": "n\n1", "Description": {"Hostname": "h\x1b[2J" + "x" * 9000}}
    (node,) = gather_nodes(CannedManager([raw_node])).nodes.values()
    assert node.id == "n 1"
    assert node.name.startswith("h [2Jxx")
    assert len(node.name) == 4096
