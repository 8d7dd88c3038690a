"""Docker connects a running container to no network while its host lacks the one that it was created on."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.sessions import open_session
from tests.golden.site import Site, inventory_of

from overweave.network.planning.network import build_request
from overweave.network.planning.replacement import add_reconnections
from overweave.remote.steps import CreateNetwork, RemoveNetwork, RunContainer, Stage, make_plan
from overweave.remote.steps.endpoints import ConnectContainer, DetachContainer, ReattachContainer

HOSTS = "host1", "host2"
SUBNETS = {"back": "172.28.0.0/24", "front": "172.29.0.0/24"}


def plan_take_over(driver, connections=()):
    """Replace two bridges on each host. They have a container that was created on `front`."""
    site = Site(inventory_of(2))
    for host in HOSTS:
        site.boxes[host].containers[f"app-{host}"] = ["nginx", True, {}, tuple(SUBNETS)]
    facts = site.facts()
    engines = {
        host: replace(engine, containers=tuple(replace(own, mode="front") for own in engine.containers))
        for host, engine in facts.engines.items()
    }
    facts = replace(facts, hosts={host: replace(facts.hosts[host], engine=engines[host]) for host in HOSTS})

    def describe(name, driver):
        return build_request(name, driver, [{"Subnet": SUBNETS[name]}], {})

    creators = HOSTS if driver == "bridge" else HOSTS[:1]
    removals = [RemoveNetwork(host, "", n, describe(n, "bridge")) for n in SUBNETS for host in HOSTS]
    creations = [CreateNetwork(host, "", n, describe(n, driver)) for n in SUBNETS for host in creators]
    plan = make_plan(
        Stage("old networks", tuple(removals), guarded=True),
        Stage("networks", tuple(creations), guarded=True, together=True),
        Stage("containers on networks", tuple(connections), guarded=True),
        Stage("anchors", tuple(RunContainer(host, "", "anchor", {}) for host in HOSTS), guarded=True),
    )
    return add_reconnections(open_session(site), facts, plan, ())


def locate_steps(plan, host, kind):
    return [index for index, step in enumerate(plan.steps) if step.host == host and isinstance(step, kind)]


@pytest.mark.parametrize("driver", ["bridge", "overlay"])
@pytest.mark.parametrize("host", HOSTS)
def test_containers_join_once_their_host_has_all_networks(driver, host):
    plan = plan_take_over(driver)
    first, _ = locate_steps(plan, host, ReattachContainer)
    assert first > locate_steps(plan, host, CreateNetwork if driver == "bridge" else RunContainer)[-1]
    assert not any(stage.together for stage in plan.stages if plan.steps[first] in stage.steps)


@pytest.mark.parametrize("driver", ["bridge", "overlay"])
@pytest.mark.parametrize("host", HOSTS)
def test_rollback_restores_all_networks_before_it_connects_a_container(driver, host):
    plan = plan_take_over(driver)
    _, last = locate_steps(plan, host, DetachContainer)
    assert last < locate_steps(plan, host, RemoveNetwork)[0]


def test_listed_connection_waits_until_an_anchor_has_brought_the_containers_own_overlay():
    plan = plan_take_over("overlay", [ConnectContainer("host2", "", n, "proxy") for n in ("db", "app-host2")])
    of_other, of_moved = locate_steps(plan, "host2", ConnectContainer)
    assert of_other < locate_steps(plan, "host2", RunContainer)[0] < of_moved
    assert plan.steps[of_moved].container == "app-host2"
