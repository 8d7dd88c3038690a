"""The addresses and the encryption of hosts as some clouds set them up."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.sessions import open_session
from tests.golden.test_plans import converge_site, init_foreign_swarm
from tests.unit.network.tunnel.test_default import list_hosts, propose
from tests.unit.network.underlay.test_private_subnet import (
    CONSUL,
    PUBLIC,
    SWARM,
    add_subnets,
    choose,
    each_backend,
    make_site,
)

from overweave.checks.gather import gather_facts
from overweave.checks.preflight.encryption import check_networks_have_ipsec, check_public_traffic_encrypted
from overweave.core.declared_networks import COMPOSE_LABEL, DECLARED_NETWORK_LABEL, OVERLAY, WantedNetwork
from overweave.core.errors import FleetError, Refused
from overweave.core.model import ENCRYPTED, Tunnel
from overweave.deploy.declared.spec import build_create_body
from overweave.deploy.preflight import run_preflight
from overweave.network.tunnel.default import needs_default_tunnel
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.network.underlay.public_paths import find_public_addresses
from overweave.remote.steps import InstallTunnel

PUBLIC6 = [f"2001:db8:{number}::1" for number in (1, 2, 3)]
PRIVATE = [f"10.1.0.{number}" for number in (1, 2, 3)]
SHARED = [f"192.168.130.{number}" for number in (1, 2, 3)]


def make_hetzner_site(without_ipv4=(1, 2, 3), private=False, backend=SWARM, count=3):
    site = make_site(backend=backend, count=count)
    for number, box in enumerate(site.boxes.values(), 1):
        ipv4, box.routes, box.version = box.address, {"0.0.0.0/0": "eth0"}, "29.10.2"
        box.address = PUBLIC6[number - 1]
        if number in without_ipv4:
            ipv4, box.routes, box.reached_at = f"100.65.{number}.7", {"172.31.1.1/32": "eth0"}, box.address
        box.interfaces = {"eth0": [1500, f"{ipv4}/32", f"{box.address}/64"]}
    return add_private_network(site) if private else site


def add_private_network(site):
    add_subnets(site, "10.1.0.{}/32")
    for box in site.boxes.values():
        box.routes |= {"10.1.0.0/16": "eth1"}
    return site


def make_digitalocean_site(backend=SWARM):
    """Return droplets with an anchor address and a VPC, which ssh reaches at reserved addresses."""
    site = make_site(backend=backend)
    for number, box in enumerate(site.boxes.values(), 1):
        box.reached_at, box.address = f"198.51.100.{number}", PRIVATE[number - 1]
        box.interfaces = {"eth0": [1500, f"198.18.{16 * number}.1/20", f"10.10.0.{number}/16"]}
        box.routes = {"0.0.0.0/0": "eth0"}
    add_subnets(site, "10.1.0.{}/20")
    return site


def fail_addresses(facts, addresses):
    return facts.with_fleet(replace(facts.fleet, failed_addresses=frozenset(addresses)))


def deploy_unasked(site):
    site.carry_out(propose(site)[0])
    return site


@pytest.mark.parametrize("without_ipv4", [(1, 2, 3), (2,)])
def test_hosts_without_ipv4_take_their_private_network_or_else_ipv6(without_ipv4):
    assert choose(make_hetzner_site(without_ipv4).facts()) == PUBLIC6
    facts = make_hetzner_site(without_ipv4, private=True).facts()
    assert (choose(facts), choose_underlay_addresses(facts)[1]) == (PRIVATE, [])
    assert choose(fail_addresses(facts, PRIVATE)) == PUBLIC6


def test_tunnel_that_was_asked_for_runs_over_the_private_network():
    facts = make_hetzner_site(private=True).facts()
    assert choose(facts.with_fleet(replace(facts.fleet, tunnel=Tunnel()))) == PRIVATE


def test_hosts_with_both_families_take_ipv4():
    assert choose(make_hetzner_site(()).facts()) == PUBLIC


def test_single_address_at_which_ssh_arrives_counts_without_a_route():
    site = make_hetzner_site()
    for number, box in enumerate(site.boxes.values(), 1):
        box.reached_at = f"100.65.{number}.7"
    assert choose(site.facts())[0] == "100.65.1.7"


def test_host_without_ipv4_is_told_why_it_cannot_join_a_fleet_on_ipv4():
    site = make_hetzner_site((2,), count=2)
    site.boxes["host1"].address = PUBLIC[0]
    init_foreign_swarm(site, "host1")
    chosen, (refusal,) = choose_underlay_addresses(site.facts())
    assert (chosen["host1"].address, refusal.host) == (PUBLIC[0], "host2")
    assert "no IPv4 route" in refusal.message


@pytest.mark.parametrize("count", [1, 3])
def test_public_ipv6_gets_ipsec_on_every_network_and_keeps_it(count):
    site = deploy_unasked(make_hetzner_site(count=count))
    facts = gather_facts(open_session(add_private_network(site)))
    assert choose(facts) == PUBLIC6[:count]
    assert all(ENCRYPTED in facts.hosts["host1"].network(name).options for name in ("overweave", "ingress"))
    further = build_create_body(WantedNetwork("shop_default", OVERLAY, facts.fleet.names), "host1", facts)
    assert ENCRYPTED in further["Options"]
    assert not [*check_public_traffic_encrypted(facts), *check_networks_have_ipsec(facts)]
    assert not propose(site)[0]
    site.wanted |= {"underlay": "unencrypted"}
    assert ENCRYPTED in gather_facts(open_session(site)).fleet.network.options


def test_declined_encryption_holds_on_ipv6_too():
    site = deploy_unasked(make_hetzner_site(backend=SWARM | {"underlay": "unencrypted"}))
    del site.wanted["underlay"]
    assert ENCRYPTED not in site.facts().hosts["host1"].network("overweave").options
    assert not propose(site)[0]


def test_running_overlay_in_clear_on_public_ipv6_is_refused_with_both_ways_out():
    converge_site(site := make_hetzner_site())
    (found,) = check_public_traffic_encrypted(site.facts())
    assert "--replace-network" in found.fix
    assert [found.check for found in check_networks_have_ipsec(site.facts())] == ["tunnel.ingress"]
    with pytest.raises((Refused, FleetError), match=r"(?s)encrypted no.*--replace-network.*--no-encrypt"):
        propose(site)


def test_projects_network_in_clear_on_public_ipv6_is_an_error():
    facts = gather_facts(open_session(deploy_unasked(make_hetzner_site())))
    host, labels = facts.hosts["host1"], {DECLARED_NETWORK_LABEL: "shop_default", COMPOSE_LABEL: "shop"}
    clear = replace(host.network("overweave"), name="shop_default", options={}, labels=labels)
    host = replace(host, engine=replace(host.engine, networks=(*host.networks, clear)))
    (found,) = check_networks_have_ipsec(replace(facts, hosts={**facts.hosts, "host1": host}))
    assert (found.check, found.seen.split()[-1]) == ("tunnel.public", "shop_default")


@pytest.mark.parametrize("backend", [CONSUL, SWARM | {"backend": "routed"}], ids=["consul", "routed"])
def test_backend_without_ipsec_is_refused_on_public_ipv6(backend):
    checked, _ = run_preflight(open_session(make_hetzner_site(backend=backend)))
    assert any("--backend swarm" in found.fix for found in checked.findings)


def test_droplets_at_reserved_addresses_take_the_vpc_and_at_last_their_public_addresses():
    facts = make_digitalocean_site().facts()
    assert (choose(facts), choose_underlay_addresses(facts)[1]) == (PRIVATE, [])
    facts = fail_addresses(facts, [*PRIVATE, *(f"10.10.0.{number}" for number in (1, 2, 3))])
    assert choose(facts) == [f"198.18.{16 * number}.1" for number in (1, 2, 3)]
    assert needs_default_tunnel(facts)


@each_backend
def test_running_droplets_keep_their_vpc_beside_a_smaller_subnet(backend):
    converge_site(site := make_digitalocean_site(backend))
    add_subnets(site, "10.1.0.{}/20", "10.2.0.{}/28")
    assert choose(site.facts()) == PRIVATE


def test_subnet_of_a_whole_data_centre_is_not_preferred():
    assert choose(make_site("192.168.130.{}/17").facts()) == PUBLIC
    assert choose(make_site("192.168.130.{}/17", "10.1.0.{}/16").facts()) == PRIVATE
    assert choose(make_site("192.168.130.{}/24").facts()) == SHARED


@each_backend
def test_fleet_that_runs_in_a_data_centres_subnet_keeps_its_addresses_and_gets_the_tunnel(backend):
    site = make_site("192.168.130.{}/24", backend=backend)
    for box, address in zip(site.boxes.values(), SHARED, strict=True):
        box.address = address
    converge_site(site)
    add_subnets(site, "192.168.130.{}/17")
    assert list(find_public_addresses(site.facts()).values()) == SHARED
    plan, _ = propose(site)
    assert len(list_hosts(plan, InstallTunnel)) == 3
    site.carry_out(plan)
    assert choose(site.facts()) == SHARED
