"""Which detours a plan names, and what the hosts record of the inventory's word."""

from dataclasses import replace

import pytest
from tests.unit.projects.address_surveys import FIRST, SECOND, make_endpoint, make_fleet, make_stranger
from tests.unit.projects.test_up_plan import make_host, plan_for_states, read_files

from overweave.core.compose import ListedDetours
from overweave.core.errors import InventoryError, UsageError
from overweave.inventory.load import parse_fleet

FILES = "services: {web: {image: x, scale: 2}, front: {image: 'nginx:1'}, api: {image: y}}"


def foresee(tmp_path, endpoints=(), **intent):
    bundle = read_files(tmp_path, {"compose.yaml": FILES})
    survey = make_fleet([*endpoints], {}).surveys["a"]
    survey["networks"] = {bundle.services["web"].networks[0]: survey["networks"]["net"]}
    return plan_for_states(bundle, {"a": replace(make_host(), addresses=survey)}, **intent).detours


def test_plan_of_a_first_start_names_the_likely_proxies_and_the_listed_clients(tmp_path):
    assert foresee(tmp_path, detours=ListedDetours(("api",))) == (
        ["web"],
        {"api": "listed", "front": "if it runs only nginx"},
    )


def test_plan_goes_by_the_programs_that_run_and_not_by_the_images(tmp_path):
    running = [
        make_endpoint("front", FIRST, project="myshop", service="front"),
        make_endpoint("api", SECOND, project="myshop", service="api", proxy="caddy", takes_detours=True),
        make_stranger(proxy="traefik", takes_detours=True),
    ]
    assert foresee(tmp_path, running).clients == {"api": "caddy", "stranger": "traefik"}


def test_exception_is_neither_covered_nor_a_client(tmp_path):
    assert not foresee(tmp_path, detours=ListedDetours(exceptions=("web",))).services
    assert foresee(tmp_path, detours=ListedDetours(exceptions=("front",))) == (["web"], {})


def test_inventory_names_services_that_exist_and_each_once(tmp_path):
    def parse(detours):
        return parse_fleet(f"{{hosts: [a], compose: [{{file: x, detours: {detours}}}]}}").compose[0].detours

    assert parse("{clients: api, except: [a, b]}") == ListedDetours(("api",), ("a", "b"))
    with pytest.raises(InventoryError, match="names api under `clients` and under `except`"):
        parse("{clients: api, except: api}")
    with pytest.raises(UsageError, match="`detours:` names wbe, which is no service"):
        foresee(tmp_path, detours=ListedDetours(exceptions=("wbe",)))
