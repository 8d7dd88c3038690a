"""Engines with `default-network-opts` and `default-address-pools`."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of

from overweave.backends.routed import network as routed
from overweave.backends.routed.deploy import RoutedPlanner, resolve_routed_settings
from overweave.checks.preflight.addresses import check_engine_address_pools
from overweave.core.model import MTU_OPTION
from overweave.network.engines.engine_defaults import get_default_option_keys
from overweave.network.planning.network import build_network_spec, list_network_differences
from overweave.remote.facts.docker.engine import parse_network

HOST_BINDING_OPTION = "com.docker.network.bridge.host_binding_ipv4"


def make_facts(backend="swarm", options=None, **settings):
    """Return the facts of two hosts with Docker 28, of which the first has ``settings``."""
    site = Site(inventory_of(2, backend=backend, store={}, network={"options": options or {}}))
    for box in site.boxes.values():
        box.version = "28.5.2"
    for key, value in settings.items():
        setattr(site.boxes["host1"], key, value)
    facts = site.facts()
    return (
        replace(facts, fleet=resolve_routed_settings(facts.fleet, facts.hosts))
        if backend == "routed"
        else facts
    )


def make_network_fact(spec, scope, added):
    """Return the network that an engine with the default options ``added`` creates."""
    return parse_network(spec | {"Id": "1", "Scope": scope, "Options": added | spec["Options"]})


def make_routed_network(facts, added):
    spec = routed.build_network_spec(
        facts.fleet, RoutedPlanner(facts).build_host_config("host1"), facts.engines["host1"], 50
    )
    return make_network_fact(spec, "local", added)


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
def test_default_network_options_are_read_from_daemon_json_and_flags(settings, keys):
    assert get_default_option_keys(make_facts(**settings).hosts["host1"], "bridge") == keys


def test_overlay_overrides_daemon_default_mtu_but_accepts_other_default_network_opts():
    added = {MTU_OPTION: "1400", "dsr": ""}
    facts = make_facts(daemon_json={"default-network-opts": {"overlay": added}})
    network = make_network_fact(build_network_spec(facts), "swarm", added)
    assert network.options[MTU_OPTION] == "1500"
    assert list_network_differences(facts, network) == []
    assert list_network_differences(make_facts(), network) == ["option dsr '', wanted unset"]


def test_routed_network_accepts_daemon_default_options_but_always_sets_enable_icc():
    facts = make_facts("routed")
    network = make_routed_network(facts, {HOST_BINDING_OPTION: "127.0.0.1", routed.ICC_OPTION: "false"})
    assert network.options[routed.ICC_OPTION] == "true"
    assert routed.list_differences(facts, network) == []


def test_existing_routed_network_without_enable_icc_option_still_matches_inventory():
    facts = make_facts("routed")
    network = make_routed_network(facts, {})
    del network.options[routed.ICC_OPTION]
    assert routed.list_differences(facts, network) == []


def test_option_removed_from_inventory_but_still_on_routed_network_is_reported_as_drift():
    network = make_routed_network(make_facts("routed", {HOST_BINDING_OPTION: "127.0.0.1"}), {})
    assert routed.list_differences(make_facts("routed"), network) == [
        f"option {HOST_BINDING_OPTION} 127.0.0.1, wanted unset"
    ]


@pytest.mark.parametrize(
    ("backend", "base", "hosts"),
    [
        ("swarm", "10.210.0.0/15", ["host1"]),
        ("swarm", "10.0.0.0/8", []),
        ("routed", "10.210.0.0/15", ["host1"]),
    ],
)
def test_preflight_warns_when_address_pool_will_soon_overlap_overlay(backend, base, hosts):
    facts = make_facts(backend, daemon_json={"default-address-pools": [{"base": base, "size": 24}]})
    assert [finding.host for finding in check_engine_address_pools(facts)] == hosts
