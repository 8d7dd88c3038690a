"""Hosts that ssh reaches at public addresses prefer a private subnet that they share."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.sessions import open_session
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import converge_site, deploy

from overweave.checks.preflight.underlay_choices import find_failed_private_addresses
from overweave.core.findings import error
from overweave.deploy.preflight import run_preflight
from overweave.network.underlay.addresses import choose_underlay_addresses

PUBLIC = [f"203.0.113.{number}" for number in (1, 2, 3)]
PRIVATE = [f"10.1.0.{number}" for number in (1, 2, 3)]
SWARM = {"backend": "swarm", "store": {}, "images": {}}
CONSUL = {"backend": "consul", "store": {"servers": 1}, "images": {}}
each_backend = pytest.mark.parametrize("backend", [SWARM, CONSUL], ids=["swarm", "consul"])


def make_site(*subnets, backend=SWARM, count=3):
    hosts = {f"host{n}": {"address": address} for n, address in enumerate(PUBLIC[:count], 1)}
    site = Site(inventory_of(count, **backend) | {"hosts": hosts})
    add_subnets(site, *subnets)
    return site


def add_subnets(site, *subnets):
    for number, box in enumerate(site.boxes.values(), 1):
        box.interfaces |= {f"eth{n}": [1500, form.format(number)] for n, form in enumerate(subnets, 1)}


def deploy_on_private_addresses(site, hosts=None):
    for box, address in zip(site.boxes.values(), PRIVATE, strict=True):
        box.address = address
    deploy(site, hosts)


def choose(facts):
    return [advertise.address for advertise in choose_underlay_addresses(facts)[0].values()]


@each_backend
def test_new_fleet_takes_the_private_subnet(backend):
    assert choose(make_site("10.1.0.{}/24", backend=backend).facts()) == PRIVATE


@pytest.mark.parametrize("subnet", ["10.1.{}.1/24", "10.1.0.7/24", "10.1.0.{}/32", "198.51.100.{}/24"])
def test_subnet_that_is_not_shared_or_not_private_is_no_choice(subnet):
    assert choose(make_site(subnet).facts()) == PUBLIC


def test_route_gives_the_subnet_of_a_single_address():
    site = make_site("10.1.0.{}/32")
    for box in site.boxes.values():
        box.routes |= {"10.1.0.0/16": "eth1", "0.0.0.0/0": "eth0"}
    assert choose(site.facts()) == PRIVATE


def test_single_host_keeps_its_address():
    assert choose(make_site("10.1.0.{}/24", count=1).facts()) == PUBLIC[:1]


def test_public_address_of_the_inventory_rules_the_subnet_out():
    site = make_site("10.1.0.{}/24")
    site.wanted["hosts"]["host2"]["advertise"] = "eth0"
    assert choose(site.facts()) == PUBLIC


def test_smallest_subnet_comes_first_and_the_next_after_its_failure():
    facts = make_site("10.2.0.{}/16", "10.1.0.{}/20").facts()
    assert find_failed_private_addresses(facts, [error("resources.disk", "full")]) == (set(), "")
    failed, why = find_failed_private_addresses(facts, [error("pairs.path", "nothing arrives")])
    assert (failed, why) == ({*PRIVATE}, "nothing arrives")
    assert choose(facts.with_fleet(replace(facts.fleet, failed_addresses=frozenset(failed))))[0] == "10.2.0.1"


def test_subnet_that_cannot_be_tested_gives_way_to_the_tunnel():
    _, facts = run_preflight(open_session(make_site("10.1.0.{}/24")))
    assert facts.fleet.tunnel
    assert choose(facts) == PUBLIC


@each_backend
def test_running_fleet_keeps_its_public_addresses(backend):
    converge_site(site := make_site(backend=backend))
    add_subnets(site, "10.1.0.{}/24")
    assert choose(site.facts()) == PUBLIC


@each_backend
def test_running_fleet_keeps_its_subnet_beside_a_smaller_one_and_a_new_host_joins_it(backend):
    site = make_site("10.1.0.{}/24", backend=backend)
    deploy_on_private_addresses(site, 2)
    add_subnets(site, "10.1.0.{}/24", "10.2.0.{}/28")
    assert choose(site.facts()) == PRIVATE


def test_engines_of_a_store_keep_their_subnet_while_all_are_down():
    site = make_site("10.1.0.{}/24", backend=CONSUL)
    deploy_on_private_addresses(site)
    add_subnets(site, "10.1.0.{}/24", "10.2.0.{}/28")
    for box in site.boxes.values():
        box.running = False
    assert choose(site.facts()) == PRIVATE
