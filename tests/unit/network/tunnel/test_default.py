"""The tunnel is the default between public addresses. Whole operations run on simulated sites, where nothing
is measured and every proof is red."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.sessions import open_session
from tests.golden.site import Site, SiteHost, inventory_of
from tests.golden.test_plans import converge_site, deploy

from overweave.checks.gather import gather_facts
from overweave.checks.preflight.encryption import (
    check_public_traffic_encrypted,
    check_tunnel_before_public_address,
)
from overweave.cli.execution.fleet import load_fleet
from overweave.cli.report.questions import format_question
from overweave.core.declared_networks import COMPOSE_LABEL, DECLARED_NETWORK_LABEL, OVERLAY, WantedNetwork
from overweave.core.errors import FleetError, InventoryError, Refused, UsageError
from overweave.core.ip import is_private_address
from overweave.core.model import ALL_AT_ONCE, ENCRYPTED
from overweave.deploy.declared.spec import build_create_body
from overweave.deploy.further_networks import are_networks_settled
from overweave.inventory.load import parse_fleet
from overweave.network.firewall.needs import FirewallNeeds
from overweave.network.tunnel.default import add_default_tunnel, needs_default_tunnel
from overweave.operations.deploy import Deploy
from overweave.operations.hosts import AddHosts, ReplaceHost
from overweave.operations.questions import make_question
from overweave.operations.swarm import ReplaceAddress
from overweave.operations.teardown import make_teardown
from overweave.operations.tunnel import LeaveTunnel
from overweave.remote.facts.installed.tunnel import TunnelFacts
from overweave.remote.steps import InstallTunnel, JoinSwarm, RestartEngine, RouteOverlay
from overweave.remote.steps.tunnel_decline import ForgetDecline, RememberDecline

SWARM = {"backend": "swarm", "store": {}, "images": {}}
CONSUL = {"backend": "consul", "store": {"servers": 1}, "images": {}}
IPSEC = {"network": {"options": {"encrypted": ""}}}
HOSTS = ["host1", "host2", "host3"]
each_backend = pytest.mark.parametrize("backend", [SWARM, CONSUL], ids=["swarm", "consul"])


def make_site(settings, public=HOSTS, count=3):
    wanted = inventory_of(count, **settings)
    for name in public:
        wanted["hosts"][name]["address"] = f"203.0.113.{name[-1]}"
    site = Site(wanted)
    for box in site.boxes.values():
        box.version = "20.10.24"
    return site


def make_running_site(settings):
    """Return public hosts as an earlier release has deployed them."""
    converge_site(site := make_site(settings))
    return site


def propose(site, operation=None, *names):
    """Return an operation's plan, by default a deployment's, and the lines of progress."""
    lines = []
    session = replace(open_session(site, *names), progress=lambda host, what: lines.append(what))
    proposal = (operation or Deploy()).propose(session)
    if proposal.refusal:
        raise proposal.refusal
    return proposal.plan, lines


def list_hosts(plan, kind):
    return [step.host for step in plan.steps if isinstance(step, kind)]


def list_errors(site):
    return [found.check for found in check_public_traffic_encrypted(site.facts())]


def test_only_the_private_ranges_are_private():
    private = "10.255.255.255 172.16.0.1 172.31.255.255 192.168.0.1 100.64.0.0 100.127.255.255 fd00::1"
    public = "172.32.0.1 100.128.0.0 100.63.255.255 192.0.2.1 198.51.100.1 203.0.113.1 198.18.0.1 2001:db8::1"
    assert [a for a in f"{private} {public}".split() if is_private_address(a)] == private.split()


@each_backend
@pytest.mark.parametrize("public", [HOSTS, ["host3"]])
def test_new_fleet_with_a_public_address_gets_the_tunnel_unasked(backend, public):
    plan, lines = propose(make_site(backend, public))
    assert list_hosts(plan, InstallTunnel) == HOSTS
    assert not make_question(plan)
    assert not any("not encrypted" in line for line in lines)


@each_backend
def test_run_that_has_brought_the_tunnel_passes_a_second_preflight(backend):
    converge_site(site := make_site(backend | {"underlay": "wireguard"}))
    facts = replace(site.facts(), fleet=add_default_tunnel(site.facts()))
    assert not [*check_tunnel_before_public_address(facts)]


@each_backend
def test_first_private_deployment_has_no_tunnel_and_says_so_once(backend):
    site = make_site(backend, ())
    plan, lines = propose(site)
    assert not list_hosts(plan, InstallTunnel | RememberDecline)
    assert sum("not encrypted" in line for line in lines) == 1
    site.carry_out(plan)
    assert not any("not encrypted" in line for line in propose(site)[1])
    assert list_errors(site) == []


def test_single_public_host_needs_no_tunnel():
    assert not list_hosts(propose(make_site(SWARM, ["host1"], 1))[0], InstallTunnel)


@each_backend
def test_tunnel_that_cannot_work_is_refused_with_the_way_out(backend):
    site = make_site(backend)
    site.boxes["host2"].tunnel = TunnelFacts()
    with pytest.raises((Refused, FleetError)) as caught:
        propose(site)
    assert "--no-encrypt" in getattr(caught.value, "failures", [caught.value])[0].hint


@each_backend
def test_running_fleet_is_red_and_is_encrypted_after_a_question_without_a_restart(backend):
    site = make_running_site(backend)
    assert list_errors(site) == ["tunnel.public"]
    gather_facts(session := open_session(site))
    assert not are_networks_settled(session, ())
    plan, _ = propose(site)
    assert list_hosts(plan, RouteOverlay)
    assert not list_hosts(plan, RestartEngine)
    assert "--no-encrypt" in format_question(make_question(plan))
    site.carry_out(plan)
    assert list_errors(site) == []


def test_tunnel_that_was_asked_for_needs_no_question():
    site = make_running_site(SWARM)
    site.wanted |= {"underlay": "wireguard"}
    plan, _ = propose(site)
    assert list_hosts(plan, RouteOverlay)
    assert not make_question(plan)


@each_backend
def test_hosts_remember_a_decline_tell_new_ones_and_forget_it_with_the_overlay(backend):
    site = make_site(backend | {"underlay": "unencrypted"})
    site.carry_out(propose(site, None, "host1", "host2")[0])
    del site.wanted["underlay"]
    plan, _ = propose(site, AddHosts(("host3",)))
    assert list_hosts(plan, RememberDecline | InstallTunnel) == ["host3"]
    site.carry_out(plan)
    assert list_errors(site) == []
    assert not propose(site)[0]
    assert list_hosts(make_teardown(open_session(site), site.facts()), ForgetDecline) == HOSTS


def test_decline_of_a_host_from_another_fleet_does_not_count():
    site = make_site(SWARM)
    site.boxes["host2"].declines_tunnel = True
    plan, _ = propose(site)
    assert (list_hosts(plan, InstallTunnel), list_hosts(plan, ForgetDecline)) == (HOSTS, ["host2"])


def test_asking_for_the_tunnel_revokes_the_decline():
    site = make_site(SWARM | {"underlay": "unencrypted"})
    site.carry_out(propose(site)[0])
    site.wanted |= {"underlay": "wireguard"}
    assert list_hosts(propose(site)[0], ForgetDecline) == HOSTS


def test_decline_takes_no_tunnel_away():
    site = make_running_site(SWARM | {"underlay": "wireguard"})
    site.wanted |= {"underlay": "unencrypted"}
    plan, lines = propose(site)
    assert not plan
    assert any("leave-tunnel" in line for line in lines)


@pytest.mark.parametrize("public", [HOSTS, []])
def test_leaving_the_tunnel_declines_it_on_a_public_network(public):
    converge_site(site := make_site(SWARM, public))
    site.wanted |= {"underlay": "wireguard"}
    converge_site(site)
    del site.wanted["underlay"]
    assert list_hosts(propose(site, LeaveTunnel(ALL_AT_ONCE))[0], RememberDecline) == public


@each_backend
def test_members_move_into_the_tunnel_before_the_first_public_host_joins(backend):
    deploy(site := make_site(backend, ["host3"]), 2)
    first, _ = propose(site, AddHosts(("host3",)))
    assert list_hosts(first, InstallTunnel) == ["host1", "host2"]
    assert "host3" not in {step.host for step in first.steps}
    assert make_question(first)
    newcomer = site.boxes.pop("host3")
    whole, site.wanted = site.wanted, make_site(backend, (), 2).wanted
    site.carry_out(first)
    site.boxes["host3"], site.wanted = newcomer, whole
    second, _ = propose(site, AddHosts(("host3",)))
    (installs,) = (n for n, step in enumerate(second.steps) if isinstance(step, InstallTunnel))
    joins = next(n for n, step in enumerate(second.steps) if isinstance(step, JoinSwarm | RestartEngine))
    assert installs < joins


def test_replacement_with_the_first_public_address_brings_the_tunnel():
    converge_site(site := make_site(SWARM, ()))
    site.nodes[site.boxes["host3"].member["node"]] |= {"gone": True}
    site.boxes["host3"] = SiteHost("host3", "203.0.113.3")
    site.wanted["hosts"]["host3"]["address"] = "203.0.113.3"
    assert list_hosts(propose(site, ReplaceHost("host3", "10.0.0.13"))[0], InstallTunnel) == [
        "host1",
        "host2",
    ]


def test_node_takes_the_first_public_address_only_by_the_users_word():
    converge_site(site := make_site(SWARM, ()))
    box = site.boxes["host3"]
    box.interfaces = {"eth0": [1500, "203.0.113.3/24"]}
    box.address = box.reached_at = "203.0.113.3"
    with pytest.raises(Refused, match="its new address is public"):
        propose(site, ReplaceAddress("host3"))
    site.wanted |= {"underlay": "unencrypted"}
    assert list_hosts(propose(site, ReplaceAddress("host3"))[0], RememberDecline) == HOSTS


@pytest.mark.parametrize(("public", "peers"), [(["host3"], {"198.51.100.1"}), ((), set())])
def test_firewalls_admit_a_private_members_public_address_only_beside_public_hosts(public, peers):
    site = make_site(SWARM | {"underlay": "wireguard"}, public)
    site.boxes["host1"].interfaces |= {"eth1": [1500, "198.51.100.1/24"]}
    openings = FirewallNeeds(site.facts()).compute_openings("host3")
    assert {*map(str, openings.peers)} == {"10.0.0.11", "10.0.0.12", *peers}


def test_decision_waits_for_an_engine_that_is_down():
    site = make_running_site(CONSUL)
    site.boxes["host2"].running = False
    assert not needs_default_tunnel(site.facts())


def test_node_that_is_known_by_its_routers_public_address_counts():
    converge_site(site := make_site(SWARM, ()))
    site.boxes["host2"].member |= {"address": "203.0.113.2"}
    assert needs_default_tunnel(site.facts())


def test_ipsec_serves_in_place_of_the_tunnel():
    assert not needs_default_tunnel(make_site(SWARM | IPSEC).facts())
    assert list_errors(make_running_site(SWARM | IPSEC)) == []


@pytest.mark.parametrize(("public", "inherits"), [(HOSTS, True), ((), False)])
def test_projects_network_inherits_ipsec_on_a_public_network(public, inherits):
    facts = make_site(SWARM | IPSEC, public).facts()
    body = build_create_body(WantedNetwork("shop_default", OVERLAY, tuple(HOSTS)), "host1", facts)
    assert (ENCRYPTED in body["Options"]) is inherits


def test_ipsec_does_not_serve_while_a_projects_network_lacks_it():
    facts = make_running_site(SWARM | IPSEC).facts()
    host = facts.hosts["host1"]
    labels = {DECLARED_NETWORK_LABEL: "shop_default", COMPOSE_LABEL: "shop"}
    clear = replace(host.network("overweave"), name="shop_default", options={}, labels=labels)
    host = replace(host, engine=replace(host.engine, networks=(*host.networks, clear)))
    facts = replace(facts, hosts={**facts.hosts, "host1": host})
    assert needs_default_tunnel(facts)
    assert any(check_public_traffic_encrypted(facts))


@pytest.mark.parametrize("underlay", ["wireguard", "unencrypted"])
def test_options_beat_the_inventory(tmp_path, underlay):
    (path := tmp_path / "inventory.yml").write_text(f"{{hosts: {{a: }}, underlay: {underlay}}}")
    on, off = load_fleet((), str(path), encrypt=True), load_fleet((), str(path), no_encrypt=True)
    assert [(bool(fleet.tunnel), fleet.declines_tunnel) for fleet in (on, off)] == [
        (True, False),
        (False, True),
    ]


def test_contradictions_are_refused():
    with pytest.raises(UsageError, match="contradict"):
        load_fleet(["a"], may_be_lab=False, encrypt=True, no_encrypt=True)
    with pytest.raises(InventoryError, match=r"underlay\.port"):
        parse_fleet("{hosts: {a: }, underlay: {kind: unencrypted, port: 51821}}")


def test_member_of_a_store_gets_a_public_address_only_once_the_overlay_is_encrypted():
    converge_site(site := make_site(CONSUL, ()))
    private, box = site.wanted, site.boxes["host2"]
    box.interfaces = box.interfaces | {"eth1": [1500, "203.0.113.2/24"]}
    hosts = private["hosts"] | {"host2": private["hosts"]["host2"] | {"advertise": "203.0.113.2"}}
    site.wanted = private | {"hosts": hosts}
    with pytest.raises((Refused, FleetError), match=r"(?s)host2: its new address is public.*--no-encrypt"):
        propose(site)
    site.wanted = private | {"underlay": "wireguard"}
    converge_site(site)
    site.wanted = private | {"hosts": hosts}
    assert "host2" in list_hosts(propose(site)[0], RestartEngine)
