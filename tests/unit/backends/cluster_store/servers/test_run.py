"""Resolving host names to store servers, and choosing how many servers to run and where."""

from __future__ import annotations

import pytest
from tests.unit.backends.cluster_store.servers.standings import SERVERS, make_health, make_site

from overweave.backends.cluster_store.servers.run import (
    AddServers,
    RemoveServer,
    ReplaceServer,
    choose_hosts_to_add,
    find_dead_server,
    wanted_servers,
)
from overweave.cli.execution import fleet as choice
from overweave.core.errors import Refused, UsageError
from overweave.inventory import load
from overweave.network.planning.roles import require_host_in_fleet

SERVERS_WITH_HOST5 = (*SERVERS, "host5")


def make_fleet(count, servers=None, marks=()):
    hosts = "".join(
        f"  h{n}: {{address: 10.0.0.{n}{', store: true' if n in marks else ''}}}\n" for n in range(count)
    )
    store = f"store: {{servers: {servers}}}\n" if servers else ""
    return load.parse_fleet(f"hosts:\n{hosts}{store}")


@pytest.mark.parametrize("names", [{"host5"}, {"10.0.0.15"}, {"web5", "10.0.0.15"}])
def test_dead_server_is_found_by_name_or_address(names):
    fleet_site = make_site()
    found = find_dead_server(
        fleet_site.facts(), make_health(fleet_site, SERVERS_WITH_HOST5, dead=("host5",)), names
    )
    assert found is not None
    assert found.id == "id-host5"


def test_dead_server_lookup_returns_none_if_already_removed_from_raft():
    """Autopilot has taken it out."""
    fleet_site = make_site()
    del fleet_site.wanted["hosts"]["host3"]
    assert (
        find_dead_server(fleet_site.facts(), make_health(fleet_site, ("host1", "host2")), {"10.0.0.13"})
        is None
    )
    assert (
        find_dead_server(
            fleet_site.facts(), make_health(fleet_site, ("host1", "host2"), dead=("host3",)), {"host3"}
        )
        is None
    )


def test_live_server_cannot_be_declared_dead():
    fleet_site = make_site()
    with pytest.raises(Refused) as caught:
        find_dead_server(fleet_site.facts(), make_health(fleet_site, SERVERS_WITH_HOST5), {"host5"})
    assert str(caught.value) == (
        "server host5 (10.0.0.15) is alive: the other servers hear from it\n"
        "  -> leave out --dead to let it leave properly, or stop it first"
    )


def test_unknown_dead_server_is_refused():
    fleet_site = make_site()
    with pytest.raises(Refused) as caught:
        find_dead_server(
            fleet_site.facts(),
            make_health(fleet_site, SERVERS_WITH_HOST5, dead=("host5",)),
            {"web9", "10.0.0.19"},
        )
    assert str(caught.value) == (
        "the store knows no dead server called 10.0.0.19 or web9\n"
        "  -> servers on other hosts: host5 (10.0.0.15); name one by its address"
    )


@pytest.mark.parametrize(
    ("fleet", "count"),
    [
        (make_fleet(4), 3),
        (make_fleet(12), 5),
        (make_fleet(4, servers=1), 2),
        (make_fleet(6, servers=5), 5),
        (make_fleet(6, marks=(1, 2, 3, 4)), 4),
        (make_fleet(2), 2),
        (make_fleet(1), 1),
    ],
)
def test_wanted_server_count_follows_fleet_size_and_inventory(fleet, count):
    assert wanted_servers(fleet) == count


def test_host_outside_fleet_is_usage_error():
    require_host_in_fleet(make_fleet(2), "h1")
    with pytest.raises(UsageError) as caught:
        require_host_in_fleet(make_fleet(2), "h7")
    assert str(caught.value) == "h7 is not one of the hosts given\n  -> the hosts given are h0, h1"


def test_dead_host_is_excluded_from_fleet_by_name_or_address(tmp_path):
    file = tmp_path / "i.yml"
    file.write_text("hosts:\n  h1: {address: 10.0.0.1}\n  h2: {address: 10.0.0.2}\n")
    assert choice.load_fleet((), str(file), without="h2").names == ("h1",)
    assert choice.load_fleet(("h1", "h2"), str(file), without="10.0.0.1").names == ("h2",)
    with pytest.raises(UsageError) as caught:
        choice.load_fleet(("h1",), str(file), without="h1")
    assert str(caught.value) == "there is no host but h1\n  -> name those that are left, too"


def test_comma_separated_hosts_are_trimmed_and_deduplicated():
    assert AddServers.listed("host4, host5,host4,") == AddServers(("host4", "host5"))
    assert AddServers.listed("") == AddServers()


@pytest.mark.parametrize(
    ("request_", "servers", "hosts"),
    [
        (AddServers(("host5", "host6")), SERVERS, ("host5", "host6")),
        (AddServers(), SERVERS, ("host4",)),
        (RemoveServer("host1"), SERVERS, ()),
        (ReplaceServer("host1", by="host6"), SERVERS, ("host6",)),
        (ReplaceServer("host1"), SERVERS, ("host4",)),
        # An interrupted replacement has added host4 already.
        (ReplaceServer("host1"), (*SERVERS, "host4"), ()),
    ],
)
def test_new_server_goes_to_named_host_or_first_free_host(request_, servers, hosts):
    fleet_site = make_site(6)
    assert (
        choose_hosts_to_add(
            fleet_site.facts(), make_health(fleet_site, servers), fleet_site.fleet, request_, None
        )
        == hosts
    )


def test_replace_server_is_refused_without_spare_host():
    fleet_site = make_site(3)
    with pytest.raises(Refused) as caught:
        choose_hosts_to_add(
            fleet_site.facts(), make_health(fleet_site), fleet_site.fleet, ReplaceServer("host1"), None
        )
    assert str(caught.value) == (
        "no other host can run a server of the store\n"
        "  -> add a host to the inventory and run `overweave deploy-overlay`, or run `overweave "
        "store-remove-server`"
    )
