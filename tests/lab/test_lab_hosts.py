"""Lab hosts behave like real hosts, as far as ssh, systemd and Docker can tell."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest
from tests.lab.slot import create_fresh_lab, hold_machine_lock

from overweave.core.errors import DeadlineExceeded, LabUnavailable
from overweave.inventory import load
from overweave.lab import Lab
from overweave.lab.recipe import SUDO_PASSWORD
from overweave.lab.shell import must, run
from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.fixture(scope="module")
def lab():
    with hold_machine_lock("thosts"):
        made = create_fresh_lab("thosts", hosts=2, subnet="10.97.13.0/24")
        yield made
        made.down()


@pytest.fixture(scope="module")
def ssh(lab):
    def call(user, target, command, stdin=""):
        options = (
            "-oBatchMode=yes",
            "-oStrictHostKeyChecking=yes",
            f"-oUserKnownHostsFile={lab.known_hosts}",
        )
        return subprocess.run(
            (*("ssh", "-F", "none", "-i", str(lab.key), *options), f"{user}@{target}", command),
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
        )

    return call


@pytest.fixture(scope="module")
def images(lab):
    """The lab's container images, loaded on both hosts."""
    fleet = load.parse_fleet(lab.inventory())
    for host in lab.hosts:
        for name, archive in fleet.images.archives.items():
            loaded = host.run(("docker", "load"), stdin=archive.path.read_bytes())
            assert loaded.stdout == f"Loaded image: {name}\n"
    return fleet.images.probe, fleet.store.image


def test_root_logs_in_by_ssh_with_verified_host_keys(lab, ssh):
    for host in lab.hosts:
        done = ssh("root", host.address, "hostname; systemctl is-system-running; cat /etc/machine-id")
        assert done.stderr == ""
        name, state, machine_id = done.stdout.split()
        assert (name, state, len(machine_id)) == (host.name, "running", 32)
    keys = {line.split()[2] for line in lab.known_hosts.read_text().splitlines()}
    assert len(keys) == 2


def test_lab_users_have_passwordless_password_or_no_sudo(lab, ssh):
    host = lab.hosts[0]
    assert ssh("ops", host.address, "sudo -n id -u").stdout == "0\n"
    assert "docker" not in ssh("ops", host.address, "id -Gn").stdout
    assert ssh("nosudo", host.address, "sudo -n id -u").returncode == 1
    assert ssh("pwops", host.address, "sudo -n id -u").stderr == "sudo: a password is required\n"
    assert ssh("pwops", host.address, "sudo -S -p '' id -u", f"{SUDO_PASSWORD}\n").stdout == "0\n"


def test_hosts_reach_each_other_by_name(lab):
    host1, host2 = lab.hosts
    for host, peer in ((host1, "host2"), (host2, "host1")):
        assert host.run(("ping", "-c1", "-W2", "-M", "do", "-s", "1472", peer)).ok
    link = json.loads(host1.run(("ip", "-json", "addr", "show", "dev", "eth0")).stdout)[0]
    assert (link["mtu"], link["addr_info"][0]["local"]) == (1500, host1.address)


def test_lab_hosts_reach_each_other_despite_iptables_forward_drop_on_outer_machine(lab):
    host1, bridge = lab.hosts[0], lab.spec.bridge
    rule = ("FORWARD", "-i", bridge, "-j", "DROP")
    must("iptables", "-w", "-A", *rule)
    try:
        assert host1.run(("ping", "-c1", "-W2", "host2")).ok
    finally:
        must("iptables", "-w", "-D", *rule)


def test_hosts_have_no_route_outside_lab(lab):
    result = lab.hosts[0].run(("ping", "-c1", "-W1", "198.51.100.1"))
    assert "Network is unreachable" in result.stderr


def test_default_host_has_debian_11_docker_and_network_tools(lab):
    host = lab.hosts[0]
    info = json.loads(host.run(("docker", "info", "--format", "{{json .}}")).stdout)
    assert (info["ServerVersion"], info["Driver"], info["Name"]) == ("20.10.5+dfsg1", "overlay2", "host1")
    assert info["DockerRootDir"] == "/var/lib/docker"
    for tool in ("ip", "nsenter", "ping", "tcpdump", "ethtool", "sudo", "curl", "unpigz"):
        assert host.run(("sh", "-c", f"command -v {tool}")).ok, tool


def test_containers_run_and_resolve_names(lab, images):
    host, (busybox, _) = lab.hosts[0], images
    ran = host.run(
        ("docker", "run", "--rm", "--memory=64m", busybox, "sh", "-c", "id -u; ping -c1 172.17.0.1")
    )
    assert ran.stdout.startswith("0\n"), ran.output
    assert " 0% packet loss" in ran.stdout
    assert host.run(("docker", "network", "create", "pair")).ok
    assert host.run(("docker", "run", "-d", "--network=pair", "--name=one", busybox, "sleep", "100")).ok
    named = host.run(("docker", "run", "--rm", "--network=pair", busybox, "ping", "-c1", "one"))
    assert " 0% packet loss" in named.stdout, named.output
    assert host.run(("docker", "rm", "-f", "one")).ok
    assert host.run(("docker", "network", "rm", "pair")).ok


