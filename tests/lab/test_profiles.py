"""Lab profiles that imitate common hosts: their properties, and a fleet's life cycle on them."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from tests.harness.engines import read_current_version
from tests.lab.bed import open_bed
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.slot import LAB, SLOT, create_fresh_lab

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

ENGINE_PACKAGES = {
    *("docker.io", "docker-cli", "containerd", "runc", "tini-static"),
    *("docker-ce", "docker-ce-cli", "containerd.io"),
}
LIST_PACKAGES = "dpkg-query -Wf '${Package} ' || rpm -qa --qf '%{NAME} '"
# Docker gives firewalld a zone and a policy of its own, so only the other zones are compared.
DUMP_NETWORK_SETTINGS = """\
if command -v ufw; then ufw status; ufw show added; fi
if command -v firewall-cmd; then
  for zone in public trusted; do
    firewall-cmd --info-zone $zone
    firewall-cmd --permanent --info-zone $zone
  done
  firewall-cmd --permanent --get-ipsets
fi
ip -brief -4 address show dev eth0 | tr -s ' ' | cut -d ' ' -f 2-
ip route show dev eth0
ip rule
"""
LIST_LEFTOVERS = """\
docker ps -aq
docker images -q
docker network ls -q --filter type=custom
docker info --format '{{.Swarm.LocalNodeState}}' | grep -vx inactive || :
ls /sys/class/net | grep -vxE 'lo|eth0|docker0' || :
find /etc /var/lib /usr/local -xdev -iname '*overweave*'
nft list ruleset 2>&1 | grep -i overweave || :
"""


@contextmanager
def create_profile_bed(like, folder, hosts=3):
    lab = create_fresh_lab(f"{LAB}p", hosts, f"10.93.{20 + SLOT}.0/24", like=like.split(","))
    with open_bed(lab, folder) as bed:
        again = bed.run("lab.up", "--name", lab.name, "--like", like, program=bed.overweave, cwd=folder)
        assert f"{hosts} hosts are up" in again.ok().err
        yield bed


def run_on_all_hosts(bed, script):
    with ThreadPoolExecutor(len(bed.hosts)) as pool:
        return list(pool.map(lambda host: bed.do(host.name, script), bed.hosts))


def run_without_inventory(bed, task, *words):
    """Run a task as a user who has only the addresses, a key, and sudo."""
    hosts = ",".join(f"ops@{host.address}" for host in bed.hosts)
    return bed.run(task, "-H", hosts, "-i", str(bed.lab.key), *words, program=bed.overweave, cwd=bed.home)


@contextmanager
def deploy_then_destroy(bed):
    """Deploy with one command and assert that a repeat does nothing; on exit, destroy and assert that only
    Docker remains."""
    packages, settings = run_on_all_hosts(bed, LIST_PACKAGES), run_on_all_hosts(bed, DUMP_NETWORK_SETTINGS)
    deploy = ("deploy-overlay", "--yes", "--install-docker", "--open-firewall", "--encrypt")
    assert ALL_PAIRS_GREEN in run_without_inventory(bed, *deploy).ok().out
    assert all("overweave0" in links for links in run_on_all_hosts(bed, "wg show interfaces"))
    assert run_without_inventory(bed, *deploy).ok().out == NOTHING_TO_DO
    yield
    run_without_inventory(bed, "destroy-overlay", "--yes").ok()
    assert run_on_all_hosts(bed, LIST_LEFTOVERS) == ["", "", ""]
    assert run_on_all_hosts(bed, DUMP_NETWORK_SETTINGS) == settings
    for host, before, after in zip(bed.hosts, packages, run_on_all_hosts(bed, LIST_PACKAGES), strict=True):
        changed = {*before.split()} ^ {*after.split()}
        assert changed <= ENGINE_PACKAGES
        assert bool(changed) == ("fresh" in host.profiles)


def test_single_command_deploys_on_fresh_ubuntu_cloud_hosts(tmp_path):
    with create_profile_bed("ubuntu+cloud+fresh", tmp_path) as bed, deploy_then_destroy(bed):
        assert all(status.startswith("Status: active") for status in run_on_all_hosts(bed, "ufw status"))


@pytest.mark.long
@pytest.mark.parametrize("like", ["ubuntu,rhel,fresh", "ubuntu+cloud+fresh,rhel+cloud+fresh,debian"])
def test_mixed_distribution_fleet_deploys_and_survives_reboot(like, tmp_path):
    with create_profile_bed(like, tmp_path) as bed, deploy_then_destroy(bed):
        run_without_inventory(bed, "check").ok()
        for host in bed.hosts:
            faults.power_off(host, hard=False)
        for host in bed.hosts:
            faults.power_on(host)
        wait_for(
            lambda: run_without_inventory(bed, "check").status == 0, 180, "a green check after the reboot"
        )
        assert ALL_PAIRS_GREEN in run_without_inventory(bed, "validate-overlay").ok().out


@pytest.mark.long
def test_overlay_can_be_encrypted_later_behind_ufw_and_firewalld(tmp_path):
    with create_profile_bed("ubuntu,rhel", tmp_path) as bed:
        settings = run_on_all_hosts(bed, DUMP_NETWORK_SETTINGS)
        assert ALL_PAIRS_GREEN in bed.deploy("--open-firewall").ok().out
        assert ALL_PAIRS_GREEN in bed.deploy("--open-firewall", "--encrypt").ok().out
        bed.fab("doctor").ok()
        bed.fab("destroy-overlay", "--yes").ok()
        assert run_on_all_hosts(bed, DUMP_NETWORK_SETTINGS) == settings


@pytest.mark.long
def test_deploy_needs_no_perl_modules(tmp_path):
    """RHEL packs POSIX, Socket and the others apart."""
    with create_profile_bed("debian", tmp_path) as bed:
        run_on_all_hosts(bed, "rm -r /usr/lib/*/perl-base; ! perl -MPOSIX -e 1")
        assert ALL_PAIRS_GREEN in bed.deploy().ok().out


@pytest.fixture(scope="module")
def kinds(tmp_path_factory):
    lab = create_fresh_lab(
        f"{LAB}k", 3, f"10.93.{70 + SLOT}.0/24", like=("ubuntu+cloud", "rhel+cloud+fresh", "fresh")
    )
    with open_bed(lab, tmp_path_factory.mktemp("kinds")) as bed:
        yield bed


def is_port_reachable(bed, name, port):
    """Start a server on a host's port, and return whether host3 reaches it."""
    bed.do(name, f"systemd-run --unit=port{port} python3 -m http.server {port}")
    wait_for(lambda: bed.do(name, f"ss -Hltn sport = :{port}"), 30, "a server")
    address = bed.lab.spec.get_eth0_address(bed.lab.host(name).number)
    return bed.lab.host("host3").run(("timeout", "3", "bash", "-c", f": < /dev/tcp/{address}/{port}")).ok


