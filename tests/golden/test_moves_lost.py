"""What users have put into the swarm forbids the way back to the store, where it would be lost."""

from __future__ import annotations

from dataclasses import replace

import pytest

from overweave.hosts.migrate.to_store import refusals_for_losses
from overweave.remote.facts.engine import Container, NetworkFact
from overweave.remote.facts.swarm.contents import Contents, Service
from overweave.remote.facts.swarm.nodes import Node, SwarmFacts

from .test_moves import in_swarm, movers

EMPTY = SwarmFacts({}, contents=Contents())
NODE = Node("n9", "by-hand", "worker", "active", "ready", "10.0.0.99")
SERVED = {"com.docker.swarm.service.name": "shop"}


@pytest.mark.parametrize(
    ("swarm", "what"),
    [
        (
            SwarmFacts({}, contents=Contents((Service("shop"),), ("password",))),
            "service shop; secret password",
        ),
        (SwarmFacts({}, contents=Contents(configs=("page", "style"))), "configs page, style"),
        (SwarmFacts({"n9": NODE}, contents=Contents()), "node by-hand"),
    ],
)
def test_what_is_in_the_swarm_alone_is_named(swarm, what):
    site = in_swarm().site()
    assert refusals_for_losses(site, EMPTY) == []
    (refused,) = refusals_for_losses(site, swarm)
    assert str(refused) == (
        f"the rollback removes the swarm, and with it {what}\n"
        "  -> remove them first, or keep the swarm: `fab migrate --finish`"
    )
    assert refusals_for_losses(movers().site(), swarm) == [], "no host is in it"


def changed(site, **changes):
    host = site.facts.hosts["host1"]
    hosts = {**site.facts.hosts, "host1": replace(host, engine=replace(host.engine, **changes))}
    return replace(site, facts=replace(site.facts, hosts=hosts))


def test_networks_that_the_store_does_not_have_would_be_lost():
    site = in_swarm().site()
    networks = site.facts.hosts["host1"].engine.networks
    more = changed(site, networks=(*networks, NetworkFact("x", "new", "overlay", "swarm", (), {})))
    assert "with it network new\n" in str(refusals_for_losses(more, EMPTY)[0])


def test_where_no_manager_tells_services_are_known_by_their_tasks():
    site = in_swarm().site()
    there = site.facts.hosts["host1"].engine.containers
    more = changed(site, containers=(*there, Container("shop.1.x", "nginx", True, SERVED)))
    assert refusals_for_losses(site, None) == []
    assert "with it service shop\n" in str(refusals_for_losses(more, None)[0])
