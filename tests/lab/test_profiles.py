"""Stand-ins for the hosts that people have: what they are like, and the life of a fleet on them."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from tests.lab.bed import GREEN, LAB, NOTHING_TO_DO, SLOT, bed_of, fresh

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

ENGINE = {
    *("docker.io", "docker-cli", "containerd", "runc", "tini-static"),
    *("docker-ce", "docker-ce-cli", "containerd.io"),
}
PACKAGES = "dpkg-query -Wf '${Package} ' || rpm -qa --qf '%{NAME} '"
# Docker gives firewalld a zone and a policy of its own, so only the other zones are compared.
SETTINGS = """\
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
LEFT = """\
docker ps -aq
docker images -q
docker network ls -q --filter type=custom
docker info --format '{{.Swarm.LocalNodeState}}' | grep -vx inactive || :
ls /sys/class/net | grep -vxE 'lo|eth0|docker0' || :
find /etc /var/lib /usr/local -xdev -iname '*overweave*'
nft list ruleset 2>&1 | grep -i overweave || :
"""


@contextmanager
def hosts_like(like, folder, hosts=3):
    lab = fresh(f"{LAB}p", hosts, f"10.93.{20 + SLOT}.0/24", like=like.split(","))
    with bed_of(lab, folder) as bed:
        again = bed.run("lab.up", "--name", lab.name, "--like", like, program=bed.overweave, cwd=folder)
        assert f"{hosts} hosts are up" in again.ok().err
        yield bed


def on_all(bed, script):
    with ThreadPoolExecutor(len(bed.hosts)) as pool:
        return list(pool.map(lambda host: bed.do(host.name, script), bed.hosts))


def by_address(bed, task, *words):
    """As a user who has nothing but the addresses, a key, and sudo."""
    hosts = ",".join(f"ops@{host.address}" for host in bed.hosts)
    return bed.run(task, "-H", hosts, "-i", str(bed.lab.key), *words, program=bed.overweave, cwd=bed.home)


@contextmanager
def deployed_from_nothing(bed):
    """One command deploys, the second has nothing to do, and in the end only Docker is left."""
    packages, settings = on_all(bed, PACKAGES), on_all(bed, SETTINGS)
    deploy = ("deploy-overlay", "--yes", "--install-docker", "--open-firewall", "--encrypt")
    assert GREEN in by_address(bed, *deploy).ok().out
    assert all("overweave0" in links for links in on_all(bed, "wg show interfaces"))
    assert by_address(bed, *deploy).ok().out == NOTHING_TO_DO
    yield
    by_address(bed, "destroy-overlay", "--yes").ok()
    assert on_all(bed, LEFT) == ["", "", ""]
    assert on_all(bed, SETTINGS) == settings
    for host, before, after in zip(bed.hosts, packages, on_all(bed, PACKAGES), strict=True):
        changed = {*before.split()} ^ {*after.split()}
        assert changed <= ENGINE
        assert bool(changed) == ("fresh" in host.like)


def test_new_ubuntu_machines_in_a_cloud_need_one_command(tmp_path):
    with hosts_like("ubuntu+cloud+fresh", tmp_path) as bed, deployed_from_nothing(bed):
        assert all(status.startswith("Status: active") for status in on_all(bed, "ufw status"))


@pytest.mark.long
@pytest.mark.parametrize("like", ["ubuntu,rhel,fresh", "ubuntu+cloud+fresh,rhel+cloud+fresh,debian"])
def test_the_life_of_a_fleet(like, tmp_path):
    with hosts_like(like, tmp_path) as bed, deployed_from_nothing(bed):
        by_address(bed, "check").ok()
        for host in bed.hosts:
            faults.power_off(host, hard=False)
        for host in bed.hosts:
            faults.power_on(host)
        wait_for(lambda: by_address(bed, "check").status == 0, 180, "a green check after the reboot")
        assert GREEN in by_address(bed, "validate-overlay").ok().out


@pytest.mark.long
def test_a_plain_overlay_moves_into_the_tunnel_behind_both_firewalls(tmp_path):
    with hosts_like("ubuntu,rhel", tmp_path) as bed:
        settings = on_all(bed, SETTINGS)
        assert GREEN in bed.deploy("--open-firewall").ok().out
        assert GREEN in bed.deploy("--open-firewall", "--encrypt").ok().out
        bed.fab("doctor").ok()
        bed.fab("destroy-overlay", "--yes").ok()
        assert on_all(bed, SETTINGS) == settings


