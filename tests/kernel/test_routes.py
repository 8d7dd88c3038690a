"""Route findings from a real kernel's lookups. Each suggested fix is run, and clears its finding."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv6Interface

import pytest
from tests.golden.site import Site, inventory_of
from tests.kernel.lone_host import HOST, create_isolated_namespace, summarize_finding
from tests.unit.checks.doctor.swarmed import SwarmOverlay

from overweave.checks.preflight import routes
from overweave.network.underlay.expected_routes import find_vpn_interfaces
from overweave.remote.facts.net.interfaces import Interface

pytestmark = pytest.mark.kernel

VPN = """
ip tuntap add tailscale0 mode tun
ip link set tailscale0 mtu 1280 up
ip address add 100.64.0.12/32 dev tailscale0
ip rule add pref 5270 lookup 52
ip -6 rule add pref 5270 lookup 52
"""
PEERS = "10.0.0.11, 10.0.0.13"


@pytest.fixture
def kernel():
    with create_isolated_namespace() as made:
        made.sh(VPN)
        yield made


def make_swarm_site(count=3, advertise=None):
    wanted = inventory_of(count, backend="swarm", store={})
    for number, host in enumerate(wanted["hosts"].values(), 11):
        if advertise:
            host["advertise"] = advertise.format(number)
    return Site(wanted)


def make_facts_with_routed_peer():
    wanted = inventory_of(3, backend="swarm", store={})
    wanted["hosts"]["host3"]["address"] = "10.0.7.13"
    return Site(wanted).facts()


def make_vpn_facts():
    site = make_swarm_site(advertise="tailscale0")
    for number, box in enumerate(site.boxes.values(), 11):
        box.interfaces["tailscale0"] = [1280, f"100.64.0.{number}/32"]
    return site.facts()


def set_up_ipv6_underlay(kernel):
    kernel.sh("ip address add fd00::12/64 dev eth0 nodad")
    facts, hosts = make_swarm_site(advertise="fd00::{}").facts(), {}
    for number, (name, host) in enumerate(facts.hosts.items(), 11):
        added = Interface("eth6", 1500, (), (IPv6Interface(f"fd00::{number}/64"),))
        interfaces = replace(host.interfaces, all=(*host.interfaces.all, added))
        hosts[name] = replace(host, interfaces=interfaces, engine=replace(host.engine, version="28.5.2"))
    return replace(facts, hosts=hosts)


def set_up_bridge(kernel, name="docker_gwbridge", network="docker_gwbridge"):
    kernel.sh(f"ip link add {name} up type bridge; ip address add 172.18.0.1/16 dev {name}")
    overlay = SwarmOverlay()
    overlay.site.boxes[HOST].networks[network] = ["172.18.0.0/16"]
    assert kernel.doctor(overlay) == []
    return overlay


def test_unrelated_vpn_route_is_not_reported(kernel):
    kernel.sh("ip route add 192.168.7.0/24 dev tailscale0 table 52")
    assert kernel.preflight(make_swarm_site().facts()) == []
    assert kernel.doctor(SwarmOverlay()) == []


@pytest.mark.parametrize("default_route", ["", "ip route add default via 10.0.0.1"])
def test_swarm_over_vpn_gets_no_warning(kernel, default_route):
    kernel.sh(f"for n in 11 13; do ip route add 100.64.0.$n dev tailscale0 table 52; done; {default_route}")
    assert kernel.preflight(make_vpn_facts()) == []
    assert find_vpn_interfaces(kernel.gather(make_vpn_facts())) == {HOST: "tailscale0"}


@pytest.mark.parametrize(
    ("default_route", "seen"),
    [
        ("", "host2 has no route to 100.64.0.13"),
        ("ip route add default via 10.0.0.1", "host2 sends to 100.64.0.13 by eth0, not by tailscale0"),
    ],
)
def test_peer_missing_from_vpn_is_reported_with_vpn_fix(kernel, default_route, seen):
    kernel.sh(f"ip route add 100.64.0.11 dev tailscale0 table 52; {default_route}")
    (finding,) = kernel.preflight(make_vpn_facts())
    assert summarize_finding(finding) == ("error", "route.peer", HOST, seen)
    assert "see that the VPN is up on both hosts" in finding.fix
    assert "advertise" not in finding.fix


@pytest.mark.parametrize(("table", "named"), [("52", " (table 52)"), ("main", "")])
def test_vpn_route_shadowing_peers_is_error(kernel, table, named):
    kernel.sh(f"ip route add 10.0.0.8/29 dev tailscale0 table {table}")
    (finding,) = kernel.preflight(make_swarm_site().facts())
    seen = f"host2 sends to {PEERS} by tailscale0{named}, not by eth0"
    assert summarize_finding(finding) == ("error", "route.peer", HOST, seen)
    assert [summarize_finding(fault.finding) for fault in kernel.doctor(SwarmOverlay())] == [
        summarize_finding(finding)
    ]
    kernel.type_remedy(finding)
    assert kernel.preflight(make_swarm_site().facts()) == []
    assert "dev tailscale0" in kernel.sh("ip route get 10.0.0.14"), "the VPN keeps all other addresses"


@pytest.mark.parametrize(("mode", "severity"), [(1, "error"), (2, "warning")])
def test_second_path_to_peers_is_an_error_only_where_rp_filter_drops_their_packets(kernel, mode, severity):
    kernel.sh(f"sysctl net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter={mode}")
    kernel.sh("ip link add eth1 up type veth peer wire1; ip link set wire1 up")
    kernel.sh("ip route add 10.0.0.11 dev eth1 src 10.0.0.12")
    arrival = "ip route get 10.0.0.12 from 10.0.0.11 iif eth0 > /dev/null 2>&1 || echo dropped"
    (fault,) = kernel.doctor(SwarmOverlay())
    assert fault.finding.severity == severity
    assert ("strict rp_filter" in fault.finding.seen) == bool(kernel.sh(arrival)) == (mode == 1)
    kernel.type_remedy(fault.finding)
    assert kernel.doctor(SwarmOverlay()) == []
    assert not kernel.sh(arrival)


def test_suggested_fix_is_one_ip_rule_when_vpn_route_captures_many_peers(kernel):
    kernel.sh("ip route add default dev tailscale0 table 52")
    facts = make_swarm_site(12).facts()
    (finding,) = kernel.preflight(facts)
    assert finding.fix.startswith("`ip rule add pref 5269 to 10.0.0.0/24 lookup main` there")
    kernel.type_remedy(finding)
    assert kernel.preflight(facts) == []


def test_ip_rule_diverting_only_vxlan_port_is_detected(kernel):
    kernel.sh(
        "ip rule add pref 100 ipproto 17 dport 4789 lookup 7; ip route add default dev tailscale0 table 7"
    )
    (finding,) = kernel.preflight(make_swarm_site().facts())
    assert finding.seen == f"host2 sends to {PEERS} by tailscale0 (table 7), not by eth0"
    kernel.type_remedy(finding)
    assert kernel.preflight(make_swarm_site().facts()) == []


@pytest.mark.parametrize(("table", "named"), [("52", " (table 52)"), ("main", "")])
def test_vpn_route_shadowing_ipv6_peers_is_error(kernel, table, named):
    facts = set_up_ipv6_underlay(kernel)
    assert kernel.preflight(facts) == []
    kernel.sh("ip address add fd7a::12/128 dev tailscale0 nodad")
    kernel.sh(f"ip route add fd00::10/124 dev tailscale0 table {table}")
    (finding,) = kernel.preflight(facts)
    seen = f"host2 sends to fd00::11, fd00::13 by tailscale0{named}, not by eth0"
    assert summarize_finding(finding) == ("error", "route.peer", HOST, seen)
    kernel.type_remedy(finding)
    assert kernel.preflight(facts) == []


@pytest.mark.parametrize("kind", ["prohibit", "unreachable", "blackhole"])
@pytest.mark.parametrize("peer", ["10.0.0.11", "fd00::11"])
def test_reject_route_to_peer_is_reported_with_route_type(kernel, kind, peer):
    facts = set_up_ipv6_underlay(kernel) if ":" in peer else make_swarm_site().facts()
    kernel.sh(f"ip route add {kind} {peer} table 52")
    (finding,) = kernel.preflight(facts)
    seen = f"host2 has no route to {peer}: the lookup ends in `{kind}`"
    assert summarize_finding(finding) == ("error", "route.peer", HOST, seen)
    assert finding.matters == "it is cut off from host1"
    assert f"{kind} {peer} " in kernel.type_remedy(finding)


def test_preflight_rejects_secondary_advertise_address(kernel):
    kernel.sh("ip address flush dev eth0; for n in 2 12; do ip address add 10.0.0.$n/24 dev eth0; done")
    (finding,) = kernel.preflight(make_swarm_site().facts())
    seen = "it sends to host1, host3 from 10.0.0.2, and is known by 10.0.0.12"
    assert summarize_finding(finding) == ("error", "addresses.source", HOST, seen)
    kernel.type_remedy(finding)
    assert kernel.preflight(make_swarm_site().facts()) == []


def test_snat_rule_suppresses_wrong_source_address_error_unless_connectivity_fails(kernel):
    kernel.sh("ip address flush dev eth0; for n in 2 12; do ip address add 10.0.0.$n/24 dev eth0; done")
    facts, snat = (
        make_swarm_site().facts(),
        "iptables -t nat -A POSTROUTING -p udp --dport 4789 -j SNAT --to-source",
    )
    kernel.sh(f"{snat} 10.0.0.120")
    assert [finding.check for finding in kernel.preflight(facts)] == ["addresses.source"]
    kernel.sh(f"iptables -t nat -F; {snat} 10.0.0.12")
    assert kernel.preflight(facts) == []
    (finding,) = routes.check_routes(kernel.gather(facts), failing_pairs=[("host1", HOST)])
    assert summarize_finding(finding)[:2] == ("error", "addresses.source")


@pytest.mark.parametrize(
    ("route", "seen"),
    [
        ("172.18.0.0/24 dev tailscale0 table 52", "172.18.0.0/24 dev tailscale0 (table 52)"),
        ("172.18.9.0/24 dev tailscale0 table 52", "172.18.9.0/24 dev tailscale0 (table 52)"),
        ("172.16.0.0/12 dev tailscale0 table 52", "172.16.0.0/12 dev tailscale0 (table 52)"),
        ("172.18.0.0/24 dev tailscale0", "172.18.0.0/24 dev tailscale0"),
        ("172.18.0.0/24 via 10.0.0.1", "172.18.0.0/24 dev eth0"),
    ],
)
def test_route_shadowing_gwbridge_is_error(kernel, route, seen):
    overlay = set_up_bridge(kernel)
    kernel.sh(f"ip route add {route}")
    (finding,) = (fault.finding for fault in kernel.doctor(overlay))
    seen = f"the route {seen} takes the packets for docker_gwbridge"
    assert summarize_finding(finding) == ("error", "route.bridge", HOST, seen)
    assert finding in kernel.preflight(overlay.site.facts())
    kernel.type_remedy(finding)
    assert kernel.doctor(overlay) == []


def test_wider_main_table_route_does_not_shadow_gwbridge(kernel):
    overlay = set_up_bridge(kernel)
    kernel.sh("ip route add 172.16.0.0/12 dev tailscale0")
    assert kernel.doctor(overlay) == []


def test_route_shadowing_docker0_subnet_is_only_a_warning(kernel):
    overlay = set_up_bridge(kernel, "docker0", "bridge")
    kernel.sh("ip route add 172.18.0.0/24 dev tailscale0 table 52")
    (fault,) = kernel.doctor(overlay)
    assert summarize_finding(fault.finding)[:2] == ("warning", "route.bridge")


def test_reject_route_shadowing_gwbridge_is_error(kernel):
    overlay = set_up_bridge(kernel)
    kernel.sh("ip route add prohibit 172.18.0.0/24")
    (fault,) = kernel.doctor(overlay)
    seen = "host2 has no route to 172.18.0.2 on docker_gwbridge: the lookup ends in `prohibit`"
    assert summarize_finding(fault.finding) == ("error", "route.bridge", HOST, seen)
    assert "prohibit 172.18.0.0/24" in kernel.type_remedy(fault.finding)


@pytest.mark.parametrize("route", ["default dev tailscale0 table 52", "0.0.0.0/1 dev tailscale0"])
def test_suggested_fix_routes_off_subnet_peer_via_default_gateway_instead_of_vpn(kernel, route):
    facts = make_facts_with_routed_peer()
    kernel.sh("ip route add default via 10.0.0.1; ip route add throw 10.0.0.0/24 table 52")
    assert kernel.preflight(facts) == []
    kernel.sh(f"ip route add {route}")
    (finding,) = kernel.preflight(facts)
    assert finding.seen.startswith("host2 sends to 10.0.7.13 by tailscale0")
    kernel.type_remedy(finding)
    assert kernel.preflight(facts) == []
    assert "via 10.0.0.1 dev eth0" in kernel.sh("ip route get 10.0.7.13")


@pytest.mark.parametrize("kind", ["prohibit", "blackhole"])
def test_suggested_command_shows_ip_rule_rejecting_peer(kernel, kind):
    kernel.sh(f"ip rule add pref 100 to 10.0.0.11 {kind}")
    (finding,) = kernel.preflight(make_swarm_site().facts())
    assert summarize_finding(finding)[:3] == ("error", "route.peer", HOST)
    assert f"to 10.0.0.11 {kind}" in kernel.type_remedy(finding)


def test_advice_for_unroutable_peer_covers_missing_route_and_unreachable_ip_rule(kernel):
    (finding,) = kernel.preflight(make_facts_with_routed_peer())
    assert summarize_finding(finding) == ("error", "route.peer", HOST, "host2 has no route to 10.0.7.13")
    kernel.type_remedy(replace(finding, fix=finding.fix.replace("ROUTER", "10.0.0.1")))
    assert kernel.preflight(make_facts_with_routed_peer()) == []
    kernel.sh("ip rule add pref 100 to 10.0.7.13 unreachable")
    assert kernel.preflight(make_facts_with_routed_peer()) == [finding]
    assert finding.fix.endswith("look for `unreachable` in `ip rule`")
    assert "to 10.0.7.13 unreachable" in kernel.sh("ip rule")
