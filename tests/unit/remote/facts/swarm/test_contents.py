"""Tests how the contents of a swarm are read from the answers of a manager (Docker 26)."""

from __future__ import annotations

from overweave.agent.model.labels import PROBE_LABEL
from overweave.remote.facts.swarm.contents import (
    ContainerAttachment,
    ServiceSummary,
    SwarmContents,
    parse_contents,
)

NETWORK_ID = "zwgmuzamdm0z732ab1ykkxq9y"


def make_swarm_object(name, **more):
    return {"ID": f"id of {name}", "Spec": {"Name": name, **more}}


def make_task(state="running", **spec):
    return {
        "NodeID": "n1",
        "Status": {"State": state},
        "Spec": {"Networks": [{"Target": NETWORK_ID}], **spec},
    }


def test_service_networks_are_listed_even_without_running_tasks():
    addresses = {"Endpoint": {"VirtualIPs": [{"NetworkID": "ingress1", "Addr": "10.0.0.5/24"}]}}
    found = parse_contents(
        [
            make_swarm_object(
                "web",
                TaskTemplate={"Networks": [{"Target": NETWORK_ID}]},
                Mode={"Replicated": {"Replicas": 0}},
            ),
            make_swarm_object("old", Networks=[{"Target": "other"}]) | addresses,
            make_swarm_object("probe", Labels={PROBE_LABEL: "a run"}),
        ],
        [make_swarm_object("password")],
        [make_swarm_object("page")],
        [{"Name": "data", "ClusterVolume": {"ID": "v1"}}, {"Name": "local"}],
        [],
    )
    services = (
        ServiceSummary("old", frozenset({"other", "ingress1"})),
        ServiceSummary("web", frozenset({NETWORK_ID})),
    )
    assert found == SwarmContents(services, ("password",), ("page",), ("data",))


def test_standalone_container_counts_as_on_network_until_its_attachment_task_shuts_down():
    joins = {"NetworkAttachmentSpec": {"ContainerID": "c1"}}
    found = parse_contents([], [], [], [], [make_task(**joins), make_task("shutdown", **joins)])
    assert found.joined == (ContainerAttachment("c1", "n1", NETWORK_ID),)
