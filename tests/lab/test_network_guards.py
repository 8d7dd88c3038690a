"""A project's networks are as closed and as robust as on one host, and cost no host its connectivity."""

from __future__ import annotations

import re
import shlex

import pytest
from tests.lab.host_state import diff_full_state
from tests.lab.marks import CURRENT, mark_long
from tests.lab.routed import create_routed_bed
from tests.lab.swarms import create_swarm_bed, run_idle_container

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
HOSTS = ("host1", "host2")
NETWORKS = {"default": {"ipam": {"config": [{"subnet": "172.28.0.0/24"}]}}, "back": {"internal": True}}
OWN_CHAIN = """nft 'table inet site { chain passing { type filter hook forward priority 0; policy drop;
ct state established accept; iifname "br-*" accept; iifname { ow-bridge, ow-vxlan } accept; }; }'"""
ADVERTISE_ROUTER = """\
import socket, struct
sock = socket.socket(socket.AF_INET6, socket.SOCK_RAW, 58)
sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
for index, name in socket.if_nameindex():
    if name.startswith("eth"):
        sock.sendto(struct.pack("!B5xH8x", 134, 600), ("ff02::1", 0, 0, index))
"""


def write_project(bed, networks=NETWORKS):
    """Return the file of a project whose service `web` publishes the port 8080."""
    web = {
        "image": bed.image,
        "command": "httpd -f -h /etc",
        "ports": ["8080:80"],
        "networks": list(networks),
    }
    return bed.write("compose.yaml", {"name": "shop", "services": {"web": web}, "networks": networks})


def start_project(bed, host, file):
    bed.do(host, f"printf %s {shlex.quote(file.read_text())} | docker compose -f - up -d")


def connects(bed, host, container, address, port):
    command = ("docker", "exec", container, "nc", "-w", "2", str(address), str(port), "-e", "true")
    return bed.lab.host(host).run(command).ok


def await_connection(bed, *ends):
    wait_for(lambda: connects(bed, *ends), 60, f"a connection: {ends}")


def read_gateway(bed, host, network):
    return bed.do(
        host, f"docker network inspect -f '{{{{(index .IPAM.Config 0).Gateway}}}}' {network}"
    ).strip()


def assert_hosts_are_out_of_reach(bed):
    """Require that an internal network reaches no other host, and that no container gives a host a route."""
    run_idle_container(bed, "host2", "inner", "--network shop_back")
    await_connection(bed, "host2", "inner", "web", 80)
    for address in (read_gateway(bed, "host1", "shop_back"), bed.hosts[0].address):
        assert not connects(bed, "host2", "inner", address, 22)
    inside = "nsenter -n -t $(docker inspect -f '{{.State.Pid}}' shop-web-1)"
    enable = "cd /proc/sys/net/ipv6/conf; echo 0 | tee */accept_dad */disable_ipv6"
    bed.do("host1", f"{inside} unshare -m sh -c 'mount -t proc proc /proc; {enable}'")
    send = ("sh", "-c", f"{inside} python3 -c {shlex.quote(ADVERTISE_ROUTER)}")
    wait_for(lambda: bed.hosts[0].run(send).ok, 30, "a link-local address")
    await_connection(bed, "host2", "inner", "web", 80)
    assert [bed.do(host, "ip -6 route show proto ra") for host in HOSTS] == ["", ""]


def move_project_past_own_chain(bed, file):
    """Require that a host's own forward chain refuses the move until its printed fix is typed."""
    start_project(bed, "host1", file)
    bed.do("host1", OWN_CHAIN)
    move = ("--compose", str(file), "--replace-network")
    refused = bed.deploy(*move)
    assert (refused.status, "the policy of passing, table site" in refused.said) == (4, True), refused
    bed.do("host1", re.search("nft insert .*? accept", " ".join(refused.said.split()))[0])
    moved = bed.deploy(*move).ok()
    await_connection(bed, "host1", "shop-web-1", bed.hosts[1].address, 22)
    bed.do("host1", "nft delete table inet site")
    return moved


@pytest.mark.parametrize("engine", [CURRENT, *mark_long("26")])
def test_routed_project_networks_are_guarded_and_restored(engine, tmp_path):
    with create_swarm_bed(engine, tmp_path, hosts=2) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"backend": "routed"})
        route = "default via fe80::1 dev eth0 proto ra"
        bed.do("host2", f"sysctl net.ipv6.conf.eth0.accept_ra=1; ip -6 route add {route}")
        unmasked = {"driver_opts": {"com.docker.network.bridge.gateway_mode_ipv4": "routed"}}
        before, harmful = bed.state(), write_project(bed, {"six": {"enable_ipv6": True}, "open": unmasked})
        refused = bed.deploy("--compose", str(harmful))
        assert "eth0/accept_ra=2" in refused.said, refused
        assert "shop_open has gateway_mode_ipv4=routed" in refused.said
        assert diff_full_state(before, bed.state()) == []
        bed.do("host2", f"ip -6 route delete {route}")

        move_project_past_own_chain(bed, write_project(bed))
        assert_hosts_are_out_of_reach(bed)
        assert connects(bed, "host2", "inner", read_gateway(bed, "host2", "shop_back"), 22)
        await_connection(bed, "host1", "overweave-anchor-overweave-host1", bed.hosts[0].address, 8080)

        run_idle_container(bed, "host2", "outer", "--network shop_default")
        await_connection(bed, "host1", "shop-web-1", "172.28.0.1", 8080)
        await_connection(bed, "host2", "outer", "172.28.0.1", 22)
        assert not connects(bed, "host2", "outer", "172.28.0.1", 8080)

        take_out = "cd /sys/class/net; for port in veth*; do ip link set $port nomaster; done"
        bed.do("host1", take_out)
        await_connection(bed, "host2", "inner", "web", 80)
        bed.do("host1", f"systemctl stop overweave-routed; {take_out}")
        bed.fab("repair", "--yes").ok()
        assert "takes the packets" not in bed.fab("doctor").out
        await_connection(bed, "host2", "outer", "web", 80)

        # The other host drops what arrives with a container's own address.
        for harm in ("iptables -t nat -F", "nft flush ruleset"):
            bed.do("host2", harm)
            await_connection(bed, "host2", "outer", bed.hosts[0].address, 22)


@pytest.mark.long
def test_swarm_project_networks_reach_no_host(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        moved = move_project_past_own_chain(bed, write_project(bed))
        assert "don't reach their host at 172.28.0.1" in moved.err
        assert "has a connection with 172.28" not in bed.fab("preflight").out
        assert_hosts_are_out_of_reach(bed)


@pytest.mark.long
def test_firewalld_that_starts_after_docker_is_named_and_cuts_no_network_apart(tmp_path):
    with create_routed_bed(tmp_path, ["20.10-consul"] * 2) as bed:
        bed.deploy("--compose", str(write_project(bed))).ok()
        ports = "--add-port=8472/udp --add-port=9791/tcp"
        bed.do("host1", f"firewall-offline-cmd {ports}; systemctl start firewalld")
        trusted = "firewall-cmd --zone=trusted --list-sources"
        wait_for(lambda: len(bed.do("host1", trusted).split()) == 3, 60, "the ranges of all networks")
        bed.fab("validate-overlay", "--network", "shop_back").ok()
        assert "firewalld started after the engine" in bed.fab("doctor").out
        bed.do("host1", "systemctl restart docker")
        await_connection(bed, "host1", "overweave-anchor-shop_default-host1", bed.hosts[1].address, 22)
        assert "WARNING" not in bed.fab("doctor").out
