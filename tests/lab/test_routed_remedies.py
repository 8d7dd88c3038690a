"""Faults of a routed fleet's hosts. Each printed fix is run, while the other hosts' clients keep working."""

from __future__ import annotations

import pytest
from tests.lab import drill, policies, routed, swarms
from tests.lab.bed import CHECKOUT
from tests.lab.marks import CURRENT, mark_long
from tests.lab.remedies import find_commands, fix_as_printed, list_errors, read_check, run_fix
from tests.lab.requests_by_name import run_request_clients
from tests.lab.routed import can_ping, get_container_address

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
FOLDER = "/var/lib/overweave/routed"
RESTART_ALWAYS_OPTIONS = "--network overweave --restart always"
POLICY = [{"to": {"label": "role=db"}, "allow": [{"from": {"name": "web"}, "ports": ["tcp/81"]}]}]
EMERGENCY_START_COMMAND = "systemctl disable overweave-policy; systemctl restart docker"
# Lab hosts reach no mirror, so the package is put into a repository on the host before it is removed.
REMOVE_NFT = """\
mkdir -p /opt/nft/DEBIAN; cd /opt; cp --parents /usr/sbin/nft nft
dpkg -s nftables | grep -E '^(Package|Version|Architecture|Maintainer|Description):' > nft/DEBIAN/control
dpkg-deb -b nft
(dpkg-deb -f nft.deb; stat --printf 'Filename: ./%n\\nSize: %s\\n' nft.deb) > Packages
echo "SHA256: $(sha256sum nft.deb | cut -c -64)" >> Packages
dpkg --remove nftables
"""


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    with routed.create_routed_bed(tmp_path_factory.mktemp("remedies"), [CURRENT] * 3) as bed:
        policies.deploy_policy(bed, POLICY).ok()
        swarms.run_idle_container(bed, "host1", "db", f"{RESTART_ALWAYS_OPTIONS} --label role=db")
        policies.start_echo_server(bed, "host1", "db")
        swarms.run_idle_container(bed, "host2", "web", RESTART_ALWAYS_OPTIONS)
        yield bed


@pytest.fixture
def unharmed(fleet):
    """The fleet with two containers on host3. No request from host2 to host1 may fail during the test."""
    swarms.run_idle_container(fleet, "host3", "t-db", f"{RESTART_ALWAYS_OPTIONS} --label role=db")
    swarms.run_idle_container(fleet, "host3", "t-stranger", RESTART_ALWAYS_OPTIONS)
    with run_request_clients(fleet, {"web": "host2"}, "db:81") as clients:
        yield fleet
        failures = clients.list_failures()
    fleet.do("host3", "timeout 60 docker rm -f t-db t-stranger")
    assert failures == []


def reboot(bed, name):
    """Reboot a host, and say whether its engine has started."""
    host = bed.lab.host(name)
    drill.power_off_hosts([host], hard=False)
    faults.power_on(host, wait=False)
    has_ended = "systemctl is-active -q docker || journalctl -b -u docker | grep -q 'Dependency failed'"
    wait_for(
        lambda: host.running and host.run(("sh", "-c", f"({has_ended}) && ss -Hltn | grep -q :22")).ok,
        120,
        "the boot",
    )
    return host.run(("systemctl", "is-active", "docker")).ok


@pytest.mark.parametrize(
    ("damage", "file", "starts"),
    [
        (": >", "agent.py", False),
        *mark_long((": >", "config.json", False), ("rm", "policy.json", True)),
        *mark_long((": >", "start.sh", False), (": >", "key", True), (": >", "policy.json", True)),
    ],
)
def test_damaged_agent_file_is_reported_fails_closed_at_boot_and_is_fixable(unharmed, damage, file, starts):
    bed = unharmed
    bed.do("host3", f"{damage} {FOLDER}/{file}")
    assert f"{FOLDER}/{file}" in bed.fab("doctor").out
    assert reboot(bed, "host3") is starts
    if starts:
        assert not can_ping(bed, "host3", get_container_address(bed, "host3", "t-db"), "t-stranger")
    report = read_check(bed)
    assert [one for one in list_errors(report) if file in one["seen"]]
    fix_as_printed(bed, report)


@pytest.mark.long
def test_documented_emergency_command_starts_docker(unharmed):
    assert EMERGENCY_START_COMMAND in (CHECKOUT / "docs/policy.md").read_text()
    unharmed.do("host3", f": > {FOLDER}/agent.py")
    assert not reboot(unharmed, "host3")
    unharmed.do("host3", f"{EMERGENCY_START_COMMAND}; docker exec t-db true")
    fix_as_printed(unharmed, read_check(unharmed))
    unharmed.do("host3", "systemctl is-enabled overweave-policy")


@pytest.mark.long
def test_missing_nft_keeps_docker_down_until_fix_installs_nftables(unharmed):
    bed = unharmed
    bed.do("host3", REMOVE_NFT)
    assert not reboot(bed, "host3")
    without_mirror = bed.deploy()
    assert without_mirror.status != 0
    assert "nftables" in without_mirror.said
    bed.do("host3", "echo 'deb [trusted=yes] file:/opt ./' >> /etc/apt/sources.list")
    fix_as_printed(bed, read_check(bed))


def test_changed_host_address_is_reported_and_fix_removes_old_firewall_rule(unharmed):
    bed, wanted = unharmed, unharmed.wanted()
    lost = f"{routed.LAN}.99"
    bed.do("host3", f"ip address add {lost}/24 dev eth0; ip route add {routed.LAN}.0/25 dev eth0 src {lost}")
    bed.do("host1", f"iptables -I INPUT -s {bed.lab.host('host2').address} -j ACCEPT")
    bed.do("host1", f"iptables -A INPUT -s {routed.LAN}.0/24 -p udp -j DROP")
    wanted["hosts"]["host3"]["advertise"] = lost
    bed.deploy("--open-firewall", inventory=bed.write("before.yml", wanted)).ok()
    assert lost in bed.do("host1", "iptables -S")
    bed.do("host3", f"ip address del {lost}/24 dev eth0")
    report = read_check(bed)
    assert [(one["check"], one["host"]) for one in list_errors(report)] == [
        ("addresses.changed", "host3"),
        ("firewall.input", "host1"),
    ]
    fix_as_printed(bed, report)
    assert lost not in bed.do("host1", "iptables -S")


@pytest.mark.long
def test_readding_a_host_with_cloned_disk_does_not_disturb_the_original_host(unharmed):
    bed = unharmed
    bed.fab("remove-host", "host3", "--disconnect", "--yes").ok()
    files = "var/lib/overweave var/lib/docker/* etc/systemd/system/overweave* etc/systemd/system/*/overweave*"
    # If a deployment has installed nft on host3, remove-host has removed it.
    disk = bed.do("host1", f"cd /; tar cz --one-file-system {files} usr/sbin/nft | base64")
    bed.do("host3", "systemctl stop docker docker.socket; rm -rf /var/lib/docker/*")
    assert bed.lab.host("host3").run(("sh", "-c", "base64 -d | tar xz -C /"), stdin=disk.encode()).ok
    # Or it would be a replica of the database that does not listen.
    bed.do("host3", "systemctl daemon-reload; systemctl start docker; docker rm -f db")

    assert "is a clone" in bed.deploy("-H", "host2,host3", "--skip-unreachable").said
    commands = find_commands(" ".join(bed.fab("add-host", "host3", "--yes").said.split()))
    assert commands == ["overweave remove-host host3 --disconnect", "overweave add-host host3"]
    for command in commands:
        run_fix(bed, "", command)
    bed.fab("check").ok()
