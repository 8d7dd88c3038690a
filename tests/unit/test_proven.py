"""That a swarm's overlay was proven is noted on its hosts, in real shells."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.contract.fakes import FakeHost
from tests.golden.site import inventory_of
from tests.golden.test_plans import deployed

from overweave.core.errors import Refused
from overweave.core.model import Access, Host
from overweave.core.parallel import Cancel
from overweave.overlay.backend import backend_of
from overweave.overlay.proof import place as proof_place
from overweave.overlay.proof import proof_record
from overweave.overlay.proof.choice import OVERLAY_ONLY, choose


@pytest.fixture
def swarm(tmp_path):
    """A session's part of which proving makes use, and the facts of its fleet."""
    site = deployed(inventory_of(3, backend="swarm", store={}))
    hosts = {n: FakeHost(Host(n, Access(b.address)), tmp_path / n) for n, b in site.boxes.items()}
    return SimpleNamespace(fleet=site.fleet, hosts=hosts, cancel=Cancel()), site


def note(session, facts):
    backend_of(session.fleet).write_proof(session, proof_record.fingerprint(session, facts).encode())


@pytest.mark.parametrize(("leader", "what"), [(None, "does not answer"), ("", "has no leader")])
def test_while_the_store_is_away_nobody_says_that_the_network_is_to_be_made(leader, what):
    """Engines list no network of a store without a leader; it is there again with one."""
    site = deployed(inventory_of(3))
    site.shared = {}
    facts = site.facts()
    store = None if leader is None else replace(facts.store, leader=leader)
    with pytest.raises(Refused) as caught:
        proof_place.find_place(SimpleNamespace(fleet=site.fleet), replace(facts, store=store), choose())
    assert str(caught.value) == (
        f"the store {what}, and engines show no overlay network without it: host1, host2, host3\n"
        "  -> `fab status` shows the store; `fab deploy-overlay` starts it; running containers go on"
    )


def test_a_proof_is_remembered_and_forgotten_by_all_hosts(swarm):
    session, site = swarm
    facts = site.facts()
    assert not proof_record.is_proven(session, facts)
    note(session, facts)
    assert proof_record.is_proven(session, facts)
    for host in session.hosts.values():
        assert host.path(f"{proof_record.PROOF_RECORDS}/overweave").is_file()
    for _ in range(2):  # what is forgotten already is no error
        proof_record.forget_proof(session)
        assert not proof_record.is_proven(session, facts)
    assert not any(host.path(proof_record.PROOF_RECORDS).exists() for host in session.hosts.values())


def test_a_proof_of_another_network_stays(swarm):
    session, site = swarm
    other = session.hosts["host1"].path(f"{proof_record.PROOF_RECORDS}/other")
    note(session, site.facts())
    other.write_text("x")
    proof_record.forget_proof(session)
    assert other.read_text() == "x"


@pytest.mark.parametrize("content", [None, "", "of another state", "\xff" * 300])
def test_it_was_proven_only_where_every_host_says_so_of_this_very_state(swarm, content):
    session, site = swarm
    note(session, site.facts())
    path = session.hosts["host2"].path(f"{proof_record.PROOF_RECORDS}/overweave")
    if content is None:
        path.unlink()
    else:
        path.write_text(content)
    assert not proof_record.is_proven(session, site.facts())


def test_a_host_that_does_not_say_so_has_no_proof(swarm):
    session, site = swarm
    note(session, site.facts())
    session.hosts["host2"].gone = True
    assert not proof_record.is_proven(session, site.facts())


def test_a_proof_is_of_the_hosts_as_they_were(swarm):
    session, site = swarm
    note(session, site.facts())
    site.boxes["host3"].started += 1
    assert not proof_record.is_proven(session, site.facts())


def test_a_network_that_nothing_on_a_worker_uses_is_there_all_the_same():
    """A worker does not list it; its managers do."""
    site = deployed(inventory_of(3, backend="swarm", swarm={"managers": 1}, store={}))
    site.shared["store"] = ["overlay", "swarm", ["10.213.0.0/16"], {}]
    fleet = replace(site.fleet, network=replace(site.fleet.network, name="store"))
    assert [site.facts().hosts[name].network("store") is None for name in fleet.names] == [
        False,
        True,
        True,
    ]
    place = proof_place.find_place(SimpleNamespace(fleet=fleet), site.facts(), OVERLAY_ONLY)
    assert (place.network, tuple(place.vteps)) == ("store", fleet.names)

    with pytest.raises(Refused) as caught:
        proof_place.find_place(SimpleNamespace(fleet=fleet), replace(site.facts(), swarm=None), OVERLAY_ONLY)
    assert str(caught.value) == (
        "there is no overlay network store on host2, host3\n"
        "  -> name a manager with -H, too: a worker lists only networks that it uses"
    )


def test_an_engine_that_is_down_is_named_before_its_network_is_missed(swarm):
    session, site = swarm
    site.boxes["host2"].running = False
    with pytest.raises(Refused, match=r"^the engine is down on host2\n"):
        proof_place.find_place(session, site.facts(), OVERLAY_ONLY)


def test_of_one_host_no_proof_is_remembered(swarm):
    session, site = swarm
    session.fleet = replace(site.fleet, hosts=site.fleet.hosts[:1])
    note(session, site.facts())
    assert not proof_record.is_proven(session, site.facts())
