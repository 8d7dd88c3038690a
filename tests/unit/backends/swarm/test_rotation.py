"""Another authority for a swarm's certificates, and other join tokens: what forbids it, and the plan."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of, lines
from tests.golden.test_plans import deployed

from overweave.backends.swarm.rotate import certificates, join_tokens
from overweave.core.errors import Refused
from overweave.remote.facts.swarm.nodes import Cluster


@pytest.fixture
def site():
    return deployed(inventory_of(3, backend="swarm", store={}))


def seen(site, *, nodes=None, **cluster):
    """Its facts, with a swarm that is another one in that."""
    facts = site.facts()
    changed = {id_: replace(node, **(nodes or {}).get(id_, {})) for id_, node in facts.swarm.nodes.items()}
    return replace(facts, swarm=replace(facts.swarm, nodes=changed, cluster=Cluster(**cluster)))


def refused(make, site, facts):
    with pytest.raises(Refused) as caught:
        make(facts)
    return str(caught.value)


def test_a_manager_gives_all_nodes_another_authority(site):
    assert list(lines(certificates(seen(site)))) == [
        "-- authority",
        "host1: renew the swarm's certificate authority, and the certificates of its 3 nodes "
        "(it was asked for)",
    ]


def test_one_that_is_on_its_way_is_gone_on_with(site):
    (step,) = certificates(seen(site, rotating=True)).steps
    assert step.why == "a rotation is already under way"


def test_join_tokens_are_made_by_a_manager(site):
    assert list(lines(join_tokens(seen(site)))) == [
        "-- tokens",
        "host1: renew the swarm's join tokens (it was asked for)",
    ]


def test_nodes_that_could_get_no_certificate_forbid_it_and_not_another_token(site):
    facts = seen(site, nodes={"n2": {"state": "down"}, "n3": {"manager": "unreachable"}})
    assert refused(certificates, site, facts) == (
        "these nodes don't answer, so they would get no new certificate: host2, host3\n"
        "  -> start them; if one is gone for good, `fab remove-host HOST --dead`"
    )
    assert join_tokens(facts)


def test_somebody_elses_authority_stays(site):
    assert refused(certificates, site, seen(site, external="https://ca.example")) == (
        "the certificates of this swarm come from an external CA, https://ca.example\n"
        "  -> whoever runs it can rotate them: `docker swarm ca --rotate --external-ca … --ca-cert …`"
    )


def test_an_engine_that_is_too_old_is_named(site):
    site.boxes["host2"].version = "17.03.2-ce"
    assert refused(certificates, site, seen(site)) == (
        "the engine of host2 is too old to change the certificate authority\n"
        "  -> upgrade it to Docker 17.06 or later"
    )


@pytest.mark.parametrize("make", [certificates, join_tokens])
def test_without_a_leader_nothing_is_changed(make, site):
    message = (
        "the swarm has no leader: it can't be changed\n"
        "  -> `fab doctor` shows what is wrong with the managers"
    )
    assert refused(make, site, replace(site.facts(), swarm=None)).startswith("none of the hosts given is a")
    facts = seen(site, nodes={"n1": {"leader": False}})
    assert refused(make, site, facts) == message


def test_a_fleet_of_workers_has_nobody_to_ask():
    site = Site(inventory_of(2, backend="swarm", store={}))
    assert refused(join_tokens, site, site.facts()).startswith("none of the hosts given is a")
