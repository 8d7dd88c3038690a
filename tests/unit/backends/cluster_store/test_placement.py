"""Store servers go where the inventory says, else where they already run, else on the first hosts."""

from __future__ import annotations

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.backends.cluster_store.placement import list_configured_servers, mark_servers


def find_store_after_reorder(site, *names, **marks):
    hosts = {n: site.wanted["hosts"][n] | marks.get(n, {}) for n in names}
    site.wanted = site.wanted | {"hosts": hosts}
    return mark_servers(site.fleet, site.facts().hosts).store_host.name


def make_site(count, **store):
    wanted = inventory_of(count)
    return Site(wanted | {"store": wanted["store"] | store})


def select_servers(site, **zones):
    for name, zone in zones.items():
        site.wanted["hosts"][name]["zone"] = zone
    return mark_servers(site.fleet, site.facts().hosts).servers


@pytest.mark.parametrize(("hosts", "servers"), [(1, 1), (2, 1), (3, 3), (9, 3), (10, 5), (25, 5)])
def test_default_server_count_grows_with_fleet_size(hosts, servers):
    assert select_servers(make_site(hosts)) == tuple(f"host{n}" for n in range(1, servers + 1))


def test_inventory_overrides_server_count():
    assert select_servers(make_site(5, servers=5)) == ("host1", "host2", "host3", "host4", "host5")
    assert select_servers(make_site(5, servers=1)) == ("host1",)


def test_servers_are_spread_over_zones():
    site = make_site(6)
    assert select_servers(site, host1="a", host2="a", host3="a", host4="b", host5="b", host6="c") == (
        "host1",
        "host4",
        "host6",
    )


def test_hosts_with_store_true_in_inventory_are_preferred_as_store_servers():
    site = make_site(5, servers=3)
    site.wanted["hosts"]["host5"]["store"] = True
    assert select_servers(site) == ("host1", "host2", "host5")


def test_single_server_store_grows_only_on_request():
    site = make_deployed_site()
    assert mark_servers(site.fleet, site.facts().hosts).servers == ("host1",)
    site.wanted["store"] = site.wanted["store"] | {"servers": 3}
    assert mark_servers(site.fleet, site.facts().hosts).servers == ("host1", "host2", "host3")


def test_new_store_is_placed_on_first_host():
    assert find_store_after_reorder(Site(), "host2", "host1", "host3") == "host2"


def test_host_order_does_not_move_existing_store():
    assert find_store_after_reorder(make_deployed_site(), "host3", "host2", "host1") == "host1"


def test_existing_store_is_located_while_engines_are_down():
    site = make_deployed_site()
    for box in site.boxes.values():
        box.running = False
    assert find_store_after_reorder(site, "host3", "host1") == "host1"


def test_store_true_in_inventory_overrides_host_where_store_currently_runs():
    assert (
        find_store_after_reorder(make_deployed_site(), "host1", "host2", "host3", host3={"store": True})
        == "host3"
    )


def test_store_host_is_the_host_that_most_dockerd_systemd_drop_ins_point_to():
    site = make_deployed_site()
    site.boxes["host3"].drop_in = site.boxes["host3"].drop_in.replace(
        "consul://10.0.0.11", "consul://10.0.0.13"
    )
    assert find_store_after_reorder(site, "host3", "host2", "host1") == "host1"


def test_store_outside_fleet_is_detected_but_does_not_affect_placement():
    site = make_deployed_site(inventory_of(3))
    assert find_store_after_reorder(site, "host2", "host3") == "host2"
    assert [list_configured_servers(host) for host in site.facts().hosts.values()] == [("10.0.0.11",)] * 2
    assert list_configured_servers(Site().facts().hosts["host1"]) == ()
