"""Choosing the overlay's backend, the reason given for the choice, and a swarm's managers."""

from __future__ import annotations

import json

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import init_foreign_swarm, make_deployed_site

from overweave.backends.choice import (
    assess_backend_support,
    choose_backend,
    find_store_obstacle,
    resolve_auto_backend,
    suggest_swarm_backend,
)
from overweave.core.protocols import Activity
from overweave.fleet.interface.lookup import with_backend
from overweave.inventory.load import parse_fleet


def make_site(count=3, /, changes=None, **inventory):
    machines = Site(inventory_of(count, **inventory))
    for name, attributes in (changes or {}).items():
        for key, value in attributes.items():
            assert hasattr(machines.boxes[name], key)
            setattr(machines.boxes[name], key, value)
    return machines


def get_host_facts(machines):
    return {name: box.facts(machines.shared) for name, box in machines.boxes.items()}


def parse_inventory(machines):
    """Return the fleet as the inventory declares it, before any facts are gathered."""
    return parse_fleet(json.dumps(machines.wanted))


NEW_ENGINE = {"version": "26.1.5+dfsg1"}
DEBIAN_12 = {"version": "20.10.24+dfsg1", "speaks_consul": False}
OLD_ENGINE = {"version": "1.12.6"}
CONSUL_FLAGS = {"arguments": ["dockerd", "--cluster-store=consul://10.0.0.1:8500"]}
DROP_IN = {"drop_in": "[Service]\nExecStart=dockerd --cluster-store=consul://10.0.0.1:8500\n"}
ETCD_FLAGS = {"arguments": ["dockerd", "--cluster-store=etcd://10.0.0.1:2379,10.0.0.2:2379"]}
SWARM_MEMBER = {"member": {"state": "active", "node": "n"}}


def clear_store_settings(machines):
    machines.wanted = machines.wanted | {"store": {}}
    return machines


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ("consul", "all engines have a cluster store")),
        ({"host2": DEBIAN_12}, ("etcd", "host2 has Docker 20.10.24+dfsg1, built without Consul")),
        (
            {"host2": DEBIAN_12 | {"speaks_etcd": False}},
            ("swarm", "host2 has Docker 20.10.24+dfsg1, built without Consul"),
        ),
        (
            {"host2": DEBIAN_12, "host3": NEW_ENGINE},
            ("swarm", "host2 has Docker 20.10.24+dfsg1, built without Consul, and 1 more"),
        ),
        ({"host2": ETCD_FLAGS}, ("etcd", "host2 uses a cluster store already")),
    ],
)
def test_automatic_backend_choice_falls_back_to_etcd_when_docker_lacks_consul_support(changes, expected):
    machines = clear_store_settings(make_site(3, changes))
    assert choose_backend(parse_inventory(machines), get_host_facts(machines)) == expected
    fleet = with_backend(parse_inventory(machines), get_host_facts(machines))
    assert fleet.backend == expected[0]
    if fleet.backend == "etcd":
        store = fleet.store
        assert (store.kind, store.image, store.port) == ("etcd", "quay.io/coreos/etcd:v3.4.23", 2379)
        assert fleet.agents == fleet.servers


def test_store_kind_set_in_inventory_falls_back_to_swarm_never_to_the_other_store_kind():
    for kind, changes, chosen in (
        ("consul", {"host2": DEBIAN_12}, "swarm"),
        ("etcd", {}, "etcd"),
        ("etcd", {"host2": {"speaks_etcd": False}}, "swarm"),
    ):
        machines = make_site(3, changes, store={"kind": kind})
        assert choose_backend(parse_inventory(machines), get_host_facts(machines))[0] == chosen


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ("consul", "all engines have a cluster store")),
        ({"host1": OLD_ENGINE}, ("consul", "all engines have a cluster store")),
        ({"host2": CONSUL_FLAGS}, ("consul", "host2 uses a cluster store already")),
        ({"host2": DROP_IN | {"running": False}}, ("consul", "host2 uses a cluster store already")),
        ({"host1": NEW_ENGINE, "host2": CONSUL_FLAGS}, ("consul", "host2 uses a cluster store already")),
        ({"host1": SWARM_MEMBER, "host2": CONSUL_FLAGS}, ("consul", "host2 uses a cluster store already")),
        ({"host3": SWARM_MEMBER}, ("swarm", "host3 is in a swarm already")),
        ({"host3": {"member": {"state": "locked"}}}, ("swarm", "host3 is in a swarm already")),
        ({"host2": NEW_ENGINE}, ("swarm", "host2 has Docker 26.1.5+dfsg1, without a cluster store")),
        (
            {"host2": NEW_ENGINE, "host3": DEBIAN_12},
            ("swarm", "host2 has Docker 26.1.5+dfsg1, without a cluster store, and 1 more"),
        ),
        ({"host1": DEBIAN_12}, ("swarm", "host1 has Docker 20.10.24+dfsg1, built without Consul")),
        (
            {"host1": NEW_ENGINE | {"running": False}},
            ("swarm", "host1 has Docker 26.1.5+dfsg1, without a cluster store"),
        ),
        ({"host1": {"version": "1.13.1"}, "host2": NEW_ENGINE}, None),
        ({"host1": OLD_ENGINE, "host2": NEW_ENGINE}, ("consul", "no backend fits all engines")),
        ({"host1": {"installed": False}}, ("consul", "all engines have a cluster store")),
        (
            {"host1": {"installed": False}, "host2": NEW_ENGINE},
            ("swarm", "host2 has Docker 26.1.5+dfsg1, without a cluster store"),
        ),
        ({"host1": {"has_unit": False}}, ("consul", "all engines have a cluster store")),
    ],
)
def test_automatic_choice_prefers_backend_in_use_then_one_that_all_hosts_support(changes, expected):
    machines = make_site(changes=changes)
    found = choose_backend(parse_inventory(machines), get_host_facts(machines))
    assert found == (expected or ("swarm", "host2 has Docker 26.1.5+dfsg1, without a cluster store"))


