"""Hosts that lack a network of the fleet, and local bridges of deployed projects."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.checks.doctor.swarmed import SwarmOverlay, make_swarm_attachment

from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.checks.doctor.checks import run_doctor_checks
from overweave.core.declared_networks import COMPOSE_LABEL, DECLARED_NETWORK_LABEL
from overweave.fleet.network_gaps import GapKind, NetworkGap, describe_network_outages, find_network_gaps
from overweave.remote.facts.docker.engine import Container, NetworkFact

LABELS = {DECLARED_NETWORK_LABEL: "shop_default", COMPOSE_LABEL: "shop"}
DEPLOYED = NetworkFact("1", "shop_default", "overlay", "swarm", (), {}, attachable=True, labels=LABELS)
BRIDGE = NetworkFact("2", "front", "bridge", "local", (), {}, labels={PROJECT_LABEL: "shop"})


def change_engines(live, *names, **changes):
    hosts = live.facts.hosts
    changed = {name: replace(hosts[name], engine=replace(hosts[name].engine, **changes)) for name in names}
    return replace(live, facts=replace(live.facts, hosts={**hosts, **changed}))


def list_findings(live, check):
    return [fault.finding for fault in run_doctor_checks(live) if fault.finding.check == check]


def test_missing_anchor_alone_is_no_outage():
    facts = change_engines(SwarmOverlay().live(), "host2", containers=()).facts
    assert list(find_network_gaps(facts)) == [NetworkGap("host2", "overweave", GapKind.UNANCHORED)]
    assert describe_network_outages(facts) == ()


def test_overlay_that_all_hosts_have_pruned_is_an_outage():
    live = SwarmOverlay().live()
    facts = change_engines(live, *live.fleet.names, containers=(), networks=()).facts
    assert describe_network_outages(facts) == (
        "host1, host2, host3: network overweave was removed from the control plane",
    )


@pytest.mark.parametrize(("labels", "is_outage"), [(LABELS, True), ({DECLARED_NETWORK_LABEL: "x"}, False)])
def test_overlay_without_any_anchors_is_an_outage_only_for_a_project(labels, is_outage):
    live = SwarmOverlay(managers=1).live()
    networks = (*live.facts.hosts["host1"].networks, replace(DEPLOYED, labels=labels))
    assert bool(describe_network_outages(change_engines(live, "host1", networks=networks).facts)) == is_outage


def test_network_that_was_not_deployed_needs_no_anchor():
    facts = SwarmOverlay().live().facts
    assert list(find_network_gaps(facts.with_fleet(facts.fleet.with_network("theirs")))) == []


@pytest.mark.parametrize(
    ("here", "there", "severity"),
    [
        ("front", "shop_default", "error"),
        ("front shop_default", "front shop_default", "error"),
        ("front shop_default", "shop_default", "warning"),
        ("shop_default", "front", "warning"),
    ],
)
def test_undeployed_network_is_an_error_only_if_it_separates_containers(here, there, severity):
    live = change_engines(SwarmOverlay().live(), "host1", networks=(DEPLOYED, BRIDGE))
    for host, networks in {"host1": here, "host2": there}.items():
        app = Container("app", "image", True, BRIDGE.labels, tuple(networks.split()))
        live = change_engines(live, host, containers=(app,))
    assert [finding.severity.value for finding in list_findings(live, "network.undeployed")] == [severity]


@pytest.mark.parametrize(("service", "count"), [("db", 1), ("cache", 0)])
def test_name_on_a_shared_network_that_hides_a_projects_own_is_reported(service, count):
    overlay = SwarmOverlay()
    api = make_swarm_attachment(1, project="shop", service="api")
    overlay.attachments = {
        1: (api, replace(api, network=DEPLOYED.id)),
        2: (make_swarm_attachment(2, project="shop", service="db", network=DEPLOYED.id),),
        3: (make_swarm_attachment(3, project="blog", service=service),),
    }
    live = change_engines(overlay.live(), "host1", networks=(DEPLOYED,))
    assert len(list_findings(live, "endpoints.aliases")) == count
