"""Plans that rotate the store's gossip key and its CA, and the cases in which rotation is refused."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from tests.golden.site import CREDENTIALS, NOW, Site, inventory_of
from tests.golden.test_plans import make_deployed_site, make_inventory_with_servers

from overweave.backends.cluster_store.certificates import generate_ca, is_issued_by, parse_certificate
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.rotation import plan_gossip_key_rotation, require_ca_rotatable
from overweave.backends.cluster_store.steps.store_keys import GrantAccess
from overweave.backends.cluster_store.stores.consul import SECRETS, TLS
from overweave.core.errors import Refused
from overweave.core.model import Batch
from overweave.deploy.plan import plan_deployment
from overweave.fleet.converge import MAX_ROUNDS
from overweave.remote.steps import RestartEngine, RunContainer, WriteSecret


def make_rotation_plan(site, **store):
    facts = site.facts()
    return plan_gossip_key_rotation(
        facts.with_part(ClusterFacts, store=replace(facts.part(ClusterFacts).store, **store))
        if store
        else facts
    )


def test_new_gossip_key_is_given_to_running_consul_agents_before_being_written_to_files():
    site = make_deployed_site()
    grant, *files = make_rotation_plan(site).steps
    assert isinstance(grant, GrantAccess)
    assert grant.credentials.gossip != CREDENTIALS.gossip
    assert replace(grant.credentials, gossip=CREDENTIALS.gossip) == CREDENTIALS
    assert all(isinstance(step, WriteSecret) and step.there and step.path == SECRETS for step in files)
    assert [step.host for step in files] == [*site.fleet.agents]
    assert all(grant.credentials.gossip.reveal() in step.content.reveal() for step in files)


@pytest.mark.parametrize(
    ("site", "store", "text"),
    [
        (
            Site,
            {},
            ("the store has no leader, so its agents can't get a new key\n  -> see `overweave store-status`"),
        ),
        (
            make_deployed_site,
            {"leader": ""},
            "the store has no leader, so its agents can't get a new key\n  -> see `overweave store-status`",
        ),
        (
            make_deployed_site,
            {"admits": False},
            ("the store has no gossip key yet\n  -> run `overweave deploy-overlay`, which creates one"),
        ),
    ],
)
def test_gossip_key_rotation_is_refused_without_leader_or_key(site, store, text):
    with pytest.raises(Refused) as caught:
        make_rotation_plan(site(), **store)
    assert str(caught.value) == text


def read_host_certificate(site, host):
    return parse_certificate(site.boxes[host].secret_files[TLS].reveal())


def has_trust(site, verifier, peer, *, loaded=None):
    """Return whether ``verifier`` trusts the certificate of ``peer``. ``loaded`` is what it has in memory, if
    not its file."""
    certificate = read_host_certificate(site, peer).certificate
    return any(
        is_issued_by(certificate, ca) for ca in (loaded or read_host_certificate(site, verifier)).trusted
    )


def simulate_ca_rotation(site, batch=None):
    """Rotate the CA, and return the hosts whose engines restart, by round.

    After every stage, all agents must trust each other, and the engines must trust the store.
    """
    site.taking_over = generate_ca(NOW + timedelta(minutes=1))
    names = site.fleet.names
    loaded = {name: read_host_certificate(site, name) for name in names}
    rounds = []
    while result_plan := plan_deployment(site.facts(), **({"batch": batch} if batch else {})):
        assert len(rounds) < MAX_ROUNDS
        assert not [step for step in result_plan.steps if isinstance(step, RunContainer)]
        rounds.append([])
        for stage in result_plan.stages:
            for step in stage.steps:
                site._do(step)
                if isinstance(step, RestartEngine):
                    rounds[-1].append(step.host)
                    loaded[step.host] = read_host_certificate(site, step.host)
            assert all(has_trust(site, a, b) for a in names for b in names), stage.title
            if site.fleet.https:
                store_host = {
                    name: site.fleet.servers[0] if len(site.fleet.servers) == 1 else name for name in names
                }
                assert all(has_trust(site, name, store_host[name], loaded=loaded[name]) for name in names), (
                    stage.title
                )
    assert {certificate.trusted for certificate in (read_host_certificate(site, name) for name in names)} == {
        (site.taking_over.certificate,)
    }
    return rounds


def test_ca_rotation_with_several_servers_restarts_nothing():
    assert simulate_ca_rotation(make_deployed_site(make_inventory_with_servers(5, 3))) == [[], [], []]


def test_ca_rotation_restarts_docker_last_on_the_host_of_the_only_store_server():
    assert simulate_ca_rotation(make_deployed_site()) == [[], ["host2", "host3"], ["host1"], []]
    assert simulate_ca_rotation(make_deployed_site(), Batch(1)) == [[], ["host2", "host3"], ["host1"], []]


def test_ca_rotation_with_loopback_https_restarts_each_engine_once():
    wanted = make_inventory_with_servers(4, 3)
    wanted["store"] = wanted["store"] | {"tls": True}
    found = simulate_ca_rotation(make_deployed_site(wanted), Batch(1))
    assert [sorted(hosts) for hosts in found] == [[], ["host1", "host2", "host3", "host4"], []]


def test_deploy_completes_interrupted_ca_rotation():
    site = make_deployed_site()
    site.taking_over = generate_ca(NOW + timedelta(minutes=1))
    new = site.taking_over.certificate
    for step in plan_deployment(site.facts()).steps[:2]:
        site._do(step)
    site.taking_over = None
    while result_plan := plan_deployment(site.facts()):
        site.carry_out(result_plan)
    assert {read_host_certificate(site, name).trusted for name in site.fleet.names} == {(new,)}


def remove_certificates(site):
    for box in site.boxes.values():
        del box.secret_files[TLS]
    return site


def drop_host3(site):
    site.wanted = site.wanted | {
        "hosts": {n: entry for n, entry in site.wanted["hosts"].items() if n != "host3"}
    }
    return site


@pytest.mark.parametrize(
    ("site", "text"),
    [
        (
            lambda: Site(),
            (
                "the store has no leader, so its agents can't get new certificates\n"
                "  -> see `overweave store-status`"
            ),
        ),
        (
            lambda: remove_certificates(make_deployed_site()),
            "these hosts have no certificate for the store: host1, host2, host3\n"
            "  -> run `overweave deploy-overlay`, which gives each host one",
        ),
        (
            lambda: drop_host3(make_deployed_site()),
            "other engines use this store: 10.0.0.13:2376\n"
            "  -> name all hosts of the overlay: the others would no longer trust the store",
        ),
        (
            lambda: Site(inventory_of(3, store={"external": "10.9.0.9:8500"})),
            (
                "the store at 10.9.0.9:8500 is an external one\n  -> whoever runs it can replace its "
                "certificates"
            ),
        ),
    ],
    ids=["no store", "an earlier version's", "a part of the fleet", "external"],
)
def test_ca_rotation_is_refused_for_external_store_missing_certs_or_partial_host_list(site, text):
    fleet_site = site()
    with pytest.raises(Refused) as caught:
        require_ca_rotatable(fleet_site.facts())
    assert str(caught.value) == text
