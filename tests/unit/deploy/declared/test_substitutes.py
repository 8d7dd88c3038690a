"""A network whose derived name a swarm can't take gets another one there, and nowhere else."""

from __future__ import annotations

from dataclasses import replace

import pytest
import yaml
from tests.golden.site import Site, inventory_of
from tests.unit.inventory.test_compose import MAIN
from tests.unit.projects.test_up_plan import make_host, read_files

from overweave.core.names import is_valid_swarm_name
from overweave.deploy.declared.preflight import check_declared_networks
from overweave.deploy.declared.substitutes import choose_substitutes, make_substitute, spare_backend_choice
from overweave.projects.change.substitutes import rename_in_bundle
from overweave.projects.shipping.contents import pack_services

NAME = "myshop_meet.x"


def read_project(folder, network="{}"):
    services = "services: {web: {image: x, networks: [meet.x]}, db: {image: x}}"
    return read_files(folder, {MAIN: f"{services}\nnetworks: {{meet.x: {network}}}"})


def make_facts(backend, **fields):
    facts = Site(inventory_of(2)).facts()
    return facts.with_fleet(replace(facts.fleet, backend=backend, **fields))


@pytest.mark.parametrize(
    ("backend", "network", "renamed"),
    [("swarm", "{}", [NAME]), ("routed", "{}", []), ("consul", "{}", []), ("swarm", "{name: meet.x}", [])],
)
def test_only_a_derived_name_in_a_swarm_gets_a_substitute(tmp_path, backend, network, renamed):
    assert [*choose_substitutes(make_facts(backend), read_project(tmp_path, network).summary)] == renamed


def test_substitutes_are_valid_and_distinct():
    names = ("shop_a.b", "shop_a-b", "shop_a.b.", "shop_a_", f"shop_{'x' * 56}.1", f"shop_{'x' * 56}.2")
    substitutes = {*map(make_substitute, names)}
    assert (len(substitutes), all(map(is_valid_swarm_name, substitutes))) == (len(names), True)


@pytest.mark.parametrize(
    ("network", "needs_routed"),
    [("{}", False), ("{name: meet.x}", True), ("{ipam: {config: [{subnet: 172.28.0.0/24}]}}", True)],
)
def test_derived_name_does_not_choose_the_backend(tmp_path, network, needs_routed):
    assert bool(spare_backend_choice(read_project(tmp_path, network).summary).routed_feature) == needs_routed


def read_override(bundle):
    shipment = pack_services(bundle, ["web", "db"], make_host().record, {})
    return yaml.safe_load(b"".join(shipment.files[shipment.locate("compose.overweave.yaml")].read_chunks()))


def test_override_has_the_substitute_and_keeps_the_qualified_name(tmp_path):
    bundle = read_project(tmp_path)
    assert read_override(bundle) == {"services": {"web": {}, "db": {}}}
    assert read_override(rename_in_bundle(bundle, {NAME: make_substitute(NAME)})) == {
        "services": {"web": {"networks": {"meet.x": {"aliases": [f"web.{NAME}"]}}}, "db": {}},
        "networks": {"meet.x": {"name": make_substitute(NAME)}},
    }


def test_refusal_of_a_chosen_name_shows_the_override(tmp_path):
    facts = make_facts("swarm", networks=read_project(tmp_path, "{name: meet.x}").summary.networks)
    (found,) = (f for f in check_declared_networks(facts, {}) if f.check == "networks.name")
    assert found.fix == 'write `networks: {"meet.x": {name: meet-x}}` in compose.override.yaml'
