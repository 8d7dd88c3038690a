"""Nodes of a swarm that take no containers, or that others look for where they are not."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Interface

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import begun, deployed

from overweave.backends.swarm.preflight.swarm_nodes import CLOSED, availability, known_by, refused
from overweave.overlay.anchor import anchors
from overweave.overlay.preflight import identity
from overweave.overlay.preflight.checks import findings
from overweave.remote.facts.interfaces import Interface, Interfaces
from overweave.remote.facts.swarm.nodes import SwarmFacts

SWARM = {"backend": "swarm", "store": {}}


def told(check, made, facts=None):
    its = check(facts or made.facts())
    return [(str(f.severity), f.host, f.seen, f.matters, f.fix) for f in its]


def with_nodes(made, **changes):
    """The facts of a site, with its nodes changed by the name of their host."""
    facts = made.facts()
    nodes = {id_: replace(node, **changes.get(node.name, {})) for id_, node in facts.swarm.nodes.items()}
    return replace(facts, swarm=SwarmFacts(nodes))


def opens(name):
    return f"`docker node update --availability active {name}` on host1"


@pytest.mark.parametrize("word", ["drain", "pause"])
def test_a_closed_node_forbids_a_deployment_that_has_no_pair_without_it(word):
    made = Site(inventory_of(2, **SWARM))
    begun(made, "host1")
    facts = with_nodes(made, host1={"availability": word})
    assert told(availability, made, facts) == [
        ("error", "host1", f"its node is set to {word}", CLOSED, opens("host1"))
    ]
    assert "swarm.availability" in {f.check for f in findings(facts)}


def test_a_closed_node_is_left_out_where_two_others_remain():
    made = Site(inventory_of(3, **SWARM))
    begun(made, "host1")
    facts = with_nodes(made, host1={"availability": "drain"})
    assert told(availability, made, facts) == [
        ("warning", "host1", "its node is set to drain", f"{CLOSED}, and proofs leave it out", opens("host1"))
    ]
    assert [step.host for step in anchors(facts, gone=False, anew=True)] == ["host2", "host3"]


def test_where_all_run_a_closed_node_is_a_warning():
    made = deployed(inventory_of(3, **SWARM))
    assert told(availability, made) == []
    facts = with_nodes(made, host3={"availability": "drain"})
    later = f"{CLOSED}, and one that is on it is cut off when it starts again"
    assert told(availability, made, facts) == [
        ("warning", "host3", "its node is set to drain", later, opens("host3"))
    ]


def test_a_network_that_is_to_be_another_has_to_have_all_of_its_containers_started():
    made = deployed(inventory_of(3, **SWARM))
    made.wanted = made.wanted | {"network": {"subnet": "10.212.0.0/16"}}
    facts = with_nodes(made, host3={"availability": "drain"})
    assert [severity for severity, *_ in told(availability, made, facts)] == ["error"]


def test_a_node_that_has_its_name_not_alone_is_called_by_its_id():
    made = deployed(inventory_of(3, **SWARM))
    facts = with_nodes(made, host1={"name": "vm"}, host2={"name": "vm", "availability": "drain"})
    (its,) = refused(facts, ["host1", "host2", "host3"])
    assert (its.host, its.hint) == ("host2", opens(made.boxes["host2"].member["node"]))


def test_nodes_of_a_swarm_may_have_one_name():
    made = Site(inventory_of(3, **SWARM))
    for box in made.boxes.values():
        box.hostname = "ubuntu"
    ((severity, _, seen, matters, _),) = told(identity.host_names, made)
    assert (severity, seen) == ("note", "host1 and host2 and host3 all have the host name 'ubuntu'")
    assert matters == "`docker node` knows them by their ids alone"
    made.wanted = inventory_of(3, backend="consul")
    assert told(identity.host_names, made)[0][0] == "error"


# --- where others look for them

ENDS = (
    "`docker swarm leave --force` ends that swarm, with its services, networks, secrets and configs; then "
    "`fab deploy-overlay` initializes another"
)
ANEW = "`fab replace-address host2` lets it leave and join again, with its containers"


def moved(made, name, address):
    """Facts in which a host has another address than the one that its swarm knows."""
    facts = made.facts()
    its = facts.hosts[name]
    links = Interfaces((Interface("eth0", 1500, (IPv4Interface(f"{address}/24"),)),), its.interfaces.routes)
    return replace(
        facts, hosts=facts.hosts | {name: replace(its, interfaces=links, reached_at="192.168.7.7")}
    )


def test_a_swarm_that_was_begun_at_loopback():
    made = Site(inventory_of(2, **SWARM))
    begun(made, "host1")
    made.boxes["host1"].member = made.boxes["host1"].member | {"address": "127.0.0.1"}
    assert told(known_by, made) == [
        (
            "error",
            "host1",
            "its swarm was initialized at 127.0.0.1, where no other host reaches it",
            "none can join, and nothing changes that address (docker/for-linux#523)",
            ENDS,
        )
    ]
    made.wanted = inventory_of(1, **SWARM)
    assert told(known_by, made) == [], "a host alone needs no other"


def test_a_worker_that_has_another_address_now():
    made = deployed(inventory_of(3, **SWARM, swarm={"managers": 1}))
    assert told(known_by, made) == []
    address = made.boxes["host2"].address
    seen = f"its swarm knows it by {address}, which is none of its addresses"
    matters = "no container of another host reaches those on it (moby/moby#30455)"
    assert told(known_by, made, moved(made, "host2", "10.0.0.99")) == [
        ("error", "host2", seen, matters, ANEW)
    ]


def test_a_manager_gets_its_new_address_where_there_is_another():
    made = deployed(inventory_of(3, **SWARM))
    ((*_, fix),) = told(known_by, made, moved(made, "host2", "10.0.0.99"))
    assert fix == ANEW


def test_the_only_manager_needs_its_address_back():
    made = deployed(inventory_of(3, **SWARM, swarm={"managers": 1}))
    ((*_, fix),) = told(known_by, made, moved(made, "host1", "10.0.0.99"))
    address = made.boxes["host1"].address
    assert fix.startswith(f"give it that address again, as by `ip address add {address}/32 dev eth0`: ")
    assert fix.endswith("Then `fab replace-address host1` moves it to its new one")


def test_a_public_address_may_be_that_of_a_hosts_nat():
    made = deployed(inventory_of(3, **SWARM))
    made.boxes["host2"].member = made.boxes["host2"].member | {"address": "198.41.0.4"}
    assert told(known_by, made) == []


def test_live_restore_is_told_once():
    made = Site(inventory_of(2, **SWARM))
    made.boxes["host2"].live_restore = True
    assert [f.check for f in findings(made.facts())] == ["swarm.live-restore"]
