"""An overlay in use moves into an encrypted tunnel, lives there, and moves out again."""

from __future__ import annotations

import json
import re
import shutil
import signal
import time
from contextlib import contextmanager

import pytest
from tests.lab import drill
from tests.lab.bed import GREEN, NET, NOTHING_TO_DO, SLOT, bed_of, changes, differences, fresh
from tests.lab.counter import SERVER, counting
from tests.lab.marks import on_both, on_current
from tests.lab.test_tunnel import CLEAR, packages

from overweave.lab import Lab

pytestmark = pytest.mark.lab
STRICT = "sysctl -qw net.ipv4.conf.all.rp_filter={0} net.ipv4.conf.eth0.rp_filter={0}"
BACKENDS = {
    "consul": ("20.10-consul",),
    "etcd": ("20.10-etcd", "20.10-consul"),
    "swarm": ("28", "20.10-consul"),
}
"""The engines of a lab for each."""


def on_all(bed, script):
    return {host.name: bed.do(host.name, script) for host in bed.hosts}


def ways(bed):
    return on_all(bed, "ip rule; ip route show table all | grep 4789 || :; nft list tables"), packages(bed)


def keys(bed):
    return set(on_all(bed, "wg show overweave0 public-key").values())


@contextmanager
def without_loss(counter, what):
    """Prints the longest gap, which `pytest -rP` shows."""
    since = time.time()
    yield
    counter.wait()
    figures = counter.figures(since)
    print(f"{what}: {figures.acknowledged} writes, {figures.lost} lost, longest gap {figures.longest:.2f} s")
    assert figures.acknowledged
    assert figures.lost == 0


@on_both
def test_in_and_out_under_a_counter_with_new_keys_and_faults_in_between(deployed):
    bed = deployed
    on_all(bed, STRICT.format(1))
    bed.undo.append(lambda: on_all(bed, STRICT.format(0)))
    with counting(bed, "host1", ["host2"], ways=["kept"]) as counter:
        before, had = bed.state(), ways(bed)
        with without_loss(counter, "into the tunnel"):
            assert re.search(CLEAR, bed.deploy("--encrypt", "--batch", "2").ok().out)
        old = keys(bed)
        with without_loss(counter, "new keys"):
            bed.fab("rotate-tunnel-keys").ok()
        assert keys(bed).isdisjoint(old)
        assert set(on_all(bed, "cd /etc/overweave/tunnel; ls private*").values()) == {"private.key\n"}
        assert bed.deploy().out == NOTHING_TO_DO
        hops = json.loads(bed.fab("trace", "count-host2-kept", SERVER, "--json", "-").ok().out)["there"][
            "hops"
        ]
        assert "tunnel underlay underlay tunnel" in " ".join(hop["kind"] for hop in hops)

        bed.do("host3", "ip link set overweave0 mtu 9000; systemctl --quiet disable overweave-tunnel")
        repaired = bed.fab("repair").ok().out
        assert "host3: overweave0 has the MTU 9000, and should have 1500" in repaired
        with without_loss(counter, "out of the tunnel"):
            assert GREEN in bed.fab("leave-tunnel", "--yes", "--batch", "100%").ok().out
        assert changes(before, bed.state()) == []
        assert ways(bed) == had


@pytest.mark.long
@on_current
def test_red_services_after_a_move_do_not_blame_the_tunnels_guard(deployed):
    bed = deployed
    bed.deploy("--encrypt", "--batch", "100%").ok()
    rule = "DOCKER-USER -p tcp -i overweave0 -j DROP"
    bed.undo += [
        lambda: bed.fab("leave-tunnel", "--yes").ok(),
        lambda: bed.do("host2", f"iptables -D {rule}"),
    ]
    bed.do("host2", f"iptables -I {rule}")
    ran = bed.fab("prove-services")
    assert (ran.status, "\ncause: " in ran.out) == (1, True), ran
    assert "tunnel_only" not in ran.out


