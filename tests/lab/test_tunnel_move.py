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
from tests.lab.bed import open_bed
from tests.lab.counter import SERVER, run_counter
from tests.lab.host_state import diff_full_state, diff_persistent_state
from tests.lab.marks import on_both, on_current
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.slot import NET, SLOT, create_fresh_lab
from tests.lab.test_tunnel import NO_CLEARTEXT_PATTERN, list_installed_packages

from overweave.lab import Lab, faults
from overweave.lab.readiness import BootingHost
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
SET_RP_FILTER = "sysctl -qw net.ipv4.conf.all.rp_filter={0} net.ipv4.conf.eth0.rp_filter={0}"
ENGINES_BY_BACKEND = {
    "consul": ("20.10-consul",),
    "etcd": ("20.10-etcd", "20.10-consul"),
    "swarm": ("28", "20.10-consul"),
}


def run_on_all(bed, script):
    return {host.name: bed.do(host.name, script) for host in bed.hosts}


def read_routing_and_packages(bed):
    return run_on_all(
        bed, "ip rule; ip route show table all | grep 4789 || :; nft list tables | sort"
    ), list_installed_packages(bed)


def read_public_keys(bed):
    return set(run_on_all(bed, "wg show overweave0 public-key").values())


@contextmanager
def assert_no_lost_writes(counter, label):
    """Assert that the counter loses no write during the block. Print the longest gap, which `pytest -rP`
    shows."""
    since = time.time()
    yield
    counter.wait()
    figures = counter.figures(since)
    print(f"{label}: {figures.acknowledged} writes, {figures.lost} lost, longest gap {figures.longest:.2f} s")
    assert figures.acknowledged
    assert figures.lost == 0


@on_both
def test_app_loses_no_writes_while_wireguard_is_enabled_rekeyed_and_disabled(deployed):
    bed = deployed
    run_on_all(bed, SET_RP_FILTER.format(1))
    bed.undo.append(lambda: run_on_all(bed, SET_RP_FILTER.format(0)))
    with run_counter(bed, "host1", ["host2"], ways=["kept"]) as counter:
        before, routing_before = bed.state(), read_routing_and_packages(bed)
        with assert_no_lost_writes(counter, "into the tunnel"):
            assert re.search(NO_CLEARTEXT_PATTERN, bed.deploy("--encrypt", "--batch", "2").ok().out)
        old = read_public_keys(bed)
        with assert_no_lost_writes(counter, "new keys"):
            bed.fab("rotate-tunnel-keys").ok()
        assert read_public_keys(bed).isdisjoint(old)
        assert set(run_on_all(bed, "cd /etc/overweave/tunnel; ls private*").values()) == {"private.key\n"}
        assert bed.deploy().out == NOTHING_TO_DO
        hops = json.loads(bed.fab("trace", "count-host2-kept", SERVER, "--json", "-").ok().out)["there"][
            "hops"
        ]
        assert "tunnel underlay underlay tunnel" in " ".join(hop["kind"] for hop in hops)

        bed.do("host3", "ip link set overweave0 mtu 9000; systemctl --quiet disable overweave-tunnel")
        repaired = bed.fab("repair").ok().out
        assert "host3: overweave0 has the MTU 9000, and should have 1500" in repaired
        with assert_no_lost_writes(counter, "out of the tunnel"):
            assert ALL_PAIRS_GREEN in bed.fab("leave-tunnel", "--yes", "--batch", "100%").ok().out
        assert diff_full_state(before, bed.state()) == []
        assert read_routing_and_packages(bed) == routing_before


@pytest.mark.long
@on_current
def test_swarm_service_failure_is_not_blamed_on_tunnel_leak_protection_rules(deployed):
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
def test_failed_or_interrupted_tunnel_change_is_rolled_back(deployed):
    bed = deployed
    before, routing_before = bed.state(), read_routing_and_packages(bed)
    ran = bed.broken_off("test the pairs of host2", signal.SIGINT, "deploy-overlay", "--encrypt")
    assert ran.status == 130
    assert (diff_full_state(before, bed.state()), read_routing_and_packages(bed)) == ([], routing_before)

    rule = "INPUT -i overweave0 -m length --length 1400: -j DROP"
    bed.do("host3", f"iptables -I {rule}")
    ran = bed.deploy("--encrypt")
    bed.do("host3", f"iptables -D {rule}")
    assert "the proof is red for host1 -> host3" in ran.said
    assert (diff_full_state(before, bed.state()), read_routing_and_packages(bed)) == ([], routing_before)

    bed.deploy("--encrypt").ok()
    old = read_public_keys(bed)
    assert bed.broken_off("host3     a new key", signal.SIGINT, "rotate-tunnel-keys").status == 130
    assert read_public_keys(bed) == old
    bed.prove(ALL_PAIRS_GREEN)
    bed.do("host3", f"iptables -I INPUT -i eth0 -s {NET}.12 -p udp --dport 4789 -j DROP")
    ran = bed.fab("leave-tunnel", "--yes")
    bed.do("host3", "iptables -D INPUT 1")
    assert "changes rolled back on host1, host2, host3" in ran.said
    assert re.search(NO_CLEARTEXT_PATTERN, bed.fab("validate-overlay").ok().out)

    bed.do("host2", "systemctl stop overweave-tunnel")
    route = bed.lab.host("host2").run(("ip", "route", "get", f"{NET}.11", "ipproto", "17", "dport", "4789"))
    assert "No route to host" in route.output, "nothing leaves in clear instead"
    assert "drop" in bed.do("host2", "nft list table inet overweave")
    bed.do("host2", "systemctl start overweave-tunnel")


