"""Preflight detects a store that lacks records of running containers, before a deployment creates a second
network."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.test_plans import make_deployed_site
from tests.unit.remote.facts.lost import NETWORK, make_remembered_hosts

from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.lost_records import (
    check_lost_records,
    find_unrecorded_attachments,
    has_lost_networks,
    is_store_data_gone,
)
from overweave.core.errors import FleetError, Refused
from overweave.deploy.plan import plan_deployment
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.docker.engine import Container, NetworkFact
from overweave.remote.steps import CreateNetwork, RestartEngine

SHORT_NETWORK_ID = NETWORK[:12]
DATA_LOST_MESSAGE = (
    f"the store has lost its data: it has no record of network overweave (id {SHORT_NETWORK_ID}, "
    "VNI 256), which web on host1, db on host2, mac on host3 and 1 more use"
)
STORE_OUTDATED_MESSAGE = (
    "the store is older than what runs: "
    f"it has no endpoint of web on host1 on network overweave (id {SHORT_NETWORK_ID})"
)


def make_fleet_facts(site=None, *, networks=(), without=(), users=True, remembered=True, **store):
    """Return the facts of a deployed fleet that runs the captured containers.

    The store has ``networks`` and their endpoints, except those of the containers in ``without``.
    """
    site = site or make_deployed_site()
    seen = site.facts()
    known = make_remembered_hosts()
    endpoints = {
        j.endpoint for host_state in known.values() for j in host_state.joined if j.container not in without
    }
    changed = {}
    for name, host_state in known.items():
        joined = [j for j in host_state.joined if users or j.ours]
        engine = seen.hosts[name].engine
        user_containers = tuple(Container(j.container, "i", True, {}) for j in joined if not j.ours)
        attached = tuple(
            Attachment(j.container, True, 1, j.network, "overweave", j.endpoint, j.address, j.mac)
            for j in joined
        )
        listed = tuple(n for n in engine.networks if n.scope != "global")
        engine = replace(
            engine, containers=engine.containers + user_containers, attachments=attached, networks=listed
        )
        changed[name] = replace(seen.hosts[name], engine=engine)
    told = seen.part(ClusterFacts).store and replace(
        seen.part(ClusterFacts).store,
        networks=frozenset(networks),
        endpoints=frozenset(endpoints if networks else ()),
        **store,
    )
    return replace(seen, hosts=changed).with_part(
        ClusterFacts, store=told, remembered=known if remembered else {}
    )


def list_store_findings(*args, **kwargs):
    return [(f.check, f.host, f.seen) for f in check_lost_records(make_fleet_facts(*args, **kwargs))]


def test_network_lost_from_store_is_reported_and_blocks_deployment():
    assert list_store_findings() == [("store.lost", "", DATA_LOST_MESSAGE)]
    with pytest.raises(Refused) as caught:
        plan_deployment(make_fleet_facts())
    assert str(caught.value) == (
        f"{DATA_LOST_MESSAGE}: a new network would have another id, "
        "and these containers would stay on the old one\n"
        "  -> `overweave store-restore FILE` puts a backup back, or `overweave store-rebuild` writes what "
        "the hosts know"
    )
    assert caught.value.exit_code == 4


def test_store_removed_with_volume_counts_as_data_loss():
    site = make_deployed_site()
    site.boxes["host1"].containers.pop("consul")
    site.boxes["host1"].volumes = []
    seen = make_fleet_facts(site)
    assert seen.part(ClusterFacts).store is None
    assert is_store_data_gone(seen)
    assert [f.seen for f in check_lost_records(seen)] == [DATA_LOST_MESSAGE]
    site.boxes["host3"].volumes = ["overweave-consul"]
    assert not is_store_data_gone(make_fleet_facts(site))
    assert list_store_findings(site) == []


def test_store_lacking_the_endpoint_of_a_running_container_is_reported_as_outdated():
    seen = make_fleet_facts(networks=[NETWORK], without=["web"], remembered=False)
    (found,) = check_lost_records(seen)
    assert (found.check, found.seen) == ("store.older", STORE_OUTDATED_MESSAGE)
    assert found.matters == (
        "other hosts don't know their names, and their addresses may be given away (moby#18841)"
    )
    assert found.fix == (
        "`overweave store-rebuild` writes what the hosts know; or, if you have a newer one, `overweave "
        "store-restore "
        "FILE` puts a backup back"
    )


def test_complete_or_unavailable_store_is_not_reported_as_data_loss():
    assert list_store_findings(networks=[NETWORK]) == []
    assert list_store_findings(leader="") == []
    site = make_deployed_site()
    site.boxes["host1"].containers["consul"][1] = False
    assert list_store_findings(site) == []


def test_endpoint_missing_from_store_is_not_reported_if_its_container_exited_meanwhile():
    seen = make_fleet_facts(networks=[NETWORK], without=["web"])
    known = dict(seen.part(ClusterFacts).remembered)
    known["host1"] = replace(known["host1"], joined=known["host1"].joined[1:])
    assert seen.part(ClusterFacts).remembered["host1"].joined[0].container == "web"
    assert list(check_lost_records(seen.with_part(ClusterFacts, remembered=known))) == []


def test_data_loss_check_ignores_swarm_and_local_network_containers():
    site = make_deployed_site()
    for box in site.boxes.values():
        box.member = {"state": "active"}
    assert find_unrecorded_attachments(make_fleet_facts(site)) == {}
    seen = make_fleet_facts()
    engine = seen.hosts["host1"].engine
    own = tuple(replace(a, network=engine.networks[0].id) for a in engine.attachments)
    changed = replace(seen.hosts["host1"], engine=replace(engine, attachments=own))
    assert "host1" not in find_unrecorded_attachments(replace(seen, hosts={**seen.hosts, "host1": changed}))


def test_network_from_another_store_is_not_reported_lost():
    seen = make_fleet_facts()
    engine = seen.hosts["host1"].engine
    elsewhere = NetworkFact(NETWORK, "overweave", "overlay", "global", (), {})
    changed = replace(engine, networks=(*engine.networks, elsewhere))
    seen = replace(seen, hosts={"host1": replace(seen.hosts["host1"], engine=changed)})
    assert find_unrecorded_attachments(seen) == {}


def test_lost_network_without_user_containers_is_redeployed():
    seen = make_fleet_facts(users=False)
    assert list(check_lost_records(seen)) == []
    assert has_lost_networks(seen)
    steps = plan_deployment(seen).steps
    why = "its store is gone with all data, and it would go on with what it remembers of it"
    assert [s.host for s in steps if isinstance(s, RestartEngine) and s.why == why] == [
        "host1",
        "host2",
        "host3",
    ]
    assert any(isinstance(s, CreateNetwork) for s in steps)
    assert not has_lost_networks(make_fleet_facts(networks=[NETWORK], users=False))


def test_multiple_lost_networks_are_reported_together():
    seen = make_fleet_facts()
    engine = seen.hosts["host2"].engine
    more = tuple(replace(a, network="c" * 64, network_name="other") for a in engine.attachments)
    changed = replace(seen.hosts["host2"], engine=replace(engine, attachments=engine.attachments + more))
    with pytest.raises(FleetError) as caught:
        plan_deployment(replace(seen, hosts={**seen.hosts, "host2": changed}))
    assert "no record of network other (id cccccccccccc), which db on host2 uses: " in str(caught.value)
