"""Only the fleet's hosts and the swarm's nodes can send into the overlay, and none of them is cut off."""

from __future__ import annotations

import json

import pytest
from tests.lab import swarms
from tests.lab.bed import open_bed
from tests.lab.host_state import diff_persistent_state
from tests.lab.marks import on_current
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.overlays import enter_overlay
from tests.lab.policies import start_echo_server
from tests.lab.requests_by_name import run_request_clients
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.swarms import LAN
from tests.lab.test_released import deploy_release, extract_release

from overweave.lab import faults
from overweave.lab.waiting import wait_for
from overweave.remote.facts.installed.guard import MEMBERS_FILE
from overweave.remote.packages import TUNNEL_PACKAGES_FILE

pytestmark = pytest.mark.lab
RELEASE = "62237305"
LIST_FILTERS = (
    "nft list tables | grep overweave || :; ip xfrm policy; systemctl is-active overweave-guard || :"
)
NO_FILTERS = "inactive\n"
IP = """\
#!/bin/sh
PATH=/usr/sbin:/usr/bin
[ "$1" = -batch ] || exec ip "$@"
input=$(cat)
case $input in xfrm*) exit 2 ;; esac
echo "$input" | ip "$@"
"""
"""An `ip` that answers as on a kernel without IPsec policies."""


def name_hosts(bed, count):
    return "-H", ",".join(host.address for host in bed.hosts[:count])


def injects(bed, stranger, host, container):
    """Return whether a machine's own VXLAN device gets a ping into a container."""
    (settings,) = json.loads(bed.do(host, f"docker inspect {container}"))
    endpoint = settings["NetworkSettings"]["Networks"]["overweave"]
    inside = enter_overlay(endpoint["NetworkID"])
    vni = bed.do(host, f"{inside} ip -d -o link | sed -n 's/.* vxlan id //p'").split()[0]
    count = f"nsenter -n -t {settings['State']['Pid']} nstat -asz IcmpInEchos"
    before, target = bed.do(host, count), endpoint["IPAddress"]
    bed.do(
        stranger,
        f"""ip link add own up type vxlan id {vni} dstport 4789 remote {bed.lab.host(host).address}
        ip address add {target.rpartition(".")[0]}.200 peer {target} dev own
        ip neigh add {target} lladdr {endpoint["MacAddress"]} dev own
        ping -c 3 -i 0.1 -W 0.3 {target} > /dev/null || :
        ip link delete own""",
    )
    return bed.do(host, count) != before


def connects(bed, source, host, port):
    call = f"import socket; socket.create_connection(('{bed.lab.host(host).address}', {port}), 1.5)"
    return bed.lab.host(source).run(("python3", "-c", call)).ok


@on_current
def test_running_swarm_gets_a_guard_that_stops_strangers_and_admits_a_node_that_joins_by_hand(
    clean, tmp_path_factory
):
    former = extract_release(RELEASE, tmp_path_factory.mktemp("release"))
    bed, two = clean, name_hosts(clean, 2)
    deploy_release(bed, former, *two)
    for host, name in (("host1", "web"), ("host2", "db")):
        swarms.run_idle_container(bed, host, name, "--network overweave --restart always")
    start_echo_server(bed, "host2", "db")
    assert injects(bed, "host3", "host2", "db")

    with run_request_clients(bed, {"web": "host1"}, "db:81") as clients:
        bed.deploy(*two).ok()
        assert clients.list_failures() == []
    assert not injects(bed, "host3", "host2", "db")

    bed.do("host2", "systemctl kill -s STOP overweave-guard; nft delete table inet overweave")
    assert not injects(bed, "host3", "host2", "db")
    bed.do("host2", "systemctl kill -s CONT overweave-guard")
    wait_for(lambda: "inet overweave" in bed.do("host2", "nft list tables"), 30, "the guard's table")

    faults.power_off(bed.lab.host("host2"))
    faults.power_on(bed.lab.host("host2"))
    wait_for(lambda: bed.lab.host("host1").run(("docker", "exec", "web", "ping", "-c1", "db")).ok, 90, "db")
    assert not injects(bed, "host3", "host2", "db")

    swarms.join_swarm(bed, "host3")
    swarms.run_idle_container(bed, "host3", "guest")
    for target in ("web", "db"):
        tries = f"for n in 1 2 3 4; do ping -c1 -W1 {target} && exit; sleep 1; done; false"
        bed.do("host3", f"docker exec guest sh -c '{tries}'")
    bed.do("host3", "docker rm -f guest; docker swarm leave")
    swarms.await_node(bed, "host3", "Down")
    bed.do("host1", "docker node rm host3; docker rm -f web")
    bed.do("host2", "docker rm -f db")

    bed.fab("destroy-overlay", "--yes", *two).ok()
    after = bed.state() | {"host3": bed.pristine["host3"]}
    assert diff_persistent_state(bed.pristine, after) == []
    assert [bed.do(host, LIST_FILTERS) for host in ("host1", "host2")] == [NO_FILTERS] * 2


