"""Only the fleet reaches the containers of a routed network, and the agent keeps it so."""

import socket

import dpkt
import pytest
from tests.kernel.namespaces import assert_arrives, assert_dropped, send_datagram, watch_port
from tests.kernel.routed_fleet import VXLAN_PORT, Fleet

from overweave.agent.model.routed_config import DIRECT, GUARD_TABLE, VXLAN
from overweave.agent.model.segments import VNI
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.kernel
NO_TABLE, NO_POLICIES = "nft flush ruleset", "ip xfrm policy flush"
DUMP_STATE_SCRIPT = (
    "ip -br address | sed 's/ fe80.*//'; ip route; ip xfrm policy; iptables -S; nft list tables inet"
)


@pytest.mark.parametrize("mode", [VXLAN, DIRECT])
def test_source_address_is_kept_between_containers_and_masqueraded_outside(stack, mode):
    fleet = Fleet(stack, mode).start_agents()
    web, db = fleet.host1.run("web"), fleet.host2.run("db")
    for host in fleet.hosts:
        host.stop_agent()
    assert tuple(assert_arrives(web, db, address) for address in db.addresses) == web.addresses
    assert assert_arrives(fleet.host1, db) == fleet.host1.gateways[0]
    assert assert_arrives(web, fleet.outsider) == fleet.host1.address


@pytest.mark.parametrize(("first", "second"), [(NO_TABLE, NO_POLICIES), (NO_POLICIES, NO_TABLE)])
def test_nft_table_or_xfrm_policies_alone_block_outsider(fleet, first, second):
    db = fleet.host1.run("db")
    fleet.host1.stop_agent()
    for harm, expected in ((first, False), (second, True)):
        fleet.host1.sh(harm)
        for address in db.addresses:
            assert_arrives(fleet.outsider, db, address, expected=expected)


def test_firewall_blocks_spoofed_sources_and_external_access_to_bridge_gateway(fleet):
    host, web, db = fleet.host1, fleet.host1.run("web"), fleet.host2.run("db")
    host.stop_agent()
    for harm, expected in (("true", False), (NO_TABLE, True)):
        host.sh(harm)
        assert_arrives(fleet.outsider, web, source=db.address, expected=expected)
        assert_arrives(fleet.outsider, host, source=db.address, expected=expected)
        assert_arrives(fleet.outsider, host, host.gateways[0], expected=expected)
        assert_arrives(web, db, source="10.211.7.7", expected=expected)


def test_guard_accepts_vxlan_only_from_fleet_hosts(fleet):
    db, local, remote = fleet.host1.run("db"), fleet.host1.run("local"), fleet.host2.run("remote")
    target, source = (bytes.fromhex(host.config.local_member.mac.replace(":", "")) for host in fleet.hosts)

    def passes(sender, *, expected):
        def send(payload):
            udp = dpkt.udp.UDP(dport=81, ulen=8 + len(payload), data=payload)
            ip = dpkt.ip.IP(
                src=socket.inet_aton("10.211.2.9"), dst=socket.inet_aton(db.address), p=17, data=udp
            )
            frame = bytes(dpkt.ethernet.Ethernet(dst=target, src=source, data=ip))
            send_datagram(sender, fleet.host1.address, VXLAN_PORT, (8 << 56 | VNI << 8).to_bytes(8) + frame)

        return bool(watch_port(db, 81, send, expected=expected))

    assert passes(fleet.host2, expected=True)
    assert [passes(sender, expected=False) for sender in (fleet.outsider, local, remote)] == [False] * 3


def test_overlay_packets_never_leak_through_default_route(fleet):
    web, lost = fleet.host1.run("web"), "10.211.2.9"
    fleet.outsider.sh(f"ip address add {lost}/32 dev lo")
    fleet.host1.stop_agent()
    fleet.host1.sh("ip route flush proto 87")
    assert_dropped(web, fleet.outsider, lost)
    fleet.host1.sh(NO_TABLE)
    assert_arrives(web, fleet.outsider, lost)


def test_agent_reports_and_repairs_missing_rules_routes_and_device(fleet):
    host, web, db = fleet.host1, fleet.host1.run("web"), fleet.host2.run("db")
    harm = f"{NO_TABLE}; {NO_POLICIES}; ip link delete ow-vxlan; iptables -P FORWARD DROP"
    host.stop_agent()
    host.sh(harm)
    found = host.run_agent("check")
    parts = (GUARD_TABLE, "IPsec policies", "interface ow-vxlan", "FDB entry", "route 10.211.2.0/24")
    assert [part for part in parts if part not in found] == []
    host.start_agent()
    host.await_agent()
    host.sh(harm)
    assert_arrives(web, db)
    wait_for(lambda: not host.run_agent("check"), 30, "the repair")
    assert_dropped(fleet.outsider, web)


def test_agent_teardown_keeps_foreign_rules_routes_and_addresses(stack):
    fleet = Fleet(stack)
    host = fleet.host1
    host.sh(
        "nft add table inet site; iptables -A FORWARD -s 198.51.100.1 -j DROP\n"
        "ip route add blackhole 10.211.99.0/24; ip address add 198.51.100.2/32 dev lo\n"
        "ip xfrm policy add dst 198.51.100.0/24 dir fwd action block priority 5"
    )
    before = host.sh(DUMP_STATE_SCRIPT)
    fleet.start_agents().set_policy([{"to": {}, "allow": []}])
    assert host.sh(DUMP_STATE_SCRIPT) != before
    host.stop_agent()
    assert host.run_agent("down") == ""
    assert host.sh(DUMP_STATE_SCRIPT).split() == before.split()