def test_external_store_selects_consul_backend():
    machines = make_site(changes={"host1": NEW_ENGINE}, store={"external": "10.9.9.9"})
    assert choose_backend(parse_inventory(machines), get_host_facts(machines)) == (
        "consul",
        "the inventory names a store",
    )


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({}, ""),
        ({"version": "22.05"}, ""),
        ({"version": "22.06.0-beta.0"}, "Docker 22.06.0-beta.0, without a cluster store"),
        ({"version": "23.0.0", "speaks_consul": False}, "Docker 23.0.0, without a cluster store"),
        ({"speaks_consul": False}, "Docker 20.10.5+dfsg1, built without Consul"),
    ],
)
def test_engine_without_consul_support_reports_reason(changes, why):
    machines = make_site(1, changes={"host1": changes})
    assert find_store_obstacle(get_host_facts(machines)["host1"].engine, "consul") == why


@pytest.mark.parametrize("asked", ["consul", "swarm"])
def test_explicit_backend_is_not_overridden(asked):
    machines = make_site(changes={"host1": SWARM_MEMBER, "host2": NEW_ENGINE}, backend=asked, store={})
    assert with_backend(parse_inventory(machines), get_host_facts(machines)).backend == asked


def test_automatic_backend_choice_also_picks_consul_servers_or_swarm_managers():
    machines = make_site()
    found = with_backend(parse_inventory(machines), get_host_facts(machines))
    assert (found.backend, found.servers, found.managers) == ("consul", ("host1", "host2", "host3"), ())
    machines = make_site(changes={"host2": NEW_ENGINE})
    found = with_backend(parse_inventory(machines), get_host_facts(machines))
    assert (found.backend, found.servers) == ("swarm", ())
    assert found.managers == ("host1", "host2", "host3")


def select_managers(machines):
    return with_backend(parse_inventory(machines), get_host_facts(machines)).managers


SWARM = {"backend": "swarm", "store": {}}


@pytest.mark.parametrize(("hosts", "count"), [(1, 1), (2, 1), (3, 3), (9, 3), (10, 5), (25, 5)])
def test_new_swarm_manager_count_scales_with_fleet_size(hosts, count):
    assert select_managers(make_site(hosts, **SWARM)) == tuple(f"host{n}" for n in range(1, count + 1))


def test_inventory_sets_manager_count_or_manager_hosts():
    assert select_managers(make_site(5, **SWARM, swarm={"managers": 1})) == ("host1",)
    hosts = {f"host{n}": {"address": f"10.0.0.{n}", "manager": n in (2, 5)} for n in range(1, 6)}
    assert select_managers(make_site(5, **SWARM | {"hosts": hosts})) == ("host2", "host5")
    more = SWARM | {"hosts": hosts, "swarm": {"managers": 3}}
    assert select_managers(make_site(5, **more)) == ("host1", "host2", "host5")


def test_managers_are_spread_across_zones():
    hosts = {f"host{n}": {"address": f"10.0.0.{n}", "zone": "ab"[n > 3]} for n in range(1, 6)}
    assert select_managers(make_site(5, **SWARM | {"hosts": hosts})) == ("host1", "host2", "host4")


def test_existing_swarm_keeps_managers_unless_more_are_requested():
    machines = make_site(5, **SWARM)
    init_foreign_swarm(machines, "host4")
    assert select_managers(machines) == ("host4",)
    machines.wanted |= {"swarm": {"managers": 3}}
    assert select_managers(machines) == ("host1", "host2", "host4")