@pytest.mark.long
class TestProfileProperties:
    def test_ubuntu_profile_has_ufw_netplan_sudo_rs_and_held_apt_lock(self, kinds):
        def says(script):
            return kinds.do("host1", script)

        assert "Status: active" in says("ufw status")
        assert not is_port_reachable(kinds, "host1", 8001)
        says("ufw allow 8002/tcp")
        assert is_port_reachable(kinds, "host1", 8002)
        card = json.loads(says("networkctl --json=short status eth0"))
        assert (card["AdministrativeState"], card["MTU"]) == ("configured", 9001)
        assert "netplan" in card["NetworkFile"]
        assert "nameserver 127.0.0.53" in says("resolvectl status; cat /etc/resolv.conf")
        assert says("sudo --version 2>&1").startswith("sudo-rs")
        assert says("su ops -c 'sudo -n id -u'") == "0\n"
        assert "uutils" in says("date --version")
        assert " version 3.2." in says("rsync --version")
        assert says("docker info --format '{{.ServerVersion}}'").startswith(read_current_version())
        # The first boot's hold on the lock may be over by now.
        says("rm /var/lib/lab-upgraded; systemctl restart unattended-upgrades")
        assert "(unattended-upgr)" in says("! apt-get install wireguard-tools 2>&1")

    def test_rhel_profile_has_firewalld_networkmanager_and_dnf(self, kinds):
        def says(script):
            return kinds.do("host2", script)

        assert says("firewall-cmd --get-zone-of-interface eth0") == "public\n"
        assert not is_port_reachable(kinds, "host2", 8001)
        says("firewall-cmd --add-port 8002/tcp")
        assert is_port_reachable(kinds, "host2", 8002)
        assert "eth0:connected:eth0" in says("nmcli -t -f DEVICE,STATE,CONNECTION device").split()
        assert says("cat /sys/class/net/eth0/mtu") == "9001\n"
        assert says("for it in perl apt-get dpkg docker dockerd wg; do command -v $it || :; done") == ""
        assert " version 3.2." in says("rsync --version")
        assert says("su ops -c 'sudo -n printenv PATH'") == "/sbin:/bin:/usr/sbin:/usr/bin\n"
        assert says(". /etc/os-release; echo $ID $ID_LIKE") == "rhel-stand-in rhel centos fedora\n"
        says("dnf -y install wireguard-tools docker-ce; systemctl start docker; wg genkey")
        assert says("rpm -qf /usr/bin/wg").startswith("wireguard-tools-")
        assert says("docker info --format '{{.ServerVersion}}'").startswith(read_current_version())

    def test_fresh_profile_lacks_docker_until_installed_with_apt(self, kinds):
        def says(script):
            return kinds.do("host3", script)

        assert "images" not in kinds.wanted()
        assert says("for it in docker dockerd containerd runc; do command -v $it || :; done") == ""
        assert "Unable to locate" in says("! apt-get -y install docker.io 2>&1")
        says("apt-get update; apt-get -y install docker.io")
        assert says("docker info --format '{{.Images}}'") == "0\n"

    def test_no_unit_has_failed(self, kinds):
        assert run_on_all_hosts(kinds, "systemctl --failed --no-legend") == ["", "", ""]
