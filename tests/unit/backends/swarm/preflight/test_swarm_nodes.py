"""Swarm nodes that accept no containers, or whose advertised address is wrong."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Interface

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import init_foreign_swarm, make_deployed_site

from overweave.backends.swarm.preflight.swarm_nodes import (
    UNAVAILABLE_IMPACT,
    check_availability,
    check_containers_can_start,
    check_node_addresses,
)
from overweave.checks.preflight import identity
from overweave.checks.preflight.checks import run_preflight_checks
from overweave.network.planning.anchor import plan_anchors
from overweave.remote.facts.net.interfaces import Interface, Interfaces
from overweave.remote.facts.swarm.nodes import SwarmFacts

SWARM = {"backend": "swarm", "store": {}}


def run_check(check, site, facts=None):
    reported = check(facts or site.facts())
    return [(str(f.severity), f.host, f.seen, f.matters, f.fix) for f in reported]


def with_nodes(site, **changes):
    """Return a site's facts with changes to its nodes, keyed by host name."""
    facts = site.facts()
    nodes = {id_: replace(node, **changes.get(node.name, {})) for id_, node in facts.swarm.nodes.items()}
    return replace(facts, swarm=SwarmFacts(nodes))


def format_activate_hint(name):
    return f"`docker node update --availability active {name}` on host1"


@pytest.mark.parametrize("word", ["drain", "pause"])
def test_drained_or_paused_node_blocks_two_host_deployment(word):
    made = Site(inventory_of(2, **SWARM))
    init_foreign_swarm(made, "host1")
    facts = with_nodes(made, host1={"availability": word})
    assert run_check(check_availability, made, facts) == [
        ("error", "host1", f"its node is set to {word}", UNAVAILABLE_IMPACT, format_activate_hint("host1"))
    ]
    assert "swarm.availability" in {f.check for f in run_preflight_checks(facts)}


def test_drained_node_is_skipped_when_two_active_nodes_remain():
    made = Site(inventory_of(3, **SWARM))
    init_foreign_swarm(made, "host1")
    facts = with_nodes(made, host1={"availability": "drain"})
    assert run_check(check_availability, made, facts) == [
        (
            "warning",
            "host1",
            "its node is set to drain",
            f"{UNAVAILABLE_IMPACT}, and proofs leave it out",
            format_activate_hint("host1"),
        )
    ]
    assert [step.host for step in plan_anchors(facts, already_removed=False, network_recreated=True)] == [
        "host2",
        "host3",
    ]


def test_drained_node_in_deployed_fleet_is_warning():
    made = make_deployed_site(inventory_of(3, **SWARM))
    assert run_check(check_availability, made) == []
    facts = with_nodes(made, host3={"availability": "drain"})
    later = f"{UNAVAILABLE_IMPACT}, and one that is on it is cut off when it starts again"
    assert run_check(check_availability, made, facts) == [
        ("warning", "host3", "its node is set to drain", later, format_activate_hint("host3"))
    ]


def test_drained_node_blocks_network_replacement():
    made = make_deployed_site(inventory_of(3, **SWARM))
    made.wanted = made.wanted | {"network": {"subnet": "10.212.0.0/16"}}
    facts = with_nodes(made, host3={"availability": "drain"})
    assert [severity for severity, *_ in run_check(check_availability, made, facts)] == ["error"]


def test_hint_uses_node_id_when_node_name_is_ambiguous():
    made = make_deployed_site(inventory_of(3, **SWARM))
    facts = with_nodes(made, host1={"name": "vm"}, host2={"name": "vm", "availability": "drain"})
    (its,) = check_containers_can_start(facts, ["host1", "host2", "host3"])
    assert (its.host, its.hint) == ("host2", format_activate_hint(made.boxes["host2"].member["node"]))