@pytest.mark.parametrize(
    ("engine", "backend", "ports"),
    [("28", "swarm", [9790]), ("28", "routed", [9790, 9791]), ("20.10-consul", "consul", [9790, 7946])],
    ids=["swarm", "routed", "consul"],
)
def test_guard_follows_the_hosts_that_come_and_go(engine, backend, ports, tmp_path):
    with open_bed(create_fresh_lab(f"s{SLOT}", 3, f"{LAN}.0/24", [engine]), tmp_path) as bed:

        def list_open_ports():
            return [port for port in ports if connects(bed, "host3", "host2", port)]

        if backend != "routed":  # Only that backend needs the package.
            bed.do("host1", "mv /usr/sbin/nft /root")
        bed.deploy(*name_hosts(bed, 2), "--backend", backend, "--monitor").ok()
        assert bed.deploy(*name_hosts(bed, 2)).ok().out == NOTHING_TO_DO
        assert list_open_ports() == []
        assert not connects(bed, "host3", "host1", 9790)
        bed.do("host2", "{ echo flush ruleset; nft list table inet overweave; } | nft -c -f -")

        assert "not measured" not in bed.fab("preflight", *name_hosts(bed, 3)).ok().out
        assert list_open_ports() == []
        assert ALL_PAIRS_GREEN in bed.fab("add-host", "host3", "--yes").ok().out
        assert list_open_ports() == ports
        assert bed.deploy().ok().out == NOTHING_TO_DO

        bed.do("host2", f"sed -i 's/ {LAN}.13//' {MEMBERS_FILE}; sh /etc/overweave/guard/guard.sh down")
        assert "host2: its guard does not admit host3" in bed.fab("doctor").out
        bed.fab("repair", "--yes").ok()
        bed.fab("check").ok()

        bed.fab("remove-host", "host3", "--yes").ok()
        assert bed.do("host3", LIST_FILTERS) == NO_FILTERS
        wait_for(lambda: not list_open_ports(), 30, "the guard to drop host3")
        assert bed.deploy(*name_hosts(bed, 2)).ok().out == NOTHING_TO_DO


def test_deployment_says_where_a_host_cannot_have_the_guard_and_goes_on(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path, hosts=2) as bed:
        bed.do("host2", f"mv /usr/sbin/nft /root; cd /usr/local/sbin\ncat > ip <<'END'\n{IP}END\nchmod +x ip")
        ran = bed.deploy().ok()
        assert ran.err.count("it can't have the guard") == 1
        assert bed.deploy().ok().out == NOTHING_TO_DO


def test_host_that_gets_nftables_only_for_a_tunnel_admits_a_new_host_afterwards(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path) as bed:
        two = name_hosts(bed, 2)
        # As Overweave notes a package that it has installed. The lab's hosts could not get this one again.
        note = f"echo nftables wireguard-tools,nftables >> {TUNNEL_PACKAGES_FILE}"
        bed.deploy(*two).ok()
        bed.deploy(*two, "--encrypt").ok()
        bed.do("host1", f"{note}; cp /usr/sbin/nft /root")
        bed.fab("leave-tunnel", *two, "--yes").ok()
        assert bed.do("host1", "command -v nft || :") == ""
        assert "overweave" not in bed.do("host1", "/root/nft list tables")
        assert ALL_PAIRS_GREEN in bed.fab("add-host", "host3", "--yes").ok().out
