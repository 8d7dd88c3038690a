"""The table of all hosts' networks: how they are grouped into rows, and the notes below the table."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.traffic.networks.engine_answers import (
    CAPTURED,
    build_fleet_overview,
    gather_captured_networks,
    make_endpoint,
    make_host_networks,
    make_network,
)

from overweave.core.errors import UsageError
from overweave.remote.facts.docker.networks import HostNetworks

OVERLAY = "a" * 64
VNI = {"com.docker.network.driver.overlay.vxlanid_list": "4097,4098"}
TWO_HOST_OVERVIEW = build_fleet_overview(gather_captured_networks("host1"), gather_captured_networks("host2"))


def build_table_rows(*hosts, **more):
    return build_fleet_overview(*hosts, devices=False, **more).rows


def test_recorded_networks_of_two_hosts_merge_into_one_table_row_per_network():
    told = [
        (row.name, row.driver, row.scope, {h: its.endpoints for h, its in row.hosts.items()})
        for row in TWO_HOST_OVERVIEW.rows
    ]
    assert told == [
        ("overweave", "overlay", "global", {"host1": 2, "host2": 1}),
        ("shop", "bridge", "local", {"host1": 1}),
        ("bridge", "bridge", "local", {"host1": 1, "host2": 0}),
        ("docker_gwbridge", "bridge", "local", {"host1": 2, "host2": 1}),
        ("host", "host", "local", {"host1": 2, "host2": 1}),
        ("none", "null", "local", {"host1": 1, "host2": 0}),
    ]
    overweave = TWO_HOST_OVERVIEW.rows[0]
    assert {its.vnis for its in overweave.hosts.values()} == {(256,)}
    assert len({its.id for its in overweave.hosts.values()}) == 1
    assert len({its.id for its in TWO_HOST_OVERVIEW.rows[2].hosts.values()}) == 2
    assert overweave.elsewhere == ("overweave-anchor-overweave-host3",)
    assert (TWO_HOST_OVERVIEW.complete, TWO_HOST_OVERVIEW.wrong) == (True, ())
    assert TWO_HOST_OVERVIEW.notes == (
        "overweave: 1 endpoint on none of these hosts (overweave-anchor-overweave-host3): on others, or "
        "stale; `doctor` over all hosts knows",
    )


def test_identical_networks_of_25_hosts_share_rows():
    hosts = [
        make_host_networks(
            f"host{n}",
            make_network("bridge", f"{n:064x}"),
            make_network("blue", OVERLAY, driver="overlay", scope="swarm"),
        )
        for n in range(1, 26)
    ]
    told = build_table_rows(*hosts)
    assert [row.name for row in told] == ["blue", "bridge"]
    assert all(list(row.hosts) == [f"host{n}" for n in range(1, 26)] for row in told)


def test_same_name_with_different_driver_or_flags_gets_separate_rows():
    told = build_table_rows(
        make_host_networks("h1", make_network("shop", "1" * 64)),
        make_host_networks("h2", make_network("shop", "2" * 64, internal=True)),
        make_host_networks("h3", make_network("shop", "3" * 64, driver="macvlan")),
        make_host_networks("h4", make_network("shop", "4" * 64, subnets=("10.0.0.0/24",))),
    )
    assert [(row.driver, row.flags, list(row.hosts)) for row in told] == [
        ("bridge", (), ["h1", "h4"]),
        ("bridge", ("internal",), ["h2"]),
        ("macvlan", (), ["h3"]),
    ]
    assert [its.subnets for its in told[0].hosts.values()] == [("172.17.0.0/16",), ("10.0.0.0/24",)]


def test_swarm_network_row_shows_flags_and_vnis():
    ingress = make_network(
        "ingress",
        OVERLAY,
        driver="overlay",
        scope="swarm",
        options=VNI | {"encrypted": ""},
        attachable=True,
        ingress=True,
        plugs=[make_endpoint(1)],
    )
    (row,) = build_table_rows(make_host_networks("h1", ingress))
    assert row.flags == ("attachable", "encrypted", "ingress")
    assert row.hosts["h1"].vnis == (4097, 4098)
    assert (row.hosts["h1"].endpoints, row.elsewhere) == (1, ())


def test_recorded_swarm_networks_show_scope_flags_vni_and_endpoint_count():
    found = build_fleet_overview(gather_captured_networks("swarm1"))
    told = {
        row.name: (row.scope, row.flags, row.hosts["swarm1"].vnis, row.hosts["swarm1"].endpoints)
        for row in found.rows
    }
    assert told == {
        "blue": ("swarm", ("attachable", "encrypted"), (4097,), 2),
        "green": ("swarm", (), (4098,), 2),
        "ingress": ("swarm", ("ingress",), (4096,), 2),
        "bridge": ("local", (), (), 0),
        "docker_gwbridge": ("local", (), (), 3),
        "host": ("local", (), (), 0),
        "none": ("local", (), (), 0),
    }
    assert (found.notes, found.wrong) == ((), ())


def test_distinct_overlays_with_same_name_get_separate_rows_and_note():
    found = build_fleet_overview(
        make_host_networks("h1", make_network("blue", OVERLAY, driver="overlay", scope="global")),
        make_host_networks("h2", make_network("blue", "b" * 64, driver="overlay", scope="global")),
        devices=False,
    )
    assert [list(row.hosts) for row in found.rows] == [["h1"], ["h2"]]
    assert found.notes == (
        "2 separate networks have the name blue: containers on one don't reach "
        "those on another; `overweave status` shows which host has which",
    )


def test_overlay_endpoint_is_counted_only_on_owning_host():
    overlay = {"driver": "overlay", "scope": "global"}
    found = build_fleet_overview(
        make_host_networks(
            "h1",
            make_network(
                "blue",
                OVERLAY,
                plugs=[make_endpoint(1), make_endpoint(2, "", "b"), make_endpoint(3, "", "gone")],
                **overlay,
            ),
        ),
        make_host_networks(
            "h2",
            make_network(
                "blue",
                OVERLAY,
                plugs=[make_endpoint(1, ""), make_endpoint(2), make_endpoint(3, "", "gone")],
                **overlay,
            ),
        ),
        devices=False,
    )
    (row,) = found.rows
    assert {h: its.endpoints for h, its in row.hosts.items()} == {"h1": 1, "h2": 1}
    assert row.elsewhere == ("gone",)


def test_note_truncates_long_list_of_remote_endpoints():
    plugs = [make_endpoint(n, "", f"c{n}") for n in range(1, 6)]
    blue = make_network("blue", OVERLAY, driver="overlay", scope="global", plugs=plugs)
    (note,) = build_fleet_overview(make_host_networks("h1", blue), devices=False).notes
    assert note.startswith("blue: 5 endpoints on none of these hosts (c1, c2, c3 and 2 more): on others,")


def test_orphan_endpoint_on_local_network_is_reported_broken():
    found = build_fleet_overview(
        make_host_networks("h1", make_network("shop", OVERLAY, plugs=[make_endpoint(7, "", "web")])),
        devices=False,
    )
    assert found.wrong == (("h1", "endpoint 000000000000 (web): no container has it"),)
    assert found.rows[0].hosts["h1"].endpoints == 1


def test_a_running_container_without_an_endpoint_is_broken():
    seen = gather_captured_networks("host1")
    was = next(c for c in seen.containers if c.name == "db")
    without = replace(was, endpoints=tuple(replace(e, id="", address="", mac="") for e in was.endpoints))

    def build_overview_with(container):
        others = [c for c in seen.containers if c.name != "db"]
        networks = tuple(replace(n, plugs=()) for n in seen.networks if n.fact.name in ("shop", "bridge"))
        return build_fleet_overview(
            replace(seen, containers=(*others, container), networks=networks), devices=False
        )

    assert build_overview_with(without).wrong == (
        ("host1", "db runs and has no endpoint on bridge"),
        ("host1", "db runs and has no endpoint on shop"),
    )
    # One that restarts over and over has no process at this moment.
    assert build_overview_with(replace(without, pid=0)).wrong == ()


def test_network_unlisted_by_engine_is_inferred_from_containers():
    """This happens while the store of a key-value overlay is unreachable."""
    local = "\n".join(line for line in CAPTURED["host1"]["networks"].splitlines() if '"global"' not in line)
    found = build_fleet_overview(gather_captured_networks("host1", networks=local))
    (row,) = (row for row in found.rows if row.name == "overweave")
    its = row.hosts["host1"]
    assert (row.driver, row.scope, its.listed, its.endpoints, its.vnis) == ("overlay", "", False, 2, (256,))
    assert found.notes == (
        "overweave: containers are on it, but the engine of host1 does not list it: is its store away? "
        "`overweave store-status` shows it",
    )
    # Another host that lists it tells what it is.
    (row,) = (
        r
        for r in build_fleet_overview(
            gather_captured_networks("host1", networks=local), gather_captured_networks("host2")
        ).rows
        if r.name == "overweave"
    )
    assert (row.driver, row.scope, list(row.hosts)) == ("overlay", "global", ["host1", "host2"])


def test_rows_come_from_containers_when_network_listing_times_out():
    found = build_fleet_overview(
        gather_captured_networks("host1", networks=(124, "", "")), gather_captured_networks("host2")
    )
    told = {(row.name, row.driver, row.scope): list(row.hosts) for row in found.rows}
    assert told == {
        ("overweave", "overlay", "global"): ["host1", "host2"],
        ("shop", "", ""): ["host1"],
        ("bridge", "bridge", "local"): ["host1", "host2"],
        ("docker_gwbridge", "bridge", "local"): ["host2"],
        ("host", "host", "local"): ["host1", "host2"],
        ("none", "null", "local"): ["host1", "host2"],
    }
    assert not found.complete
    assert not any("does not list it" in note for note in found.notes), "its problem has told that"


def test_ip_address_is_labelled_with_host_name_only_if_no_other_host_has_it():
    assert TWO_HOST_OVERVIEW.names["10.96.1.11"] == "host1"
    assert TWO_HOST_OVERVIEW.names["10.96.1.12"] == "host2"
    # docker0's.
    assert "172.17.0.1" not in TWO_HOST_OVERVIEW.names


def test_host_with_stopped_engine_does_not_hide_other_hosts():
    silent = HostNetworks("host1", None, None, problems=("its engine does not run",))
    found = build_fleet_overview(silent, gather_captured_networks("host2"))
    assert (found.complete, found.hosts) == (False, ("host1", "host2"))
    assert found.problems == {"host1": ("its engine does not run",)}
    assert [tree.host for tree in found.trees] == ["host2"]
    assert all(list(row.hosts) == ["host2"] for row in found.rows)


def test_network_filter_accepts_name_or_id_prefix():
    assert [
        row.name
        for row in build_table_rows(
            gather_captured_networks(), gather_captured_networks("host2"), network="bridge"
        )
    ] == ["bridge"]
    id = TWO_HOST_OVERVIEW.rows[0].hosts["host1"].id
    assert [
        row.name
        for row in build_table_rows(
            gather_captured_networks(), gather_captured_networks("host2"), network=id[:6]
        )
    ] == ["overweave"]
    (host1, host2) = build_fleet_overview(
        gather_captured_networks(), gather_captured_networks("host2"), network="shop"
    ).trees
    assert [n.name for n in host1.networks] == ["shop"]
    assert [m.name for s in host1.sandboxes for m in s.members] == ["db"]
    assert (host2.networks, host2.sandboxes) == ((), ())


def test_unknown_network_filter_raises_usage_error_with_hint():
    with pytest.raises(UsageError) as caught:
        build_table_rows(gather_captured_networks(), network="shp")
    assert str(caught.value) == "there is no network 'shp'\n  -> did you mean shop?"
    with pytest.raises(UsageError) as caught:
        build_table_rows(gather_captured_networks(), network="9df")
    assert str(caught.value) == "there is no network '9df'\n  -> `overweave networks` lists all networks"
    silent = HostNetworks("host2", None, None, problems=("its engine does not run",))
    with pytest.raises(UsageError) as caught:
        build_table_rows(gather_captured_networks(), silent, network="blue")
    assert caught.value.message == "there is no network 'blue'; host2: its engine does not run"