@pytest.mark.long
def test_a_perl_without_modules_is_enough(tmp_path):
    """RHEL packs POSIX, Socket and the others apart."""
    with hosts_like("debian", tmp_path) as bed:
        on_all(bed, "rm -r /usr/lib/*/perl-base; ! perl -MPOSIX -e 1")
        assert GREEN in bed.deploy().ok().out


@pytest.fixture(scope="module")
def kinds(tmp_path_factory):
    lab = fresh(f"{LAB}k", 3, f"10.93.{70 + SLOT}.0/24", like=("ubuntu+cloud", "rhel+cloud+fresh", "fresh"))
    with bed_of(lab, tmp_path_factory.mktemp("kinds")) as bed:
        yield bed


def lets_in(bed, name, port):
    """Whether host3 reaches a port of a host, at which something listens."""
    bed.do(name, f"systemd-run --unit=port{port} python3 -m http.server {port}")
    wait_for(lambda: bed.do(name, f"ss -Hltn sport = :{port}"), 30, "a server")
    address = bed.lab.spec.own_address(bed.lab.host(name).number)
    return bed.lab.host("host3").run(("timeout", "3", "bash", "-c", f": < /dev/tcp/{address}/{port}")).ok


@pytest.mark.long
class TestWhatTheyHave:
    def test_ubuntu(self, kinds):
        def says(script):
            return kinds.do("host1", script)

        assert "Status: active" in says("ufw status")
        assert not lets_in(kinds, "host1", 8001)
        says("ufw allow 8002/tcp")
        assert lets_in(kinds, "host1", 8002)
        card = json.loads(says("networkctl --json=short status eth0"))
        assert (card["AdministrativeState"], card["MTU"]) == ("configured", 9001)
        assert "netplan" in card["NetworkFile"]
        assert "nameserver 127.0.0.53" in says("resolvectl status; cat /etc/resolv.conf")
        assert says("sudo --version 2>&1").startswith("sudo-rs")
        assert says("su ops -c 'sudo -n id -u'") == "0\n"
        assert "uutils" in says("date --version")
        assert says("docker info --format '{{.ServerVersion}}'").startswith("28.")
        # The first boot's hold on the lock may be over by now.
        says("rm /var/lib/lab-upgraded; systemctl restart unattended-upgrades")
        assert "(unattended-upgr)" in says("! apt-get install wireguard-tools 2>&1")

    def test_rhel(self, kinds):
        def says(script):
            return kinds.do("host2", script)

        assert says("firewall-cmd --get-zone-of-interface eth0") == "public\n"
        assert not lets_in(kinds, "host2", 8001)
        says("firewall-cmd --add-port 8002/tcp")
        assert lets_in(kinds, "host2", 8002)
        assert "eth0:connected:eth0" in says("nmcli -t -f DEVICE,STATE,CONNECTION device").split()
        assert says("cat /sys/class/net/eth0/mtu") == "9001\n"
        assert says("for it in perl apt-get dpkg docker dockerd wg; do command -v $it || :; done") == ""
        assert says("su ops -c 'sudo -n printenv PATH'") == "/sbin:/bin:/usr/sbin:/usr/bin\n"
        assert says(". /etc/os-release; echo $ID $ID_LIKE") == "rhel-stand-in rhel centos fedora\n"
        says("dnf -y install wireguard-tools docker-ce; systemctl start docker; wg genkey")
        assert says("rpm -qf /usr/bin/wg").startswith("wireguard-tools-")
        assert says("docker info --format '{{.ServerVersion}}'").startswith("28.")

    def test_fresh(self, kinds):
        def says(script):
            return kinds.do("host3", script)

        assert "images" not in kinds.wanted()
        assert says("for it in docker dockerd containerd runc; do command -v $it || :; done") == ""
        assert "Unable to locate" in says("! apt-get -y install docker.io 2>&1")
        says("apt-get update; apt-get -y install docker.io")
        assert says("docker info --format '{{.Images}}'") == "0\n"

    def test_no_unit_has_failed(self, kinds):
        assert on_all(kinds, "systemctl --failed --no-legend") == ["", "", ""]