@pytest.fixture(params=ENGINES_BY_BACKEND)
def three(request, tmp_path):
    """Three clean hosts, each of which will run a store server or a swarm manager."""
    lab = create_fresh_lab(
        f"m{SLOT}", hosts=3, subnet=f"10.99.{20 + SLOT}.0/24", engines=ENGINES_BY_BACKEND[request.param]
    )
    with open_bed(lab, tmp_path) as bed:
        bed.make_clean()
        yield bed


@pytest.mark.long
@pytest.mark.parametrize("three", ["etcd", "swarm"], indirect=True)
def test_etcd_and_swarm_overlays_survive_turning_encryption_on_and_off_and_a_reboot(three):
    """The first test of this file moves a fleet with Consul."""
    three.deploy().ok()
    with run_counter(three, "host1", ["host2", "host3"]) as counter:
        with assert_no_lost_writes(counter, "into the tunnel"):
            assert re.search(NO_CLEARTEXT_PATTERN, three.deploy("--encrypt").ok().out)
        with assert_no_lost_writes(counter, "new keys"):
            three.fab("rotate-tunnel-keys").ok()
        with assert_no_lost_writes(counter, "out of the tunnel"):
            three.fab("leave-tunnel", "--yes").ok()
    three.deploy("--encrypt", "--batch", "100%").ok()
    drill.power_off_hosts(three.hosts, hard=False)
    for host in three.hosts:
        faults.power_on(host, wait=False)
    # Once one etcd server runs alone, the other engines can take five minutes: docs/cluster-store/README.md.
    for host in three.hosts:
        wait_for(BootingHost(host).up, 420, "an active engine", host=host.name)
    three.prove(ALL_PAIRS_GREEN, 120)
    assert three.deploy().out == NOTHING_TO_DO
    three.fab("destroy-overlay", "--yes").ok()
    assert diff_persistent_state(three.pristine, three.state()) == []


@pytest.mark.long
def test_app_loses_no_writes_when_initially_encrypted_overlay_turns_encryption_off(three):
    three.deploy("--encrypt").ok()
    with run_counter(three, "host1", ["host2"]) as counter:
        with assert_no_lost_writes(counter, "out of the tunnel"):
            assert ALL_PAIRS_GREEN in three.fab("leave-tunnel", "--yes", seconds=900).ok().out
        drill.restart_and_reboot(three, "host2")
    assert three.deploy().out == NOTHING_TO_DO
    status = json.loads(three.fab("status", "--json", "-").ok().out)
    assert [host["advertise"] for host in status["hosts"]] == [host.address for host in three.hosts]


@pytest.mark.long
def test_swarm_encrypted_after_deploy_allows_lowering_mtu_and_replacing_a_host(tmp_path):
    name, subnet = f"m{SLOT}", f"10.99.{20 + SLOT}.0/24"
    with open_bed(create_fresh_lab(name, hosts=3, subnet=subnet, engines=["28"]), tmp_path) as bed:
        bed.deploy().ok()
        bed.deploy("--encrypt", "--batch", "100%").ok()
        assert ALL_PAIRS_GREEN in bed.deploy("--replace-network", "--mtu", "1420").ok().out
        assert "MTU" not in bed.fab("doctor").ok().out
        bed.lab.host("host3").erase()
        Lab.up(name)
        shutil.copy(bed.lab.known_hosts, bed.home / ".ssh/known_hosts")
        assert re.search(NO_CLEARTEXT_PATTERN, bed.fab("replace-host", "host3", "--yes").ok().out)
        assert len(bed.do("host3", "docker node ls -q --filter role=manager").split()) == 3
