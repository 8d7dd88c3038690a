"""The overlay and its containers recover from reboots and power losses without an operator's command."""

from __future__ import annotations

import re
import time

import pytest
from tests.lab import drill
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.overlays import enter_overlay

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

UNIT = "overweave-boot"


@pytest.fixture(scope="module")
def _populated(bed):
    """Users' containers on a proven overlay, on every host."""
    bed.make_deployed()
    drill.start_app_containers(bed)
    yield bed
    drill.remove_app_containers(bed)
    # What the engines remember of these tests would mislead those that come behind.
    bed.make_clean()


@pytest.fixture
def populated(_populated):
    yield _populated
    _populated.mend()


@pytest.mark.long
def test_host_without_user_containers_rejoins_overlay_after_power_loss(deployed):
    """Its engine restores the anchor's place in the overlay without a namespace, and is stuck with that."""
    host = deployed.hosts[-1]
    faults.power_off(host)
    faults.power_on(host)
    deployed.prove(ALL_PAIRS_GREEN, 45)
    assert "restarting it without its store" in drill.read_boot_journal(deployed, host.name)


def test_host_with_several_containers_recovers_from_power_loss(populated):
    """A restart with the store makes its engine forget only one of their endpoints."""
    host = populated.hosts[-1]
    populated.do(host.name, "sync")
    drill.power_off_hosts([host])
    drill.power_on_hosts([host])
    drill.wait_for_recovery(populated, time.monotonic())
    assert "restarting the engine with its store" in drill.read_boot_journal(populated, host.name)
    assert "no-store" not in populated.do(host.name, "systemctl cat docker.service")


@pytest.mark.long
def test_overlay_recovers_after_reboot_of_store_host(populated):
    drill.reboot_one_by_one(populated, populated.hosts[:1])


def test_overlay_recovers_after_reboot_of_all_hosts(populated):
    drill.reboot_all_at_once(populated)
    ran = populated.fab("runbook.full-power-loss").ok()
    assert ALL_PAIRS_GREEN in ran.out
    assert "\nhealthy: " in ran.out


@pytest.mark.long
def test_overlay_recovers_from_power_loss_when_store_boots_last(populated):
    drill.simulate_power_loss(populated, ahead=5)
    assert ALL_PAIRS_GREEN in drill.assert_overlay_proven(populated).out
    for host in populated.hosts:
        wait_for(
            lambda name=host.name: "all there" in drill.read_boot_journal(populated, name),
            30,
            "the end of the unit",
        )


@pytest.mark.long
def test_all_containers_restart_after_engine_is_killed(populated):
    """Docker does not restart unless-stopped containers here: it mistakes its own stop for a user's."""
    drill.wait_for_recovery(populated, time.monotonic())
    since = time.monotonic()
    populated.do("host2", "kill -9 $(systemctl show -p MainPID --value docker)")
    # It stops all that was alive before it answers.
    drill.wait_for_recovery(populated, since, 120)
    said = "started app-host2-unless-stopped: Docker did not, and nobody had stopped it"
    assert said in drill.read_boot_journal(populated, "host2")


@pytest.mark.long
def test_boot_unit_writes_missing_fdb_entry(populated):
    """The entry is missing when the engine learns of a container from a peer that joined the gossip late."""
    drill.wait_for_recovery(populated, time.monotonic())
    network, mac = populated.do(
        "host1",
        "docker inspect --format '{{range .NetworkSettings.Networks}}{{.NetworkID}} {{.MacAddress}}{{end}}' "
        "app-host1-always",
    ).split()
    fdb_command = f"{enter_overlay(network)} bridge fdb"
    vtep = populated.lab.host("host1").address
    populated.do("host2", f"{fdb_command} del {mac} dev vxlan0 dst {vtep} self; systemctl restart {UNIT}")
    entry_prefix = f"{mac} dev vxlan0 dst {vtep} "
    wait_for(
        lambda: "wrote the missing FDB entry" in drill.read_boot_journal(populated, "host2"), 30, "the row"
    )
    (fdb_entry,) = [
        line
        for line in populated.do("host2", f"{fdb_command} show").splitlines()
        if line.startswith(entry_prefix)
    ]
    assert "permanent" in fdb_entry


