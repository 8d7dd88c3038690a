"""Lab hosts behind NAT routers can connect outwards, and are reachable only by ssh."""

from __future__ import annotations

import subprocess

import pytest
from tests.lab.bed import CHECKOUT, FAB
from tests.lab.slot import create_fresh_lab, hold_machine_lock

from overweave.lab import faults

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.fixture(scope="module")
def lab():
    with hold_machine_lock("tnat"):
        made = create_fresh_lab("tnat", hosts=3, subnet="10.97.15.0/24", behind_nat=2)
        yield made
        made.down()


def read_banner(host, peer, port):
    """Return the first line that a host reads from a peer's port, or an empty string without a connection."""
    script = f"exec 3<>/dev/tcp/{peer.address}/{port}; head -n 1 <&3"
    return host.run(("timeout", "2", "bash", "-c", script)).stdout


def can_ping(host, peer):
    return host.run(("ping", "-c1", "-W2", peer.name)).ok


def test_nat_router_forwards_only_ssh_inbound(lab):
    open_host, home, other_home = lab.hosts
    assert [host.behind_nat for host in lab.hosts] == [False, True, True]
    for host in (home, other_home):
        host.run(("systemd-run", "--unit=web", "busybox", "httpd", "-f", "-p", "80"))
    script = "busybox wget -q -O /dev/null http://{}/ 2>&1 | grep -o '404 Not Found'"
    assert home.run(("sh", "-c", script.format("127.0.0.1"))).stdout == "404 Not Found\n"
    for host, peer in ((open_host, home), (home, other_home)):
        assert read_banner(host, peer, 22).startswith("SSH-2.0-")
        assert host.run(("timeout", "1", "sh", "-c", script.format(peer.address))).stdout == ""
    assert can_ping(home, open_host)
    # It knows itself by its own address, which its neighbour behind the next router has, too.
    for host in (home, other_home):
        assert host.run(("getent", "hosts", host.name)).stdout.split() == ["192.168.1.2", host.name]


def test_inventory_addresses_reach_nat_hosts_by_ssh(lab):
    options = ("-oBatchMode=yes", "-oStrictHostKeyChecking=yes", f"-oUserKnownHostsFile={lab.known_hosts}")
    for host in lab.hosts:
        assert f"{host.name}: {{address: {host.address}}}" in lab.inventory()
        call = ("ssh", "-F", "none", "-i", str(lab.key), *options, f"root@{host.address}", "hostname")
        assert subprocess.run(call, capture_output=True, text=True, check=False).stdout == f"{host.name}\n"


def test_faults_on_nat_hosts_apply_and_can_be_undone(lab):
    open_host, home, _ = lab.hosts
    faults.cut_off_peers(home, open_host.address)
    assert not can_ping(home, open_host)
    faults.clear_faults(home)
    # This also resolves the router's MAC. An ARP request that was lost would fail the ping after the fault.
    assert can_ping(home, open_host)
    faults.apply_netem(home, loss_percent=100)
    assert not can_ping(home, open_host)
    faults.undo_netem(home)
    assert can_ping(home, open_host)
    faults.power_off(home)
    faults.power_on(home)
    assert can_ping(home, open_host)


def test_lab_up_refuses_to_move_existing_host_behind_nat(lab):
    up = (str(FAB), "lab.up", "--name", lab.name, "--behind-nat", "3")
    refused = subprocess.run(up, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert refused.returncode == 2
    assert refused.stderr.startswith(
        f"overweave: lab 'tnat' already exists: 3 hosts, 20.10-consul, {lab.spec.subnet}, 2 behind routers\n"
        "  -> it can only grow; "
    )
