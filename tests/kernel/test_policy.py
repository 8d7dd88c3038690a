"""The kernel enforces a network policy as its rules say, and fails closed."""

import itertools
import select
import socket
import time
from contextlib import ExitStack, suppress
from random import Random

import dpkt
import pytest
from tests import policy_model
from tests.kernel.namespaces import (
    ARRIVAL_SECONDS,
    SILENCE_SECONDS,
    assert_arrives,
    assert_dropped,
    watch_port,
)
from tests.kernel.routed_fleet import OUTSIDER, RANGES, Fleet
from tests.policy_model import Party

from overweave.agent.linux.sockets import get_address_family
from overweave.agent.model.policy import POLICY_FILE
from overweave.agent.model.routed_config import POLICY_TABLE
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.kernel
WEB, DB = {"role": "web"}, {"role": "db"}
WEB_TO_DB = [{"to": {"label": "role=db"}, "allow": [{"from": {"label": "role=web"}, "ports": ["udp/81"]}]}]
PORTS = (("tcp", 81), ("tcp", 82), ("udp", 81), ("udp", 82), ("icmp", 0))


def start_probe(namespace, address, protocol, port):
    """Return a socket that becomes readable when the target's kernel answers. Nothing listens there, so the
    answer is an echo or a refusal."""
    is_ipv6 = ":" in address
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    icmp = socket.IPPROTO_ICMPV6 if is_ipv6 else socket.IPPROTO_ICMP
    sock = namespace.open_socket(get_address_family(address), kind, icmp if protocol == "icmp" else 0)
    sock.setblocking(False)
    sock.connect_ex((address, port))
    if protocol != "tcp":
        with suppress(PermissionError):
            sock.send(bytes([128 if is_ipv6 else 8]) + bytes(7))
    return sock


def find_answered(probes, namespaces, expected):
    """Probe until all ``expected`` probes are answered, because a kernel rate-limits its refusals."""
    answered, deadline = set(), time.monotonic() + ARRIVAL_SECONDS
    while True:
        with ExitStack() as stack:
            waiting, poll = {}, select.poll()
            for probe in probes - answered:
                client, server, *port = probe
                sock = stack.enter_context(start_probe(namespaces[client], server.address, *port))
                waiting[sock.fileno()] = probe
                poll.register(sock, select.POLLIN)
            while ready := poll.poll(1000 * SILENCE_SECONDS):
                for descriptor, _ in ready:
                    poll.unregister(descriptor)
                    answered.add(waiting[descriptor])
        if expected <= answered or time.monotonic() > deadline:
            return answered


def test_kernel_enforcement_matches_model_for_random_policies(stack):
    fleet, random, namespaces = Fleet(stack), Random(1), {}
    for number in range(5):
        container = fleet.hosts[number % 2].run(f"c{number}", policy_model.random_labels(random))
        namespaces |= {
            Party(container.name, address, container.labels): container for address in container.addresses
        }
    containers = list(namespaces)
    gateways = {
        Party("", gateway, host=host.config.local_member.name): host
        for host in fleet.hosts
        for gateway in host.gateways
    }
    servers = {Party("", OUTSIDER): fleet.outsider, Party("", fleet.host2.address, host="host2"): fleet.host2}
    namespaces |= gateways | servers
    for namespace in set(namespaces.values()):
        namespace.sh(
            "cd /proc/sys/net; echo 0 0 > ipv4/ping_group_range; echo 0 > ipv4/icmp_ratemask\n"
            "echo > ipv6/icmp/ratemask"
        )
    pairs = (
        *itertools.product(containers, (*containers, *servers)),
        *itertools.product(gateways, containers),
    )
    probes = {
        (client, server, *port)
        for (client, server), port in itertools.product(pairs, PORTS)
        if client != server and get_address_family(client.address) == get_address_family(server.address)
    }
    fleet.start_agents()
    assert find_answered(probes, namespaces, probes) == probes

    for _ in range(30):
        ranges = [OUTSIDER, "192.0.2.0/24", "10.0.0.0/8"]
        policy = policy_model.random_policy(random, ["c0", "c1", "c2"], ["host1", "host2"], ranges)
        fleet.set_policy(policy)
        allowed = {probe for probe in probes if policy_model.is_allowed(policy, RANGES, *probe)}
        assert find_answered(probes, namespaces, allowed) == allowed, policy