def provoke_failed_restart(bed, name):
    """Make Docker's only attempt to restart a container on host2 fail, as at boot; then start the boot
    unit."""
    die = f"systemctl stop {UNIT} overweave-restart; kill -9 $(docker inspect -f '{{{{.State.Pid}}}}' {name})"
    # An engine whose store was away a moment ago may hold a container for a minute (seen once in five runs).
    done = bed.lab.host("host2").run(("sh", "-ec", die), timeout=150)
    assert done.ok, done.output
    error = f"docker inspect --format '{{{{.State.Status}}}} {{{{.State.Error}}}}' {name}"
    wait_for(lambda: re.match("exited .", bed.do("host2", error)), 30, "Docker giving it up")
    bed.do("host2", f"systemctl start {UNIT}")


@pytest.mark.long
def test_boot_unit_starts_failed_container_but_not_manually_stopped(populated):
    """The container dies while the store is down: its start fails once, as at boot, and Docker gives up."""
    drill.wait_for_recovery(populated, time.monotonic())
    name = "app-host2-always"
    populated.do("host1", "docker stop -t 0 consul")
    populated.undo.append(lambda: populated.do("host1", "docker start consul"))
    provoke_failed_restart(populated, name)
    since = time.monotonic()
    populated.mend()
    drill.wait_for_recovery(populated, since)
    said = drill.read_boot_journal(populated, "host2")
    assert f"started {name}: Docker had given it up: " in said, said
    assert "halted" not in said


@pytest.mark.long
def test_boot_unit_frees_stale_endpoint_name_and_starts_container(populated):
    drill.wait_for_recovery(populated, time.monotonic())
    name = "app-host2-always"
    populated.leave_endpoint(name)
    provoke_failed_restart(populated, name)
    drill.wait_for_recovery(populated, time.monotonic())
    said = drill.read_boot_journal(populated, "host2")
    assert f"freed the name {name} on overweave: " in said, said
    assert f"started {name}: Docker had given it up: endpoint with name {name} already exists" in said, said


RESTORE_ETH0 = "ip link set late name eth0; ip link set eth0 up"
LATE_INTERFACE_UNIT = f"""\
[Unit]
Description=Let eth0 come late, like the interface of a VPN
DefaultDependencies=no
Before=basic.target
[Service]
Type=forking
ExecStart=/bin/sh -c 'ip link set eth0 down; ip link set eth0 name late; (sleep 5; {RESTORE_ETH0}) &'
[Install]
WantedBy=basic.target
"""


@pytest.mark.long
def test_engine_start_waits_for_advertised_interface(populated):
    """Without the unit, an engine fails three times, and systemd gives it up."""
    host = populated.lab.host("host3")
    wanted = populated.wanted()
    wanted["hosts"]["host3"]["advertise"] = "eth0"
    ran = populated.deploy(inventory=populated.write("advertise.yml", wanted)).ok()
    assert "install overweave-address.service" in ran.out
    unit = "/etc/systemd/system/late.service"
    populated.do("host3", f"cat > {unit} <<'END'\n{LATE_INTERFACE_UNIT}END\nsystemctl --quiet enable late")
    populated.undo.append(lambda: populated.do("host3", f"systemctl --quiet disable late; rm {unit}"))
    faults.power_off(host, hard=False)
    since = time.monotonic()
    faults.power_on(host)
    said = populated.do("host3", "journalctl -b -u overweave-address -o cat --no-pager")
    assert "Docker waits until eth0 is there, for 120 s at most\neth0 is there after " in said
    assert populated.do("host3", "systemctl show -p NRestarts --value docker") == "0\n"
    drill.wait_for_recovery(populated, since)