def test_duplicate_hostnames_are_note_for_swarm_and_error_for_consul():
    made = Site(inventory_of(3, **SWARM))
    for box in made.boxes.values():
        box.hostname = "ubuntu"
    ((severity, _, seen, matters, _),) = run_check(identity.check_unique_host_names, made)
    assert (severity, seen) == ("note", "host1 and host2 and host3 all have the host name 'ubuntu'")
    assert matters == "`docker node` knows them by their ids alone"
    made.wanted = inventory_of(3, backend="consul")
    assert run_check(identity.check_unique_host_names, made)[0][0] == "error"


# --- where others look for them

END_SWARM_HINT = (
    "`docker swarm leave --force` ends that swarm, with its services, networks, secrets and configs; then "
    "`overweave deploy-overlay` initializes another"
)
REPLACE_ADDRESS_HINT = "`overweave replace-address host2` lets it leave and join again, with its containers"


def with_changed_address(site, name, address):
    """Facts in which a host has another address than the one that its swarm knows."""
    facts = site.facts()
    host_facts = facts.hosts[name]
    links = Interfaces(
        (Interface("eth0", 1500, (IPv4Interface(f"{address}/24"),)),), host_facts.interfaces.routes
    )
    return replace(
        facts, hosts=facts.hosts | {name: replace(host_facts, interfaces=links, reached_at="192.168.7.7")}
    )


def test_swarm_initialized_on_loopback_is_error_unless_single_host():
    made = Site(inventory_of(2, **SWARM))
    init_foreign_swarm(made, "host1")
    made.boxes["host1"].member = made.boxes["host1"].member | {"address": "127.0.0.1"}
    assert run_check(check_node_addresses, made) == [
        (
            "error",
            "host1",
            "its swarm was initialized at 127.0.0.1, where no other host reaches it",
            "none can join, and nothing changes that address (docker/for-linux#523)",
            END_SWARM_HINT,
        )
    ]
    made.wanted = inventory_of(1, **SWARM)
    assert run_check(check_node_addresses, made) == [], "a host alone needs no other"


def test_worker_with_changed_address_is_error():
    made = make_deployed_site(inventory_of(3, **SWARM, swarm={"managers": 1}))
    assert run_check(check_node_addresses, made) == []
    address = made.boxes["host2"].address
    seen = f"its swarm knows it by {address}, which is none of its addresses"
    matters = "no container of another host reaches those on it (moby/moby#30455)"
    assert run_check(check_node_addresses, made, with_changed_address(made, "host2", "10.0.0.99")) == [
        ("error", "host2", seen, matters, REPLACE_ADDRESS_HINT)
    ]


def test_changed_ip_of_one_of_several_managers_suggests_the_replace_address_command():
    made = make_deployed_site(inventory_of(3, **SWARM))
    ((*_, fix),) = run_check(check_node_addresses, made, with_changed_address(made, "host2", "10.0.0.99"))
    assert fix == REPLACE_ADDRESS_HINT


def test_changed_address_of_sole_manager_suggests_restoring_old_address():
    made = make_deployed_site(inventory_of(3, **SWARM, swarm={"managers": 1}))
    ((*_, fix),) = run_check(check_node_addresses, made, with_changed_address(made, "host1", "10.0.0.99"))
    address = made.boxes["host1"].address
    assert fix.startswith(f"give it that address again, as by `ip address add {address}/32 dev eth0`: ")
    assert fix.endswith("Then `overweave replace-address host1` moves it to its new one")


def test_public_swarm_address_absent_from_host_is_accepted_as_nat():
    made = make_deployed_site(inventory_of(3, **SWARM))
    made.boxes["host2"].member = made.boxes["host2"].member | {"address": "198.41.0.4"}
    assert run_check(check_node_addresses, made) == []


def test_live_restore_gives_single_finding_for_swarm():
    made = Site(inventory_of(2, **SWARM))
    made.boxes["host2"].live_restore = True
    assert [f.check for f in run_preflight_checks(made.facts())] == ["swarm.live-restore"]