def test_removing_an_allow_rule_cuts_an_established_connection(fleet):
    fleet.set_policy([{"to": {"name": "db"}, "allow": [{"from": {"name": "web"}}]}])
    web, db = fleet.host1.run("web"), fleet.host2.run("db")
    assert_arrives(web, db)
    with db.entered():
        listener = socket.create_server(("", 81))
    with web.entered():
        client = socket.create_connection((db.address, 81), ARRIVAL_SECONDS)
    with listener, client, listener.accept()[0] as server:
        client.send(b"before")
        assert server.recv(99) == b"before"
        fleet.set_policy([{"to": {"name": "db"}, "allow": []}])
        client.send(b"after")
        server.send(b"after")
        assert select.select([client, server], [], [], SILENCE_SECONDS)[0] == []


def test_container_reusing_an_ip_inherits_no_policy_permissions_while_agent_is_down(fleet):
    fleet.set_policy(WEB_TO_DB)
    host, db, stranger = fleet.host1, fleet.host2.run("db", DB), fleet.host2.run("stranger")
    web, unprotected = host.run("web", WEB), host.run("unprotected")
    assert_arrives(web, db)
    assert_arrives(stranger, unprotected)
    host.stop_agent()
    assert_arrives(web, db)
    host.remove(web)
    host.remove(unprotected)
    heir, new_db = (
        host.run("heir", addresses=web.addresses),
        host.run("new", DB, addresses=unprotected.addresses),
    )
    for harm, expected in (("true", False), (f"nft delete table bridge {POLICY_TABLE}", True)):
        host.sh(harm)
        assert_arrives(heir, db, expected=expected)
        assert_arrives(stranger, new_db, expected=expected)


def test_policy_blocks_broadcast_spoofed_and_vlan_tagged_packets(fleet):
    fleet.set_policy(WEB_TO_DB)
    stranger, web, db = fleet.host1.run("stranger"), fleet.host1.run("web", WEB), fleet.host1.run("db", DB)
    assert_arrives(web, db)
    link_local = db.sh("ip -6 -br address show eth0 scope link").split()[2].partition("/")[0]
    for target in ("10.211.1.255", "255.255.255.255", "224.0.0.1", "ff02::1%eth0", f"{link_local}%eth0"):
        assert_dropped(stranger, db, target)
    assert_dropped(stranger, db, source=web.address)

    def passes(sender, tags, target, *, expected):
        def send(payload):
            udp = dpkt.udp.UDP(dport=81, ulen=8 + len(payload), data=payload)
            ip = dpkt.ip.IP(
                src=socket.inet_aton(sender.address), dst=socket.inet_aton(target), p=17, data=udp
            )
            with sender.open_socket(socket.AF_PACKET, socket.SOCK_RAW) as sock:
                sock.bind(("eth0", 0))
                sock.send(b"\xff" * 6 + sock.getsockname()[4] + b"\x81\0\0\0" * tags + b"\x08\0" + bytes(ip))

        return watch_port(db, 81, send, expected=expected)

    assert passes(web, 0, db.address, expected=True)
    for tags, target in itertools.product((1, 2), (db.address, "255.255.255.255")):
        assert not passes(stranger, tags, target, expected=False), (tags, target)


def test_boot_gate_blocks_containers_until_agent_runs(stack):
    fleet = Fleet(stack)
    web, db = fleet.host1.run("web", WEB), fleet.host1.run("db", DB)
    assert_arrives(web, db)
    fleet.host1.write_policy(WEB_TO_DB)
    fleet.host1.run_agent("gate")
    assert_dropped(web, db)
    fleet.start_agents()
    assert_arrives(web, db)


@pytest.mark.parametrize("damage", ["rm", ": >", "truncate -s 30"])
def test_damaged_policy_file_fails_closed(fleet, damage):
    fleet.set_policy(WEB_TO_DB)
    host, web, cache = fleet.host1, fleet.host1.run("web", WEB), fleet.host1.run("cache")
    assert_arrives(web, cache)
    host.stop_agent()
    host.sh(f"{damage} {POLICY_FILE}")
    host.start_agent()
    wait_for(lambda: host.read_state().get("policy"), 30, "a policy in force")
    assert_dropped(web, cache)


def test_agent_restores_tampered_nft_tables_and_deletes_them_when_policy_is_emptied(fleet):
    fleet.set_policy(WEB_TO_DB)
    host = fleet.host1
    stranger, web, db = host.run("stranger"), host.run("web", WEB), host.run("db", DB)
    assert_arrives(web, db)
    judge = f"nft list chain inet {POLICY_TABLE} judge || :"
    intact = host.sh(judge)
    for harm in (f"insert rule inet {POLICY_TABLE} judge goto exempt", "flush ruleset"):
        host.sh(f"nft {harm}")
        wait_for(lambda: host.sh(judge) == intact, 30, f"the repair of `{harm}`")
        assert_arrives(web, db)
        assert_dropped(stranger, db)
    fleet.set_policy([])
    assert_arrives(stranger, db)
    assert POLICY_TABLE not in host.sh("nft list tables")
