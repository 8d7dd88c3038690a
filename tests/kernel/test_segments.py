"""The further networks of a routed fleet are separate Ethernets, each with its own names."""

import select
import socket

import dpkt
import pytest
from tests.kernel.namespaces import (
    ARRIVAL_SECONDS,
    SILENCE_SECONDS,
    assert_arrives,
    assert_dropped,
    send_datagram,
    watch_port,
)
from tests.kernel.resolvers import UPSTREAM, add_engine_resolver, await_answer, resolve_name
from tests.kernel.routed_fleet import VXLAN_PORT, Fleet

from overweave.agent.model.segments import VNI, Segment
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.kernel
FRONT, BACK = (
    Segment(n, name, f"10.77.{n}.0/24", f"fd77:{n}::/64", f"10.77.{n}.0/24", 27, (), name == "back", 1450)
    for n, name in ((1, "front"), (2, "back"))
)
ONLY_API_REACHES_DB = [{"to": {"name": "db"}, "allow": [{"from": {"name": "api"}, "ports": ["udp/81"]}]}]


@pytest.fixture
def fleet(stack):
    return Fleet(stack, segments=(FRONT, BACK)).start_agents()


def receives_multicast(sender, receiver, seconds, group="239.1.2.3"):
    with receiver.open_socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind(("", 81))
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(group) + bytes(4))
        send_datagram(sender, group, 81, b"hello")
        return bool(select.select([sock], [], [], seconds)[0])


def test_unicast_broadcast_and_multicast_cross_hosts_without_agents(fleet):
    for host in fleet.hosts:
        host.stop_agent()
    web = fleet.host1.run("web", segment=FRONT)
    db = fleet.host2.run("db", segment=FRONT, addresses=("10.77.1.2", "fd77:1::2"))
    assert tuple(assert_arrives(web, db, address) for address in db.addresses) == web.addresses
    assert_arrives(web, db, "10.77.1.255")
    assert receives_multicast(web, db, ARRIVAL_SECONDS)


def test_packet_filter_keeps_networks_and_the_outside_apart(fleet):
    main, web, db = (
        fleet.host1.run(f"c{n}", segment=segment) for n, segment in enumerate((None, FRONT, BACK))
    )
    assert_arrives(web, fleet.outsider)
    fleet.host1.stop_agent()
    for harm, expected in (("true", False), ("nft flush ruleset; ip xfrm policy flush", True)):
        fleet.host1.sh(harm)
        for sender, receiver in ((web, db), (db, web), (main, web), (web, main), (fleet.outsider, web)):
            for address in receiver.addresses:
                assert_arrives(sender, receiver, address, expected=expected)
        assert_arrives(db, fleet.outsider, expected=expected)


def test_only_fleet_hosts_may_send_frames_into_a_segment(fleet):
    db = fleet.host1.run("db", segment=BACK)
    local, remote = (host.run("other", segment=FRONT) for host in fleet.hosts)

    def passes(sender, source="", *, expected):
        def send(payload):
            udp = dpkt.udp.UDP(dport=81, ulen=8 + len(payload), data=payload)
            ip = dpkt.ip.IP(
                src=socket.inet_aton("10.77.2.9"), dst=socket.inet_aton(db.address), p=17, data=udp
            )
            frame = bytes(dpkt.ethernet.Ethernet(dst=b"\xff" * 6, src=b"\2" * 6, data=ip))
            header = (8 << 56 | VNI + BACK.number << 8).to_bytes(8)
            send_datagram(sender, fleet.host1.address, VXLAN_PORT, header + frame, source)

        return bool(watch_port(db, 81, send, expected=expected))

    assert passes(fleet.host2, expected=True)
    assert not any(passes(sender, expected=False) for sender in (fleet.outsider, local, remote))
    assert not passes(local, fleet.host2.address, expected=False)


def test_frames_never_go_to_an_outsider_that_the_device_has_learned(fleet):
    web = fleet.host1.run("web", segment=FRONT)
    web.sh("ip neigh add 10.77.1.9 lladdr 02:02:02:02:02:02 dev eth0")
    fleet.host1.stop_agent()
    fleet.host1.sh(f"bridge fdb add 02:02:02:02:02:02 dev {FRONT.device} dst {fleet.outsider.address}")
    with fleet.outsider.open_socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind(("", VXLAN_PORT))
        for harm, seconds in (("true", SILENCE_SECONDS), ("nft flush ruleset", ARRIVAL_SECONDS)):
            fleet.host1.sh(harm)
            send_datagram(web, "10.77.1.9", 81, b"secret")
            assert bool(select.select([sock], [], [], seconds)[0]) == (harm != "true")


def test_each_network_has_its_own_names(fleet):
    for segment in (None, FRONT, BACK):
        client = add_engine_resolver(fleet.host1.run("client", segment=segment))
        assert resolve_name(client, "db", "A") == {UPSTREAM}
        await_answer(client, "db", fleet.host2.run("db", segment=segment).address)


def test_container_that_the_engine_does_not_describe_sees_only_its_own_network(fleet):
    _, db = (fleet.host2.run("db", segment=segment) for segment in (FRONT, BACK))
    client = add_engine_resolver(fleet.host1.run("client", segment=BACK))
    fleet.host1.stop_agent()
    fleet.host1.engine.containers.clear()
    fleet.host1.start_agent()
    await_answer(client, "db", db.address)


@pytest.mark.parametrize(
    "harm", ["ip link delete ow-vx1", "ip link set ow-vx1 nomaster", "bridge fdb del 0:0:0:0:0:0 dev ow-vx1"]
)
def test_agent_restores_a_segment(fleet, harm):
    web, db = (host.run("web", segment=FRONT) for host in fleet.hosts)
    fleet.host1.sh(harm)
    assert_arrives(web, db, "10.77.1.255")
    wait_for(lambda: not fleet.host1.run_agent("check"), 30, "no drift")
    fleet.host1.stop_agent()
    fleet.host1.run_agent("down")
    assert "ow-net" not in fleet.host1.sh("ip link")


@pytest.mark.parametrize("place", [0, 1], ids=["same host", "other host"])
def test_policy_holds_on_a_segment_and_fails_closed(fleet, place):
    host, db = fleet.hosts[place], fleet.host1.run("db", segment=BACK)
    api, other = (host.run(name, segment=BACK) for name in ("api", "other"))
    assert_arrives(other, db)
    fleet.set_policy(ONLY_API_REACHES_DB)
    for address, forged in zip(db.addresses, api.addresses, strict=True):
        assert_arrives(api, db, address)
        assert_dropped(api, db, address, 82)
        assert_dropped(other, db, address)
        assert_dropped(other, db, address, source=forged)
    assert_dropped(other, db, "10.77.2.255")
    assert not receives_multicast(other, db, SILENCE_SECONDS)
    host.stop_agent()
    assert_arrives(api, db)
    host.remove(api)
    assert_dropped(host.run("heir", segment=BACK, addresses=api.addresses), db)


def test_static_address_of_another_hosts_container_gives_no_rights(fleet):
    api, db, bystander = (fleet.host1.run(name, segment=BACK) for name in ("api", "db", "bystander"))
    fleet.set_policy(ONLY_API_REACHES_DB)
    twin = fleet.host2.run("twin", segment=BACK, addresses=api.addresses)
    assert_arrives(twin, bystander)
    assert_dropped(twin, db)
