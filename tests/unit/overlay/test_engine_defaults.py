"""Engines with `default-network-opts` and `default-address-pools`."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of

from overweave.backends.routed import network as routed
from overweave.backends.routed.deploy import RoutedPlanner, with_settings
from overweave.core.model import MTU_OPTION
from overweave.overlay.engine_defaults import default_option_keys
from overweave.overlay.network import network_differences, network_spec
from overweave.overlay.preflight.addresses import engine_pools
from overweave.remote.facts.engine import parse_network

BINDING = "com.docker.network.bridge.host_binding_ipv4"


def facts_of(backend="swarm", options=None, **settings):
    """Two hosts with Docker 28, of which the first has these settings."""
    site = Site(inventory_of(2, backend=backend, store={}, network={"options": options or {}}))
    for box in site.boxes.values():
        box.version = "28.5.2"
    for key, value in settings.items():
        setattr(site.boxes["host1"], key, value)
    facts = site.facts()
    return replace(facts, fleet=with_settings(facts.fleet, facts.hosts)) if backend == "routed" else facts


def created(spec, scope, added):
    """The network that an engine with the default options ``added`` creates."""
    return parse_network(spec | {"Id": "1", "Scope": scope, "Options": added | spec["Options"]})


def routed_network(facts, added):
    spec = routed.spec(facts.fleet, RoutedPlanner(facts).config("host1"), facts.engines["host1"], 50)
    return created(spec, "local", added)


@pytest.mark.parametrize(
    ("settings", "keys"),
    [
        ({"daemon_json": {"default-network-opts": {"bridge": {"a": "1"}, "overlay": {"b": "1"}}}}, {"a"}),
        ({"arguments": ["dockerd", "--default-network-opt=bridge=a=1"]}, {"a"}),
        ({"arguments": ["dockerd", "--default-network-opt", "overlay=a=1"]}, set()),
        ({"daemon_json": {"default-network-opts": ["bridge"]}}, set()),
        ({"daemon_json": {"default-network-opts": {"bridge": "a"}}}, set()),
    ],
)
def test_default_options_come_from_the_file_and_from_flags(settings, keys):
    assert default_option_keys(facts_of(**settings).hosts["host1"], "bridge") == keys


def test_an_overlay_has_its_own_mtu_and_may_have_other_default_options():
    added = {MTU_OPTION: "1400", "dsr": ""}
    facts = facts_of(daemon_json={"default-network-opts": {"overlay": added}})
    network = created(network_spec(facts), "swarm", added)
    assert network.options[MTU_OPTION] == "1500"
    assert network_differences(facts, network) == []
    assert network_differences(facts_of(), network) == ["option dsr , wanted unset"]


def test_a_routed_network_may_have_default_options_but_its_containers_reach_each_other():
    facts = facts_of("routed")
    network = routed_network(facts, {BINDING: "127.0.0.1", routed.ICC: "false"})
    assert network.options[routed.ICC] == "true"
    assert routed.differences(facts, network) == []


def test_a_routed_network_without_the_icc_option_is_as_wanted():
    facts = facts_of("routed")
    network = routed_network(facts, {})
    del network.options[routed.ICC]
    assert routed.differences(facts, network) == []


def test_a_routed_network_differs_when_an_option_leaves_the_inventory():
    network = routed_network(facts_of("routed", {BINDING: "127.0.0.1"}), {})
    assert routed.differences(facts_of("routed"), network) == [f"option {BINDING}"]


@pytest.mark.parametrize(
    ("backend", "base", "hosts"),
    [
        ("swarm", "10.210.0.0/15", ["host1"]),
        ("swarm", "10.0.0.0/8", []),
        ("routed", "10.210.0.0/15", ["host1"]),
    ],
)
def test_preflight_warns_of_a_pool_that_soon_reaches_the_overlay(backend, base, hosts):
    facts = facts_of(backend, daemon_json={"default-address-pools": [{"base": base, "size": 24}]})
    assert [finding.host for finding in engine_pools(facts)] == hosts
