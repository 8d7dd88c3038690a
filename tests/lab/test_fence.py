"""A swarm's fence against a lost host outlasts firewalls and boots, and is judged by the kernel's rules."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import pytest
from tests.lab import drill
from tests.lab.bed import open_bed
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.swarms import LAN

from overweave.core.render import render_template
from overweave.lab.waiting import wait_for
from overweave.remote.facts.installed import mtu_probing
from overweave.remote.facts.installed.fence import CHAIN, FOLDER, SCRIPT, UNIT, UNIT_FILE

pytestmark = [pytest.mark.lab, pytest.mark.long]

FIRST_FENCE = Path(__file__).parents[1] / "released/fence-1"
MEMBERS = ("host1", "host2")
RELOADS = {
    "host1": ("ufw reload", "systemctl restart ufw", "ufw disable; systemctl restart nftables docker"),
    "host2": ("firewall-cmd --reload", "firewall-cmd --complete-reload", "systemctl restart firewalld"),
}
OPEN_FIREWALL = {
    "host1": f"ufw allow from {LAN}.0/24",
    "host2": f"firewall-cmd --permanent --zone=trusted --add-source={LAN}.0/24; firewall-cmd --reload",
}
FLUSH_LAYERS = f"iptables -w -t raw -F {CHAIN}; ip xfrm policy flush"
COUNT_ENTRIES = f"{{ iptables -w -t raw -S {CHAIN}; ip xfrm policy; }} | grep -c 'port 7946' || :"


def install_unit(bed, name, unit, files):
    writes = "".join(f"printf %s {shlex.quote(text)} > {path}\n" for path, text in files.items())
    bed.do(name, f"{writes}systemctl enable --now {unit}")


def install_first_fence(bed, name, address):
    unit = (FIRST_FENCE / "fence.service.j2").read_text()
    unit = unit.replace("{{ script }}", SCRIPT).replace("{{ addresses }}", address)
    bed.do(name, f"mkdir -p {FOLDER}")
    install_unit(bed, name, UNIT, {SCRIPT: (FIRST_FENCE / "fence.sh").read_text(), UNIT_FILE: unit})


@pytest.fixture
def fleet(tmp_path):
    """A swarm of a host with ufw and one with firewalld. The third host stands for the lost one."""
    like = ["ubuntu", "rhel", "debian"]
    lab = create_fresh_lab(f"s{SLOT}", hosts=3, subnet=f"{LAN}.0/24", engines=["28"], like=like)
    with open_bed(lab, tmp_path) as bed:
        wanted = bed.wanted()
        hosts = {name: wanted["hosts"][name] for name in MEMBERS}
        bed.write(bed.inventory.name, wanted | {"backend": "swarm", "store": {}, "hosts": hosts})
        for name, command in OPEN_FIREWALL.items():
            bed.do(name, command)
        bed.deploy().ok()
        yield bed


def list_open_hosts(bed, names=MEMBERS):
    """Return the hosts whose gossip port answers the lost host, even if only with a reset."""
    calls = {name: f": < /dev/tcp/{bed.lab.host(name).address}/7946" for name in names}
    return [n for n in names if bed.hosts[2].run(("timeout", "2", "bash", "-c", calls[n])).status != 124]


def find_severities(bed, task, check="swarm.fence"):
    findings = json.loads(bed.fab(task, "--json", "-").out)["findings"]
    return {found["host"]: found["severity"] for found in findings if found["check"] == check}


def await_both_layers(bed, name):
    wait_for(lambda: bed.do(name, COUNT_ENTRIES) == "6\n", 60, f"both layers on {name}")


def test_fence_is_upgraded_repaired_and_outlasts_firewalls_and_a_boot(fleet):
    install_first_fence(fleet, "host1", str(fleet.hosts[2].address))
    assert list_open_hosts(fleet) == ["host2"]
    assert find_severities(fleet, "doctor") == {"host1": "warning", "host2": "error"}
    engine = fleet.do("host1", "systemctl show -p MainPID docker")
    fleet.deploy().ok()
    assert fleet.deploy().ok().out == NOTHING_TO_DO

    for task, remedy in (("doctor", "repair"), ("check", "deploy-overlay")):
        fleet.do("host1", f"systemctl stop {UNIT}; {FLUSH_LAYERS}")
        assert list_open_hosts(fleet) == ["host1"]
        assert find_severities(fleet, task) == {"host1": "error"}
        fleet.fab(remedy, "--yes").ok()
        assert list_open_hosts(fleet) == []
    assert fleet.do("host1", "systemctl show -p MainPID docker") == engine

    # The unit for MTU probing is judged by the kernel, too.
    unit = render_template("network/units/mtu-probing.service.j2", setting=mtu_probing.SYSCTL_PATH)
    install_unit(fleet, "host2", mtu_probing.UNIT, {mtu_probing.UNIT_FILE: unit})
    fleet.do("host2", f"echo 0 > {mtu_probing.SYSCTL_PATH}")
    fleet.fab("repair", "--yes").ok()
    assert fleet.do("host2", f"cat {mtu_probing.SYSCTL_PATH}") == "2\n"

    for name, commands in RELOADS.items():
        # While the unit is frozen, it can't hide a gap.
        fleet.do(name, f"systemctl kill -s STOP {UNIT}")
        for command in commands:
            fleet.do(name, command)
            assert list_open_hosts(fleet, [name]) == [], command
        fleet.do(name, f"systemctl kill -s CONT {UNIT}")
        await_both_layers(fleet, name)
        fleet.do(name, FLUSH_LAYERS)
        await_both_layers(fleet, name)

    drill.power_off_hosts([fleet.hosts[1]])
    drill.power_on_hosts([fleet.hosts[1]])
    show = "systemctl start docker; systemctl show --value -p ExecMainStartTimestampMonotonic"
    assert 0 < int(fleet.do("host2", f"{show} {UNIT}")) < int(fleet.do("host2", f"{show} docker"))
    assert list_open_hosts(fleet) == []
    assert find_severities(fleet, "doctor") == {}

    fleet.do("host1", f"systemctl stop {UNIT}")
    fleet.fab("destroy-overlay", "--yes").ok()
    for name in MEMBERS:
        assert fleet.do(name, f"test ! -e {FOLDER} -a ! -e {UNIT_FILE} && {COUNT_ENTRIES}") == "0\n"
