"""Overlay ports that are reachable from the Internet, reported once per fleet."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of

from overweave.checks.preflight.exposed import check_exposed_ports
from overweave.deploy.plan import plan_deployment
from overweave.remote.facts.installed.guard import GuardFacts
from overweave.remote.firewall.remedy import NOT_PERSISTENT_COMMENT

from .test_machines import HEALTHY_MACHINE, machine_with_firewall

# The ranges for documentation count as private.
PUBLIC = ("203.0.114.11", "203.0.114.12", "203.0.114.200")
CLOSED = "-A INPUT -s 203.0.114.0/24 -j ACCEPT\n-A INPUT -p udp --dport 4789 -j DROP\n"


def find_exposed_ports(
    *, machine=HEALTHY_MACHINE, public=PUBLIC, advertise=True, count=3, guarded=False, **wanted
):
    """Return the findings for hosts with public addresses on eth1, which by default can't have the guard."""
    inventory = inventory_of(count, **wanted)
    site = Site(inventory)
    for box, address in zip(site.boxes.values(), public, strict=False):
        box.interfaces = {"eth0": [1500, f"{box.address}/24"], "eth1": [1500, f"{address}/24"]}
        box.guard = GuardFacts(is_open=not guarded)
        if advertise:
            inventory["hosts"][box.name]["advertise"] = "eth1"
    facts = Site.facts(site)
    return list(check_exposed_ports(replace(facts, machines=dict.fromkeys(site.boxes, machine))))


def test_ports_open_to_internet_give_one_warning_with_iptables_rules_allowing_only_peers():
    (finding,) = find_exposed_ports(backend="swarm", store={})
    assert (finding.check, finding.severity, finding.host) == ("firewall.exposed", "warning", "")
    assert finding.seen == (
        "TCP 2377, TCP 7946, UDP 4789, UDP 7946 can be reached from the Internet on host1, host2, host3"
    )
    fleet = "203.0.114.11,203.0.114.12,203.0.114.200"
    assert finding.fix == (
        "on every host: `iptables -I INPUT ! -i lo -p tcp -m multiport --dports 2377,7946 -j DROP && "
        f"iptables -I INPUT -p tcp -s {fleet} -m multiport --dports 2377,7946 -j ACCEPT && "
        "iptables -I INPUT ! -i lo -p udp -m multiport --dports 4789,7946 -j DROP && "
        f"iptables -I INPUT -p udp -s {fleet} -m multiport --dports 4789,7946 -j "
        f"ACCEPT{NOT_PERSISTENT_COMMENT}`"
    )


def test_public_ip_not_used_for_cluster_traffic_is_reported_to_expose_only_vxlan_port():
    (finding,) = find_exposed_ports(advertise=False, public=PUBLIC[:1])
    assert finding.seen == "UDP 4789 can be reached from the Internet on host1"


@pytest.mark.parametrize(
    "public", [("192.168.1.11", "172.16.0.12", "10.9.0.13"), ("100.64.0.11", "169.254.1.1", "100.64.0.13")]
)
def test_private_addresses_cause_no_exposure_warning(public):
    assert find_exposed_ports(public=public) == []


def test_ports_that_firewall_might_block_are_not_reported_as_open_to_internet():
    assert find_exposed_ports(machine=machine_with_firewall(policy="DROP")) == []
    assert (
        find_exposed_ports(machine=machine_with_firewall("-A INPUT -m geoip --source-country DE -j DROP"))
        == []
    )
    assert (
        find_exposed_ports(
            machine=replace(
                HEALTHY_MACHINE, firewall=replace(HEALTHY_MACHINE.firewall, problem="too many rules")
            )
        )
        == []
    )
    (finding,) = find_exposed_ports(machine=machine_with_firewall(CLOSED))
    assert "UDP 4789" not in finding.seen


def test_exposure_warning_abbreviates_long_host_list():
    many = tuple(f"203.0.114.{2 * n + 1}" for n in range(20))
    (finding,) = find_exposed_ports(count=20, public=many)
    assert finding.seen.endswith(" on host1, host2, host3 and 17 more")
    assert finding.fix.endswith("drop them from all others")


def test_overlay_ports_open_outside_tunnel_are_reported_and_closed():
    site = Site(inventory_of(3, underlay="wireguard"))
    assert list(check_exposed_ports(site.facts())) == [], "the deployment will close them"
    site.carry_out(plan_deployment(site.facts()))
    assert list(check_exposed_ports(site.facts())) == []
    site.boxes["host2"].tunnel = replace(site.boxes["host2"].tunnel, closed=())
    (finding,) = check_exposed_ports(site.facts())
    assert finding.seen == "the overlay's ports are open outside of the tunnel on host2"
    assert [str(step) for step in plan_deployment(site.facts()).steps] == [
        "accept udp 4789, tcp 7946, tcp 8300 and 7 more only from the tunnel"
    ]


def test_hosts_that_can_have_the_guard_get_no_warning():
    assert find_exposed_ports(guarded=True) == []
