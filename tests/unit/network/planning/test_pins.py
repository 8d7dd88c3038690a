"""Pins and holders are Overweave's own: they block no task, and go with their network."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of

from overweave.agent.model.addresses import HOLD_LABEL, parse_book
from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.network.engines.restarts import list_user_containers
from overweave.network.planning.leaving import remove_own_containers
from overweave.network.planning.network import build_request, remove_anchors
from overweave.network.planning.network_in_use import list_network_user_containers
from overweave.network.planning.replacement import check_moves, fit_pins
from overweave.remote.facts.installed.projects import ProjectFacts
from overweave.remote.steps.endpoints import DetachContainer

PIN, PIN6, HELD = "172.28.0.62", "fd00::3e", "172.28.0.34"
POOL = {"Subnet": "172.28.0.0/24", "IPRange": "172.28.0.32/27", "Gateway": "172.28.0.33"}
LEASE = {"host": "", "container": "", "address6": PIN6, "is_pin": True, "is_idle": False, "changed": 1}


def make_facts(network="shop", service="web"):
    """Return a fleet whose host1 has the service web and a holder. Only host2 has the book."""
    site = Site(inventory_of(2))
    site.boxes["host1"].containers |= {
        "web": ["nginx", True, {PROJECT_LABEL: "shop", SERVICE_LABEL: "web"}, (network,)],
        "holder": ["sleep", True, {HOLD_LABEL: "shop"}, (network,)],
    }
    book, facts = parse_book(json.dumps({network: {PIN: LEASE | {"service": service}}})), site.facts()
    host2 = replace(facts.hosts["host2"], projects=ProjectFacts(books={"shop": book}))
    return replace(facts, hosts={**facts.hosts, "host2": host2})


def move(facts, *pools):
    """Return the addresses that the containers keep, the containers that go, and the refusals."""
    successor = build_request("shop", "bridge", pools, {})
    asked = {"web": {"IPv4Address": PIN, "IPv6Address": PIN6}, "holder": {"IPv4Address": HELD}}
    steps = [DetachContainer("host1", "", name, "shop", {"IPAMConfig": asked[name]}) for name in asked]
    moving, removals = fit_pins(facts, successor, steps)
    assert all(step.settings["IPAMConfig"] == asked[step.container] for step in moving), "for a rollback"
    return (
        {step.container: step.fixed_addresses for step in moving},
        [step.name for step in removals],
        check_moves(facts, {("host1", "shop"): successor}, moving),
    )


def test_move_keeps_the_pins_that_the_new_network_has():
    assert move(make_facts(), POOL, {"Subnet": "fd00::/64"}) == (
        {"web": [PIN, PIN6], "holder": [HELD]},
        [],
        [],
    )
    assert move(make_facts(), POOL) == ({"web": [PIN], "holder": [HELD]}, [], [])


@pytest.mark.parametrize(
    "pool",
    [
        {"Subnet": "172.29.0.0/24"},
        POOL | {"IPRange": "172.28.0.64/27", "Gateway": "172.28.0.65"},
        POOL | {"Gateway": HELD, "AuxiliaryAddresses": {"printer": PIN}},
    ],
    ids=["another subnet", "another host's block", "reserved"],
)
def test_move_gives_up_other_pins_without_a_refusal(pool):
    assert move(make_facts(), pool, {"Subnet": "fd00::/64"}) == ({"web": []}, ["holder"], [])


def test_address_in_the_book_is_the_users_choice_for_another_service():
    *_, refusals = move(make_facts(service="admin"), {"Subnet": "172.29.0.0/24"}, {"Subnet": "fd00::/64"})
    assert [refusal.message for refusal in refusals] == [
        f"web has the fixed address {PIN}, which the new network lacks on this host"
    ]


def test_holder_is_no_users_container_and_goes_with_its_network_or_host():
    main = make_facts().fleet.network.name
    facts = make_facts(main)
    assert [c.name for c in list_network_user_containers(facts.engines["host1"], main)] == ["web"]
    assert list_user_containers(facts.engines["host1"]) == ("web",)
    assert [step.name for step in remove_own_containers(facts.hosts["host1"])] == ["holder"]
    assert [step.name for step in remove_anchors(facts, "")] == ["holder"]
    assert remove_anchors(make_facts("another"), "") == []
