"""Engines that still have an ingress network which their swarm has removed."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.checks.doctor.swarmed import SwarmOverlay

from overweave.backends.swarm.doctor import networks
from overweave.fleet.places import locate_containers
from overweave.remote.facts.docker.engine import parse_network
from overweave.remote.steps import RestartEngine

LISTED = {"Name": "ingress", "Driver": "overlay", "Scope": "swarm", "Ingress": True}
# As Docker 20.10.5 and 28.5.2 list them.
OLD_INGRESS = parse_network(LISTED | {"Id": "old", "Labels": {}})
NEW_INGRESS = parse_network(LISTED | {"Id": "new", "Labels": None})
NEW_ON_A_WORKER = parse_network(LISTED | {"Id": "new", "Labels": {}})


def find_ingress_faults(*listed, leader=True):
    """Return the ingress faults, given the networks that each host lists. Only the first host is a
    manager."""
    overlay = SwarmOverlay(managers=1)
    overlay.nodes[1] = {"leader": leader}
    live = overlay.live()
    hosts = {
        name: replace(host, engine=replace(host.engine, networks=networks))
        for (name, host), networks in zip(live.facts.hosts.items(), listed, strict=True)
    }
    live = replace(live, facts=replace(live.facts, hosts=hosts))
    return networks.check_ingress(live, locate_containers(live))


def test_leftover_ingress_on_manager_does_not_hide_missing_ingress():
    kept, missing = find_ingress_faults((OLD_INGRESS,), (), ())
    assert (kept.finding.check, kept.finding.host) == ("swarm.former-ingress", "host1")
    assert missing.finding.seen == "the swarm has no ingress network"
    assert missing.finding.fix.startswith("`overweave repair`, then `docker network create ")


def test_only_engines_with_leftover_ingress_are_restarted():
    steps = [
        step
        for fault in find_ingress_faults((NEW_INGRESS, OLD_INGRESS), (NEW_ON_A_WORKER,), (OLD_INGRESS,))
        for step in fault.remedies
    ]
    assert [(type(step), step.host) for step in steps] == [(RestartEngine, "host1"), (RestartEngine, "host3")]


@pytest.mark.parametrize("labels", [None, {"team": "a"}])
def test_ingress_network_that_swarm_still_uses_is_not_reported_as_leftover(labels):
    assert (
        find_ingress_faults(
            (parse_network(LISTED | {"Id": "new", "Labels": labels}),), (NEW_ON_A_WORKER,), ()
        )
        == []
    )


def test_ingress_check_is_skipped_without_swarm_leader():
    """Without a leader, a manager lists only its local instance of the network."""
    assert find_ingress_faults((OLD_INGRESS,), (OLD_INGRESS,), (OLD_INGRESS,), leader=False) == []
