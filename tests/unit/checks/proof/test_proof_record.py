"""Tests, with real shells, how hosts record that a swarm's overlay has passed its connectivity proof."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.contract.fakes import FakeHost
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.checks.proof import proof_record
from overweave.checks.proof import proof_target as proof_place
from overweave.checks.proof.choice import OVERLAY_ONLY, select_checks
from overweave.core.errors import Refused
from overweave.core.model import Access, Host
from overweave.core.parallel import CancelFlag
from overweave.fleet.interface.lookup import backend_of
from overweave.network.base_backend import PROOF_RECORDS


@pytest.fixture
def swarm(tmp_path):
    """A stub with the parts of a session that a proof uses, and the site that provides its facts."""
    site = make_deployed_site(inventory_of(3, backend="swarm", store={}))
    hosts = {n: FakeHost(Host(n, Access(b.address)), tmp_path / n) for n, b in site.boxes.items()}
    return SimpleNamespace(fleet=site.fleet, hosts=hosts, cancel=CancelFlag()), site


def write_proof_record(session, facts):
    fingerprint = proof_record.compute_proof_fingerprint(session, facts, "overweave")
    backend_of(session.fleet).write_proofs(session, {"overweave": fingerprint})


@pytest.mark.parametrize(("leader", "what"), [(None, "does not answer"), ("", "has no leader")])
def test_connectivity_proof_reports_cluster_store_outage_rather_than_missing_network(leader, what):
    """Engines list no network of a store without a leader; it is there again with one."""
    site = make_deployed_site(inventory_of(3))
    site.shared = {}
    facts = site.facts()
    store = None if leader is None else replace(facts.part(ClusterFacts).store, leader=leader)
    with pytest.raises(Refused) as caught:
        proof_place.find_proof_target(
            SimpleNamespace(fleet=site.fleet), facts.with_part(ClusterFacts, store=store), select_checks()
        )
    assert str(caught.value) == (
        f"the store {what}, and engines show no overlay network without it: host1, host2, host3\n"
        "  -> `overweave status` shows the store; `overweave deploy-overlay` starts it; running containers "
        "go on"
    )


def test_marker_file_for_passed_connectivity_proof_is_written_and_removed_on_all_hosts(swarm):
    session, site = swarm
    facts = site.facts()
    assert not proof_record.is_proven(session, facts)
    write_proof_record(session, facts)
    assert proof_record.is_proven(session, facts)
    for host in session.hosts.values():
        assert host.path(f"{PROOF_RECORDS}/overweave").is_file()
    for _ in range(2):  # what is forgotten already is no error
        proof_record.forget_proofs(session, [session.fleet.network.name])
        assert not proof_record.is_proven(session, facts)
    assert not any(host.path(PROOF_RECORDS).exists() for host in session.hosts.values())


def test_deleting_saved_connectivity_result_keeps_results_of_other_networks(swarm):
    session, site = swarm
    other = session.hosts["host1"].path(f"{PROOF_RECORDS}/other")
    write_proof_record(session, site.facts())
    other.write_text("x")
    proof_record.forget_proofs(session, [session.fleet.network.name])
    assert other.read_text() == "x"


@pytest.mark.parametrize("content", [None, "", "of another state", "\xff" * 300])
def test_saved_connectivity_result_is_invalid_if_missing_or_different_on_any_host(swarm, content):
    session, site = swarm
    write_proof_record(session, site.facts())
    path = session.hosts["host2"].path(f"{PROOF_RECORDS}/overweave")
    if content is None:
        path.unlink()
    else:
        path.write_text(content)
    assert not proof_record.is_proven(session, site.facts())


def test_unreachable_host_invalidates_saved_connectivity_result(swarm):
    session, site = swarm
    write_proof_record(session, site.facts())
    session.hosts["host2"].gone = True
    assert not proof_record.is_proven(session, site.facts())


def test_docker_restart_invalidates_saved_connectivity_result(swarm):
    session, site = swarm
    write_proof_record(session, site.facts())
    site.boxes["host3"].started += 1
    assert not proof_record.is_proven(session, site.facts())


def test_network_unlisted_on_workers_is_found_through_manager():
    """A worker does not list it; its managers do."""
    site = make_deployed_site(inventory_of(3, backend="swarm", swarm={"managers": 1}, store={}))
    site.shared["store"] = ["overlay", "swarm", ["10.213.0.0/16"], {}]
    fleet = replace(site.fleet, network=replace(site.fleet.network, name="store"))
    assert [site.facts().hosts[name].network("store") is None for name in fleet.names] == [
        False,
        True,
        True,
    ]
    place = proof_place.find_proof_target(SimpleNamespace(fleet=fleet), site.facts(), OVERLAY_ONLY)
    assert (place.network, tuple(place.vteps)) == ("store", fleet.names)

    with pytest.raises(Refused) as caught:
        proof_place.find_proof_target(
            SimpleNamespace(fleet=fleet), replace(site.facts(), swarm=None), OVERLAY_ONLY
        )
    assert str(caught.value) == (
        "there is no overlay network store on host2, host3\n"
        "  -> name a manager with -H, too: a worker lists only networks that it uses"
    )


def test_connectivity_proof_reports_stopped_docker_rather_than_missing_network(swarm):
    session, site = swarm
    site.boxes["host2"].running = False
    with pytest.raises(Refused, match=r"^the engine is down on host2\n"):
        proof_place.find_proof_target(session, site.facts(), OVERLAY_ONLY)


def test_single_host_fleet_never_counts_as_having_passed_connectivity_proof(swarm):
    session, site = swarm
    session.fleet = replace(site.fleet, hosts=site.fleet.hosts[:1])
    write_proof_record(session, site.facts())
    assert not proof_record.is_proven(session, site.facts())
