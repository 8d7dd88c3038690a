"""A routed network with IPv6 on Docker 20.10, 26 and 28. host4 is "the outside", with its resolver."""

from __future__ import annotations

import json
import shlex
import time
from ipaddress import ip_address

import pytest
from tests.lab import routed, swarms
from tests.lab.bed import GREEN, NOTHING_TO_DO, differences
from tests.lab.counter import counting
from tests.lab.routed import AAAA, OUTSIDE, PTR, address, look_up, pings, resolves

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
FLEET = ("host1", "host2", "host3")
THREE = ("-H", ",".join(FLEET))
ON = "--network overweave"
AGENT = "overweave-routed"
FORGER = """\
import os, socket, sys
with socket.create_connection((sys.argv[1], 9791), 5) as sock:
    sock.recv(16)
    sock.sendall(bytes([0, 2]) + os.urandom(48))
    assert sock.recv(4096) == b""
"""
# Stands at the address of a peer whose agent is stopped, and announces a name without the key.
IMPOSTOR = """\
import os, socket, struct, sys
listener = socket.create_server((sys.argv[1], 9791))
for _ in range(2):
    sock = listener.accept()[0]
    sock.sendall(os.urandom(16))
    sock.recv(50)
    body = b'[[["10.211.2.77"],["forged"]]]'
    sock.sendall(struct.pack("!I", len(body)) + os.urandom(32) + body)
    assert sock.recv(1) == b""
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """At the end, the hosts are as they were."""
    with routed.hosts(tmp_path_factory.mktemp("routed"), (*routed.ENGINES, "28")) as bed:
        routed.serve_outside_names(bed, "host4", FLEET)
        before, kernels = bed.state(), routed.kernels(bed, FLEET)
        assert GREEN in bed.deploy("--ipv6", *THREE).ok().out
        yield bed
        bed.fab("destroy-overlay", "--yes", *THREE).ok()
        after = bed.state()
        assert differences(before, after) == []
        assert [after[name].alive["pid"] for name in FLEET] == [before[name].alive["pid"] for name in FLEET]
        assert routed.kernels(bed, FLEET) == kernels


@pytest.fixture
def fleet(lab):
    yield lab
    lab.mend()
    for name in FLEET:
        lab.do(name, f"docker ps -aq -f name=^t- | xargs -r docker rm -f; systemctl start {AGENT}")


def test_names_follow_the_containers_of_all_hosts(fleet):
    assert fleet.deploy(*THREE).out == NOTHING_TO_DO
    swarms.run(fleet, "host1", "t-web", f"{ON} --network-alias Shop --network-alias example.com")
    v4, v6 = (address(fleet, "host1", "t-web", key) for key in ("IPAddress", "GlobalIPv6Address"))
    for host in ("host2", "host3"):
        resolves(fleet, host, "t-web", [v4])
        names = ("T-WEB", "shop", "t-web.overweave", "example.com.overweave", "example.com", "t-none")
        assert look_up(fleet, host, *names) == [[v4], [v4], [v4], [v4], [v4], []]
        assert look_up(fleet, host, "t-web", kind=AAAA) == [[v6]]
        assert (
            look_up(fleet, host, *(ip_address(one).reverse_pointer for one in (v4, v6)), kind=PTR)
            == [["t-web"]] * 2
        )

    fleet.do("host1", "docker rename t-web t-new")
    resolves(fleet, "host3", "t-new", [v4])
    resolves(fleet, "host3", "t-web", [])
    swarms.run(fleet, "host3", "t-late", "")
    fleet.do("host3", "docker network connect --alias shop overweave t-late")
    for host in FLEET:
        resolves(fleet, host, "shop", [v4, address(fleet, "host3", "t-late")])
    fleet.do("host1", "docker kill t-new")
    resolves(fleet, "host2", "t-new", [])


def test_containers_see_real_addresses_and_only_the_fleet_reaches_them(fleet):
    fleet.do("host3", f"docker run -d --name t-who {ON} -p 8080:80 {fleet.image} httpd -f -v")
    swarms.run(fleet, "host1", "t-client")
    who, client, outside = (
        address(fleet, "host3", "t-who"),
        address(fleet, "host1", "t-client"),
        fleet.hosts[3].address,
    )
    resolves(fleet, "host1", "t-who", [who])
    assert "404" in fleet.do("host1", f"docker exec t-client wget -O- http://{who} 2>&1 || :")
    assert pings(fleet, "host2", who)
    assert pings(fleet, "host1", outside, "t-client")
    fleet.do("host4", f"curl -s {fleet.hosts[2].address}:8080")
    assert all(f"{caller}]:" in fleet.do("host3", "docker logs t-who 2>&1") for caller in (client, outside))
    assert "the packet arrives in both directions" in fleet.fab("trace", "t-client", "t-who", *THREE).ok().out
    assert json.loads(fleet.fab("check", "--json", "-", *THREE).ok().out)["healthy"]

    fleet.do("host4", f"ip route add {who} via {fleet.hosts[2].address}")
    fleet.undo.append(lambda: fleet.do("host4", f"ip route delete {who}"))
    assert not pings(fleet, "host4", who)
    swarms.run(fleet, "host2", "t-elsewhere", "")
    assert not pings(fleet, "host2", who, "t-elsewhere")

    # Without the agent, nobody restores the table.
    fleet.do("host3", f"systemctl stop {AGENT}; nft delete table inet overweave_routed")
    assert pings(fleet, "host1", who, "t-client")
    assert look_up(fleet, "host3", "example.org") == [[OUTSIDE]]
    assert not pings(fleet, "host4", who)
    fleet.do("host3", "ip xfrm policy flush")
    assert pings(fleet, "host4", who)
    fleet.do(
        "host3", f"systemctl start {AGENT}; nft delete table inet overweave_routed; ip route flush proto 87"
    )
    wait_for(
        lambda: not fleet.do("host3", "sh /var/lib/overweave/routed/start.sh check").strip(), 30, "the repair"
    )
    assert not pings(fleet, "host4", who)


def test_forged_messages_change_nothing(fleet):
    swarms.run(fleet, "host2", "t-real")
    real = address(fleet, "host2", "t-real")
    resolves(fleet, "host1", "t-real", [real])
    forge = shlex.join(("python3", "-c", FORGER, fleet.hosts[0].address))
    fleet.do("host4", forge)
    fleet.do("host2", f"nsenter -n -t $(docker inspect -f '{{{{.State.Pid}}}}' t-real) {forge}")
    fleet.do(
        "host2", f"systemctl stop {AGENT}; " + shlex.join(("python3", "-c", IMPOSTOR, fleet.hosts[1].address))
    )
    for host in ("host1", "host3"):
        assert look_up(fleet, host, "forged", "t-real") == [[], [real]]


@pytest.mark.long
def test_the_replicas_of_a_compose_service_resolve_on_other_hosts(fleet):
    service = {"image": fleet.image, "command": "sleep 9999", "stop_signal": "KILL", "scale": 2}
    file = {"services": {"api": service}, "networks": {"default": {"name": "overweave", "external": True}}}
    fleet.do("host3", f"echo {shlex.quote(json.dumps(file))} | docker compose -p t -f - up -d")
    for host in ("host1", "host2"):
        resolves(fleet, host, "api", [address(fleet, "host3", f"t-api-{number}") for number in (1, 2)])


@pytest.mark.long
def test_a_large_answer_comes_by_tcp(fleet):
    run = f"docker run -d --name t-$n {ON} --network-alias many --stop-signal KILL {fleet.image} sleep 9999"
    fleet.do("host2", f"for n in $(seq 32); do {run}; done")
    all_of_them = [address(fleet, "host2", f"t-{number}") for number in range(1, 33)]
    for host in ("host1", "host3"):
        resolves(fleet, host, "many", all_of_them)


@pytest.mark.long
def test_no_outside_name_fails_while_containers_come_and_go(fleet):
    enough = "touch /run/enough; while systemctl --quiet is-active churn; do sleep 0.1; done"
    for name in FLEET:
        once = f"docker run --rm --name t-churn {ON} {fleet.image} sleep 0.3"
        churn = f"while [ ! -e /run/enough ]; do {once}; done"
        fleet.do(name, f"rm -f /run/enough; systemd-run --quiet --unit churn sh -c {shlex.quote(churn)}")
        fleet.undo.append(lambda name=name: fleet.do(name, enough))
    for name in FLEET:
        found = look_up(fleet, name, "example.org", "t-churn", times=3334)
        assert found[::2] == [[OUTSIDE]] * 3334


@pytest.mark.long
def test_no_write_is_lost_while_agents_die_rules_go_and_a_host_comes(fleet):
    with counting(fleet, "host1", ("host2", "host3")) as counter:
        since = time.time()
        for name in FLEET:
            fleet.do(name, f"systemctl kill -s KILL {AGENT}")
        counter.wait()
        for name in FLEET:
            fleet.do(name, "iptables-save | iptables-restore")
        counter.wait()
        assert "12 of 12 directed pairs green" in fleet.fab("add-host", "host4", "--yes").ok().out
        assert GREEN in fleet.fab("remove-host", "host4", "--yes").ok().out
        counter.wait()
        assert counter.figures(since, of="kept").unanswered == 0
        assert counter.figures(since).lost == 0