@pytest.mark.long
def test_a_move_that_fails_or_is_interrupted_is_taken_back(deployed):
    bed = deployed
    before, had = bed.state(), ways(bed)
    ran = bed.broken_off("test the pairs of host2", signal.SIGINT, "deploy-overlay", "--encrypt")
    assert ran.status == 130
    assert (changes(before, bed.state()), ways(bed)) == ([], had)

    rule = "INPUT -i overweave0 -m length --length 1400: -j DROP"
    bed.do("host3", f"iptables -I {rule}")
    ran = bed.deploy("--encrypt")
    bed.do("host3", f"iptables -D {rule}")
    assert "the proof is red for host1 -> host3" in ran.said
    assert (changes(before, bed.state()), ways(bed)) == ([], had)

    bed.deploy("--encrypt").ok()
    old = keys(bed)
    assert bed.broken_off("host3     a new key", signal.SIGINT, "rotate-tunnel-keys").status == 130
    assert keys(bed) == old
    bed.prove(GREEN)
    bed.do("host3", f"iptables -I INPUT -i eth0 -s {NET}.12 -p udp --dport 4789 -j DROP")
    ran = bed.fab("leave-tunnel", "--yes")
    bed.do("host3", "iptables -D INPUT 1")
    assert "changes rolled back on host1, host2, host3" in ran.said
    assert re.search(CLEAR, bed.fab("validate-overlay").ok().out)

    bed.do("host2", "systemctl stop overweave-tunnel")
    way = bed.lab.host("host2").run(("ip", "route", "get", f"{NET}.11", "ipproto", "17", "dport", "4789"))
    assert "No route to host" in way.output, "nothing leaves in clear instead"
    assert "drop" in bed.do("host2", "nft list table inet overweave")
    bed.do("host2", "systemctl start overweave-tunnel")


@pytest.fixture(params=BACKENDS)
def three(request, tmp_path):
    """Clean hosts, each of which will carry a server or a manager."""
    lab = fresh(f"m{SLOT}", hosts=3, subnet=f"10.99.{20 + SLOT}.0/24", engines=BACKENDS[request.param])
    with bed_of(lab, tmp_path) as bed:
        bed.make_clean()
        yield bed


@pytest.mark.long
@pytest.mark.parametrize("three", ["etcd", "swarm"], indirect=True)
def test_each_backend_moves_in_boots_and_moves_out(three):
    """The first test of this file moves a fleet with Consul."""
    three.deploy().ok()
    with counting(three, "host1", ["host2", "host3"]) as counter:
        with without_loss(counter, "into the tunnel"):
            assert re.search(CLEAR, three.deploy("--encrypt").ok().out)
        with without_loss(counter, "new keys"):
            three.fab("rotate-tunnel-keys").ok()
        with without_loss(counter, "out of the tunnel"):
            three.fab("leave-tunnel", "--yes").ok()
    three.deploy("--encrypt", "--batch", "100%").ok()
    drill.off(three.hosts, hard=False)
    drill.on(three.hosts)
    three.prove(GREEN, 120)
    assert three.deploy().out == NOTHING_TO_DO
    three.fab("destroy-overlay", "--yes").ok()
    assert differences(three.pristine, three.state()) == []


@pytest.mark.long
def test_each_backend_leaves_a_tunnel_that_it_began_in(three):
    three.deploy("--encrypt").ok()
    with counting(three, "host1", ["host2"]) as counter:
        with without_loss(counter, "out of the tunnel"):
            assert GREEN in three.fab("leave-tunnel", "--yes", seconds=900).ok().out
        drill.restart_and_reboot(three, "host2")
    assert three.deploy().out == NOTHING_TO_DO
    status = json.loads(three.fab("status", "--json", "-").ok().out)
    assert [host["advertise"] for host in status["hosts"]] == [host.address for host in three.hosts]


@pytest.mark.long
def test_a_swarm_that_has_moved_gets_a_smaller_network_and_a_new_machine(tmp_path):
    name, subnet = f"m{SLOT}", f"10.99.{20 + SLOT}.0/24"
    with bed_of(fresh(name, hosts=3, subnet=subnet, engines=["28"]), tmp_path) as bed:
        bed.deploy().ok()
        bed.deploy("--encrypt", "--batch", "100%").ok()
        assert GREEN in bed.deploy("--replace-network", "--mtu", "1420").ok().out
        assert "MTU" not in bed.fab("doctor").ok().out
        bed.lab.host("host3").erase()
        Lab.up(name, hosts=3, subnet=subnet, engines=["28"])
        shutil.copy(bed.lab.known_hosts, bed.home / ".ssh/known_hosts")
        assert re.search(CLEAR, bed.fab("replace-host", "host3", "--yes").ok().out)
        assert len(bed.do("host3", "docker node ls -q --filter role=manager").split()) == 3