def test_reducing_swarm_managers_selects_first_host_or_hosts_flagged_in_inventory():
    machines = make_deployed_site(inventory_of(4, **SWARM, swarm={"managers": 3}))
    machines.wanted |= {"swarm": {"managers": 1}}
    assert select_managers(machines) == ("host1",)
    del machines.wanted["swarm"]
    assert select_managers(machines) == ("host1", "host2", "host3")
    machines.wanted["hosts"]["host4"] |= {"manager": True}
    assert select_managers(machines) == ("host4",), "those that are marked, and no others"


def test_no_manager_is_chosen_when_swarm_is_managed_outside_fleet():
    """Preflight tells the user which hosts to add."""
    machines = make_site(3, changes={"host2": SWARM_MEMBER}, **SWARM)
    assert [
        host.name
        for host in with_backend(parse_inventory(machines), get_host_facts(machines)).hosts
        if host.manager
    ] == []


def test_swarm_manager_that_was_down_at_first_inspection_is_recognized_once_back_up():
    """The second resolution starts from the fleet that the first returned."""
    machines = make_deployed_site(inventory_of(4, **SWARM))
    machines.boxes["host2"].running = False
    first = with_backend(parse_inventory(machines), get_host_facts(machines))
    machines.boxes["host2"].running = True
    assert with_backend(first, get_host_facts(machines)).managers == ("host1", "host2", "host3")


def test_backend_support_overview_lists_unsupported_backends_per_host_with_reasons():
    machines = make_site(3, {"host1": NEW_ENGINE, "host2": OLD_ENGINE, "host3": {"installed": False}})
    found = assess_backend_support(parse_inventory(machines), get_host_facts(machines))
    assert [
        (ability.host, ability.engine, dict(ability.cannot), ability.uses) for ability in found.hosts
    ] == [
        (
            "host1",
            "26.1.5+dfsg1",
            dict.fromkeys(("consul", "etcd"), "Docker 26.1.5+dfsg1, without a cluster store"),
            "",
        ),
        (
            "host2",
            "1.12.6",
            {"swarm": "Docker 1.12.6, without attachable networks", "routed": "Docker 1.12.6, before 20.10"},
            "",
        ),
        (
            "host3",
            "no Docker",
            dict.fromkeys(
                ("consul", "etcd", "swarm", "routed"), "Docker is not installed: there is no dockerd"
            ),
            "",
        ),
    ]
    assert (found.chosen, found.why, found.fits) == ("consul", "no backend fits all engines", False)


def test_backend_support_overview_shows_backend_in_use_per_host():
    machines = make_site(2, {"host1": SWARM_MEMBER, "host2": CONSUL_FLAGS})
    found = assess_backend_support(parse_inventory(machines), get_host_facts(machines))
    assert [ability.uses for ability in found.hosts] == ["swarm", "consul"]
    assert found.fits


def test_swarm_is_assumed_for_deployed_host_with_docker_down_and_no_cluster_store_flags():
    machines = make_deployed_site(inventory_of(2, **SWARM))
    del machines.wanted["backend"]
    for box in machines.boxes.values():
        box.running = False
    assert choose_backend(parse_inventory(machines), get_host_facts(machines)) == (
        "swarm",
        "host1, whose engine is down, was deployed in a swarm",
    )


@pytest.mark.parametrize(
    ("changes", "inventory", "advised"),
    [
        ({}, {}, True),
        ({"host2": DEBIAN_12}, {}, True),
        ({}, {"backend": "consul"}, False),
        ({"host2": CONSUL_FLAGS}, {}, False),
        ({"host2": OLD_ENGINE}, {}, False),
        ({"host2": NEW_ENGINE}, {}, False),
        ({"host2": {"live_restore": True}}, {}, False),
    ],
)
def test_swarm_is_suggested_when_setting_up_a_cluster_store_would_restart_docker(changes, inventory, advised):
    machines = clear_store_settings(make_site(changes=changes, **inventory))
    advice = suggest_swarm_backend(parse_inventory(machines), get_host_facts(machines))
    assert advice == ("With `--backend swarm`, no engine restarts." if advised else "")


@pytest.mark.parametrize(("second_host", "stays"), [(NEW_ENGINE, True), (SWARM_MEMBER, False)])
def test_choice_of_backend_stays_on_a_terminal_only_if_it_is_new_for_a_host(second_host, stays):
    site, said = make_site(2, {"host1": SWARM_MEMBER, "host2": second_host}), []
    resolve_auto_backend(parse_inventory(site), get_host_facts(site), lambda _, text: said.append(text))
    assert [not isinstance(text, Activity) for text in said] == [stays]
