"""Which server a host's name means, and how many a fleet is to have."""

from __future__ import annotations

import pytest
from tests.unit.backends.cluster_store.servers.standings import SERVERS, site, standing

from overweave.backends.cluster_store.servers import former
from overweave.backends.cluster_store.servers.run import (
    AddServers,
    RemoveServer,
    ReplaceServer,
    dead_server,
    hosts_to_add,
    wanted_servers,
)
from overweave.cli import fleet as choice
from overweave.core.errors import Refused, UsageError
from overweave.inventory import load
from overweave.overlay.roles import check_host

FIVE = (*SERVERS, "host5")


def fleet_of(count, servers=None, marks=()):
    hosts = "".join(
        f"  h{n}: {{address: 10.0.0.{n}{', store: true' if n in marks else ''}}}\n" for n in range(count)
    )
    store = f"store: {{servers: {servers}}}\n" if servers else ""
    return load.parse_fleet(f"hosts:\n{hosts}{store}")


@pytest.mark.parametrize("names", [{"host5"}, {"10.0.0.15"}, {"web5", "10.0.0.15"}])
def test_a_server_whose_host_is_gone_is_found_by_any_of_its_names(names):
    its = site()
    found = dead_server(its.facts(), standing(its, FIVE, dead=("host5",)), names)
    assert found is not None
    assert found.id == "id-host5"


def test_one_that_only_lists_have_is_gone_already():
    """Autopilot has taken it out."""
    its = site()
    del its.wanted["hosts"]["host3"]
    assert dead_server(its.facts(), standing(its, ("host1", "host2")), {"10.0.0.13"}) is None
    assert dead_server(its.facts(), standing(its, ("host1", "host2"), dead=("host3",)), {"host3"}) is None


def test_one_that_lives_is_not_taken_for_dead():
    its = site()
    with pytest.raises(Refused) as caught:
        dead_server(its.facts(), standing(its, FIVE), {"host5"})
    assert str(caught.value) == (
        "server host5 (10.0.0.15) is alive: the other servers hear from it\n"
        "  -> leave out --dead to let it leave properly, or stop it first"
    )


def test_one_that_nobody_knows_is_refused():
    its = site()
    with pytest.raises(Refused) as caught:
        dead_server(its.facts(), standing(its, FIVE, dead=("host5",)), {"web9", "10.0.0.19"})
    assert str(caught.value) == (
        "the store knows no dead server called 10.0.0.19 or web9\n"
        "  -> servers on other hosts: host5 (10.0.0.15); name one by its address"
    )


@pytest.mark.parametrize(
    ("fleet", "count"),
    [
        (fleet_of(4), 3),
        (fleet_of(12), 5),
        (fleet_of(4, servers=1), 2),
        (fleet_of(6, servers=5), 5),
        (fleet_of(6, marks=(1, 2, 3, 4)), 4),
        (fleet_of(2), 2),
        (fleet_of(1), 1),
    ],
)
def test_how_many_servers_a_fleet_is_to_have(fleet, count):
    assert wanted_servers(fleet) == count


def test_a_host_must_be_one_of_them():
    check_host(fleet_of(2), "h1")
    with pytest.raises(UsageError) as caught:
        check_host(fleet_of(2), "h7")
    assert str(caught.value) == "h7 is not one of the hosts given\n  -> the hosts given are h0, h1"


def test_a_host_that_is_gone_is_left_out_by_its_name_or_address(tmp_path):
    file = tmp_path / "i.yml"
    file.write_text("hosts:\n  h1: {address: 10.0.0.1}\n  h2: {address: 10.0.0.2}\n")
    assert choice.fleet((), str(file), without="h2").names == ("h1",)
    assert choice.fleet(("h1", "h2"), str(file), without="10.0.0.1").names == ("h2",)
    with pytest.raises(UsageError) as caught:
        choice.fleet(("h1",), str(file), without="h1")
    assert str(caught.value) == "there is no host but h1\n  -> name those that are left, too"


def test_hosts_with_commas_between_them_are_each_named_once():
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
def test_which_hosts_get_a_server(request_, servers, hosts):
    its = site(6)
    assert hosts_to_add(its.facts(), standing(its, servers), its.fleet, request_, None) == hosts


def test_without_a_host_that_can_run_a_server_nothing_is_replaced():
    its = site(3)
    with pytest.raises(Refused) as caught:
        hosts_to_add(its.facts(), standing(its), its.fleet, ReplaceServer("host1"), None)
    assert str(caught.value) == (
        "no other host can run a server of the store\n"
        "  -> add a host to the inventory and run `fab deploy-overlay`, or run `fab store-remove-server`"
    )


@pytest.mark.parametrize(
    ("arguments", "request_"),
    [
        ({"add": ""}, AddServers()),
        ({"add": "host4,host5"}, AddServers(("host4", "host5"))),
        ({"remove": "host1"}, RemoveServer("host1")),
        ({"gone": {"10.0.0.15"}}, RemoveServer(dead={"10.0.0.15"})),
        ({"remove": "host1", "replace_by": ""}, ReplaceServer("host1")),
        ({"gone": {"host5"}, "replace_by": "host4"}, ReplaceServer(dead={"host5"}, by="host4")),
    ],
)
def test_runbooks_of_0_1_0_still_ask_in_their_way(arguments, request_):
    assert former.request(**arguments) == request_
