"""Ports of the overlay that the Internet reaches, told once for a fleet."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of

from overweave.overlay.plan import plan_deployment
from overweave.overlay.preflight.exposed import ports
from overweave.remote.firewall.remedy import UNTIL_REBOOT

from .test_machines import CLEAN, firewall

# The ranges for documentation count as private.
PUBLIC = ("203.0.114.11", "203.0.114.12", "203.0.114.200")
CLOSED = "-A INPUT -s 203.0.114.0/24 -j ACCEPT\n-A INPUT -p udp --dport 4789 -j DROP\n"


def found(*, machine=CLEAN, public=PUBLIC, advertise=True, count=3, **wanted):
    """What is said of hosts with public addresses at eth1."""
    inventory = inventory_of(count, **wanted)
    site = Site(inventory)
    for box, address in zip(site.boxes.values(), public, strict=False):
        box.interfaces = {"eth0": [1500, f"{box.address}/24"], "eth1": [1500, f"{address}/24"]}
        if advertise:
            inventory["hosts"][box.name]["advertise"] = "eth1"
    facts = Site.facts(site)
    return list(ports(replace(facts, machines=dict.fromkeys(site.boxes, machine))))


def test_one_line_tells_the_fleet_and_the_rules_let_its_hosts_in():
    (finding,) = found(backend="swarm", store={})
    assert (finding.check, finding.severity, finding.host) == ("firewall.exposed", "warning", "")
    assert finding.seen == (
        "TCP 2377, TCP 7946, UDP 4789, UDP 7946 can be reached from the Internet on host1, host2, host3"
    )
    fleet = "203.0.114.11,203.0.114.12,203.0.114.200"
    assert finding.fix == (
        "on every host: `iptables -I INPUT ! -i lo -p tcp -m multiport --dports 2377,7946 -j DROP && "
        f"iptables -I INPUT -p tcp -s {fleet} -m multiport --dports 2377,7946 -j ACCEPT && "
        "iptables -I INPUT ! -i lo -p udp -m multiport --dports 4789,7946 -j DROP && "
        f"iptables -I INPUT -p udp -s {fleet} -m multiport --dports 4789,7946 -j ACCEPT{UNTIL_REBOOT}`"
    )


def test_at_other_addresses_only_the_kernel_listens():
    (finding,) = found(advertise=False, public=PUBLIC[:1])
    assert finding.seen == "UDP 4789 can be reached from the Internet on host1"


@pytest.mark.parametrize(
    "public", [("192.168.1.11", "172.16.0.12", "10.9.0.13"), ("100.64.0.11", "169.254.1.1", "100.64.0.13")]
)
def test_of_private_networks_nobody_can_tell(public):
    assert found(public=public) == []


def test_what_the_rules_drop_or_may_drop_is_no_alarm():
    assert found(machine=firewall(policy="DROP")) == []
    assert found(machine=firewall("-A INPUT -m geoip --source-country DE -j DROP")) == []
    assert found(machine=replace(CLEAN, firewall=replace(CLEAN.firewall, problem="too many rules"))) == []
    (finding,) = found(machine=firewall(CLOSED))
    assert "UDP 4789" not in finding.seen


def test_many_hosts_are_one_line():
    many = tuple(f"203.0.114.{2 * n + 1}" for n in range(20))
    (finding,) = found(count=20, public=many)
    assert finding.seen.endswith(" on host1, host2, host3 and 17 more")
    assert finding.fix.endswith("drop them from all others")


def test_beside_a_tunnel_that_runs_all_of_them_are_closed():
    site = Site(inventory_of(3, underlay="wireguard"))
    assert list(ports(site.facts())) == [], "the deployment will close them"
    site.carry_out(plan_deployment(site.facts()))
    assert list(ports(site.facts())) == []
    site.boxes["host2"].tunnel = replace(site.boxes["host2"].tunnel, closed=())
    (finding,) = ports(site.facts())
    assert finding.seen == "the overlay's ports are open outside of the tunnel on host2"
    assert [str(step) for step in plan_deployment(site.facts()).steps] == [
        "accept udp 4789, tcp 7946, tcp 8300 and 7 more only from the tunnel"
    ]
