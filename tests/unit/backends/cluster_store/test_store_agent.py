"""Detecting and removing a host's store agent, as a container or as a service."""

from __future__ import annotations

import pytest
from tests.golden.site import SiteHost
from tests.golden.test_plans import inventory_of, make_deployed_site

from overweave.backends.cluster_store import agent_steps, store_agent
from overweave.backends.cluster_store.steps.store_program import RemoveService
from overweave.backends.cluster_store.store_agent import StoreAgent
from overweave.core.model import CONTAINER, SERVICE, SPEC_LABEL
from overweave.remote.steps import RemoveContainer, RemoveVolume

STOPPED_SERVICE = {"program": "/usr/bin/consul", "unit": "[Unit]\n", "enabled": True, "data": True}
RUNNING_SERVICE = STOPPED_SERVICE | {"running": True, "made_from": "d"}
MANAGED_CONTAINER = {"consul": ["consul:1", True, {SPEC_LABEL: "c"}]}
STOPPED_CONTAINER = {"consul": ["consul:1", False, {SPEC_LABEL: "c"}]}
FOREIGN_CONTAINER = {"consul": ["consul:2", True, {}]}
SERVICE_NAME = "overweave-consul.service"


ETCD_CONTAINER = {"etcd": ["etcd:3", True, {SPEC_LABEL: "e"}]}


def make_host_facts(**settings):
    return SiteHost("host1", "10.0.0.11", **settings).facts({})


@pytest.mark.parametrize(
    ("what", "part"),
    [
        ({}, None),
        ({"containers": MANAGED_CONTAINER}, StoreAgent(CONTAINER, True, True, "c", "consul:1", "consul")),
        ({"containers": FOREIGN_CONTAINER}, StoreAgent(CONTAINER, True, False, "", "consul:2", "consul")),
        ({"service": RUNNING_SERVICE}, StoreAgent(SERVICE, True, True, "d", SERVICE_NAME)),
        ({"service": STOPPED_SERVICE}, StoreAgent(SERVICE, False, True, "", SERVICE_NAME)),
        ({"service": RUNNING_SERVICE, "running": False}, StoreAgent(SERVICE, True, True, "d", SERVICE_NAME)),
        (
            {"service": RUNNING_SERVICE, "containers": STOPPED_CONTAINER},
            StoreAgent(SERVICE, True, True, "d", SERVICE_NAME),
        ),
        (
            {"service": STOPPED_SERVICE, "containers": MANAGED_CONTAINER},
            StoreAgent(CONTAINER, True, True, "c", "consul:1", "consul"),
        ),
        (
            {"service": RUNNING_SERVICE, "containers": FOREIGN_CONTAINER},
            StoreAgent(SERVICE, True, True, "d", SERVICE_NAME),
        ),
        (
            {"service": STOPPED_SERVICE, "containers": FOREIGN_CONTAINER},
            StoreAgent(SERVICE, False, True, "", SERVICE_NAME),
        ),
        ({"containers": MANAGED_CONTAINER, "running": False}, None),
        ({"containers": ETCD_CONTAINER}, StoreAgent(CONTAINER, True, True, "e", "etcd:3", "etcd")),
        ({"containers": {"etcd": ["etcd:3", True, {}]}}, None),
    ],
)
def test_store_agent_is_detected_as_container_or_service(what, part):
    store_host = make_host_facts(**what)
    assert store_agent.find_agent(store_host) == part
    assert store_agent.find_managed_agent(store_host) == (part if part and part.ours else None)
    assert store_agent.is_managed_agent_running(store_host) == bool(part and part.ours and part.running)


def test_store_data_is_detected_in_folder_or_volume():
    assert not store_agent.has_data(make_host_facts())
    assert store_agent.has_data(make_host_facts(service=STOPPED_SERVICE))
    assert store_agent.has_data(make_host_facts(volumes=["overweave-consul"]))


def test_removal_deletes_our_consul_service_and_container_but_not_a_users_consul():
    box = make_deployed_site().boxes["host1"]
    box.service = STOPPED_SERVICE
    assert [type(step) for step in agent_steps.plan_store_agent_removal(box.facts({}), "why")] == [
        RemoveService,
        RemoveContainer,
        RemoveVolume,
    ]
    assert (
        agent_steps.plan_store_agent_removal(
            make_host_facts(containers=FOREIGN_CONTAINER, volumes=["overweave-consul"]), "why"
        )
        == []
    )


def test_moving_consul_from_container_to_systemd_service_waits_while_docker_is_down():
    """The service would start without data, beside a container that comes back with its engine."""
    site = make_deployed_site(inventory_of(3, store={"image": "consul:1.8.7", "servers": 1}))
    site.boxes["host1"].running = False
    site.wanted = site.wanted | {"store": {"run_as": "service", "servers": 1}}
    from overweave.deploy.plan import plan_deployment

    kinds = {type(step).__name__ for step in plan_deployment(site.facts()).steps}
    assert "RestartEngine" in kinds
    assert not kinds & {"RunService", "MoveStore"}
