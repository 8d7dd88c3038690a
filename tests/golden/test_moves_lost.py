"""Rollback to the store is refused if users' swarm objects would be lost."""

from __future__ import annotations

from dataclasses import replace

import pytest

from overweave.operations.migrate.to_store import check_rollback_losses
from overweave.remote.facts.docker.engine import Container, NetworkFact
from overweave.remote.facts.swarm.contents import ServiceSummary, SwarmContents
from overweave.remote.facts.swarm.nodes import Node, SwarmFacts

from .test_moves import make_migrated_fleet, make_store_fleet

EMPTY_SWARM = SwarmFacts({}, contents=SwarmContents())
NODE = Node("n9", "by-hand", "worker", "active", "ready", "10.0.0.99")
SERVICE_LABELS = {"com.docker.swarm.service.name": "shop"}


@pytest.mark.parametrize(
    ("swarm", "what"),
    [
        (
            SwarmFacts({}, contents=SwarmContents((ServiceSummary("shop"),), ("password",))),
            "service shop; secret password",
        ),
        (SwarmFacts({}, contents=SwarmContents(configs=("page", "style"))), "configs page, style"),
        (SwarmFacts({"n9": NODE}, contents=SwarmContents()), "node by-hand"),
    ],
)
def test_rollback_refusal_names_swarm_objects_that_would_be_lost(swarm, what):
    site = make_migrated_fleet().site()
    assert check_rollback_losses(site, EMPTY_SWARM) == []
    (refused,) = check_rollback_losses(site, swarm)
    assert str(refused) == (
        f"the rollback removes the swarm, and with it {what}\n"
        "  -> remove them first, or keep the swarm: `overweave migrate --finish`"
    )
    assert check_rollback_losses(make_store_fleet().site(), swarm) == [], "no host is in it"


def with_engine_changes(site, **changes):
    host = site.facts.hosts["host1"]
    hosts = {**site.facts.hosts, "host1": replace(host, engine=replace(host.engine, **changes))}
    return replace(site, facts=replace(site.facts, hosts=hosts))


def test_migration_rollback_is_refused_if_a_network_exists_only_in_the_swarm():
    site = make_migrated_fleet().site()
    networks = site.facts.hosts["host1"].engine.networks
    more = with_engine_changes(
        site, networks=(*networks, NetworkFact("x", "new", "overlay", "swarm", (), {}))
    )
    assert "with it network new\n" in str(check_rollback_losses(more, EMPTY_SWARM)[0])


def test_rollback_check_finds_services_by_container_labels_if_no_manager_answers():
    site = make_migrated_fleet().site()
    existing = site.facts.hosts["host1"].engine.containers
    more = with_engine_changes(
        site, containers=(*existing, Container("shop.1.x", "nginx", True, SERVICE_LABELS))
    )
    assert check_rollback_losses(site, None) == []
    assert "with it service shop\n" in str(check_rollback_losses(more, None)[0])
