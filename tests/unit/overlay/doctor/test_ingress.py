"""Engines that still have an ingress network which their swarm has removed."""

from __future__ import annotations

from dataclasses import replace

import pytest

from overweave.backends.swarm.doctor import networks
from overweave.overlay.doctor.places import find
from overweave.remote.facts.engine import parse_network
from overweave.remote.steps import RestartEngine

from .swarmed import SwarmOverlay

LISTED = {"Name": "ingress", "Driver": "overlay", "Scope": "swarm", "Ingress": True}
# As Docker 20.10.5 and 28.5.2 list them.
OLD = parse_network(LISTED | {"Id": "old", "Labels": {}})
NEW = parse_network(LISTED | {"Id": "new", "Labels": None})
NEW_ON_A_WORKER = parse_network(LISTED | {"Id": "new", "Labels": {}})


def faults(*listed, leader=True):
    """``listed``: the networks of each host. Only the first one is a manager."""
    overlay = SwarmOverlay(managers=1)
    overlay.nodes[1] = {"leader": leader}
    live = overlay.live()
    hosts = {
        name: replace(host, engine=replace(host.engine, networks=networks))
        for (name, host), networks in zip(live.facts.hosts.items(), listed, strict=True)
    }
    live = replace(live, facts=replace(live.facts, hosts=hosts))
    return networks.ingress(live, find(live))


def test_a_managers_own_instance_does_not_hide_that_the_swarm_has_none():
    kept, missing = faults((OLD,), (), ())
    assert (kept.finding.check, kept.finding.host) == ("swarm.former-ingress", "host1")
    assert missing.finding.seen == "the swarm has no ingress network"
    assert missing.finding.fix.startswith("`fab repair`, then `docker network create ")


def test_only_engines_with_the_former_network_restart():
    steps = [step for fault in faults((NEW, OLD), (NEW_ON_A_WORKER,), (OLD,)) for step in fault.remedies]
    assert [(type(step), step.host) for step in steps] == [(RestartEngine, "host1"), (RestartEngine, "host3")]


@pytest.mark.parametrize("labels", [None, {"team": "a"}])
def test_the_swarms_network_is_no_fault(labels):
    assert faults((parse_network(LISTED | {"Id": "new", "Labels": labels}),), (NEW_ON_A_WORKER,), ()) == []


def test_without_a_leader_a_manager_lists_only_its_instance_and_nothing_is_judged():
    assert faults((OLD,), (OLD,), (OLD,), leader=False) == []