def test_consul_image_elects_leader_with_tutorial_command(lab, images):
    host, (_, consul) = lab.hosts[0], images
    run_it = ("docker", "run", "-d", "--name=consul", "--network=host", "-e", "CONSUL_BIND_INTERFACE=eth0")
    local = ("-e", 'CONSUL_LOCAL_CONFIG={"performance": {"raft_multiplier": 1}}')
    assert host.run((*run_it, *local, consul, "agent", "-server", "-bootstrap-expect=1", "-ui")).ok
    ask = ("curl", "-s", "http://localhost:8500/v1/status/leader")
    wait_for(lambda: host.run(ask).stdout == f'"{host.address}:8300"', 15, "a leader")
    assert host.run(("docker", "exec", "consul", "docker-entrypoint.sh", "members")).stdout.startswith(
        "Node "
    )
    assert host.run(("docker", "rm", "-f", "-v", "consul")).ok


def test_wireguard_is_installable_and_connects_hosts(lab):
    keys = {}
    for host in lab.hosts:
        assert not host.run(("sh", "-c", "command -v wg")).ok
        installed = host.run(("apt-get", "install", "-y", "wireguard-tools", "wireguard-go"))
        assert installed.ok, installed.output
        keys[host.name] = host.run(("wg", "genkey")).stdout
    for host, peer in (lab.hosts, lab.hosts[::-1]):
        public = peer.run(("wg", "pubkey"), stdin=keys[peer.name].encode()).stdout
        config = (
            f"[Interface]\nAddress = 10.99.0.{host.number}/24\nListenPort = 51820\n"
            f"PrivateKey = {keys[host.name]}\n"
            f"[Peer]\nAllowedIPs = 10.99.0.{peer.number}/32\nEndpoint = {peer.name}:51820\n"
            f"PublicKey = {public}\n"
        )
        up = host.run(
            ("sh", "-ec", "umask 077; cat > /etc/wireguard/wg0.conf; wg-quick up wg0"), stdin=config.encode()
        )
        assert up.ok, up.output
    assert lab.hosts[0].run(("ping", "-c1", "-W5", "10.99.0.2")).ok
    for host in lab.hosts:
        assert host.run(("wg-quick", "down", "wg0")).ok
        assert host.run(("apt-get", "purge", "-y", "wireguard-tools", "wireguard-go")).ok


def test_written_inventory_has_addresses_key_and_image_archives(lab, tmp_path):
    path = tmp_path / "inventory" / "lab.yml"
    lab.write_inventory(path)
    fleet = load.load_fleet(path)
    assert [host.access.address for host in fleet.hosts] == ["10.97.13.11", "10.97.13.12"]
    assert fleet.hosts[0].access.key == lab.key
    assert all(Path(archive.path).is_file() for archive in fleet.images.archives.values())


def test_host_run_returns_status_and_output_and_enforces_timeout(lab):
    host = lab.hosts[1]
    result = host.run(("sh", "-c", 'cat; echo "$1" >&2; exit 3', "sh", "a b"), stdin=b"in")
    assert (result.status, result.stdout, result.stderr) == (3, "in", "a b\n")
    assert result.command.words[0] == "sh"
    with pytest.raises(DeadlineExceeded, match=r"^host2: `"):
        host.run(("sleep", "5"), timeout=0.2)


def test_loading_lab_requires_root(lab):
    os.seteuid(65534)
    try:
        with pytest.raises(LabUnavailable) as caught:
            Lab.load(lab.name)
    finally:
        os.seteuid(0)
    assert str(caught.value) == (
        "this machine can't run a lab: it lacks root's rights\n  -> run the command as root"
    )


def test_unprivileged_users_cannot_access_lab_keys_or_disks(lab):
    for path in (lab.key, lab.spec.image(1) / "rootfs/usr/bin/sudo", lab.hosts[0].folder / "upper/etc"):
        assert not run("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "ls", str(path)).ok


# The kernel would refuse both requests as invalid, so they change nothing even where they get through.
SET_CLOCK = """\
import ctypes, errno, time
libc = ctypes.CDLL(None, use_errno=True)
libc.settimeofday(None, (ctypes.c_int * 2)(10000, 0))
print(errno.errorcode[ctypes.get_errno()])
libc.clock_settime(time.CLOCK_MONOTONIC, (ctypes.c_long * 2)(0, 0))
print(errno.errorcode[ctypes.get_errno()])
"""


def test_lab_host_cannot_set_machine_clock(lab, ssh):
    assert ssh("root", lab.hosts[0].address, "python3", stdin=SET_CLOCK).stdout == "EPERM\nEPERM\n"
