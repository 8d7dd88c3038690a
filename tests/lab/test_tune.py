"""`bench-overlay --tune` on real hosts, one of which has its offloads off."""

from __future__ import annotations

import json
import signal

import pytest
from tests.lab.host_state import diff_full_state
from tests.lab.marks import on_current

from overweave.lab import faults
from overweave.lab.shell import must
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

TUNE = ("bench-overlay", "-H", "host1,host3", "--tune", "--seconds", "0.3")
DISABLE_OFFLOADS = "ethtool -K eth0 tx off sg off tso off gso off"
UNIT = "/etc/systemd/system/offloads-off.service"
OFF_AT_BOOT = f"""[Unit]
Before=network-online.target ssh.service
[Service]
Type=oneshot
ExecStart=/usr/bin/env {DISABLE_OFFLOADS} gro on
[Install]
WantedBy=multi-user.target"""
"""A lab host gets a new interface at each boot, with its offloads on."""
TSO_ON_LINE = "tx-tcp-segmentation: on"
PACKET_LIMIT = ("stab", "overhead", "65000", "tbf", "rate", "1gbit", "burst", "1mb", "limit", "100mb")
"""A queue that adds 65 kB to the size of each packet, and so passes under 2,000 of them per second."""


@pytest.fixture
def slow(deployed):
    """Turn off the offloads of host3, and limit the packets per second that reach host1.

    The limit makes the large packets of the offloads about 20 times faster, however busy the machine is.
    Without it they only save processor time, and the load of other tests can hide that gain.
    GRO is turned on, which leaves a single trial.
    """
    for name in ("host1", "host3"):
        deployed.do(name, "ethtool -K eth0 gro on")
        deployed.undo.append(
            lambda n=name: deployed.do(n, DISABLE_OFFLOADS.replace("off", "on") + " gro off")
        )
    deployed.do("host3", DISABLE_OFFLOADS)
    bridge_port = deployed.lab.spec.get_veth_name(deployed.lab.host("host1").number)
    must("tc", "qdisc", "add", "dev", bridge_port, "root", *PACKET_LIMIT)
    deployed.undo.append(lambda: must("tc", "qdisc", "delete", "dev", bridge_port, "root"))
    return deployed


def read_offload_settings(bed):
    return bed.do("host3", "ethtool -k eth0; find /etc/systemd/system -name 'overweave-t*'")


@pytest.mark.long
@on_current
def test_nic_offload_tuning_that_improves_speed_survives_reboot_and_can_be_undone(slow):
    before, state = read_offload_settings(slow), slow.state()
    assert "run `ethtool -K eth0 tx-checksum-ip-generic on" in slow.fab("--dry", *TUNE).ok().out
    assert "Nobody is there to ask" in slow.fab(*TUNE).said
    assert (read_offload_settings(slow), diff_full_state(state, slow.state())) == (before, [])

    (trial,) = json.loads(slow.fab(*TUNE, "--yes", "--json").ok().out)["trials"]
    assert (trial["setting"], trial["kept"]) == ("offloads", ["host3"]), trial
    assert "nothing to try" in slow.fab(*TUNE).ok().out
    slow.fab("bench-overlay", "--untune", "--dry-run").ok()
    assert TSO_ON_LINE in read_offload_settings(slow)

    slow.do("host3", f"echo '{OFF_AT_BOOT}' > {UNIT}; systemctl enable offloads-off; sync")
    slow.undo.append(lambda: slow.do("host3", f"systemctl disable offloads-off; rm {UNIT}"))
    faults.power_off(slow.lab.host("host3"))
    faults.power_on(slow.lab.host("host3"))
    wait_for(lambda: TSO_ON_LINE in read_offload_settings(slow), 60, "the settings after the boot")
    slow.fab("bench-overlay", "--untune").ok()
    assert read_offload_settings(slow) == before


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_interrupted_tuning_benchmark_restores_nic_offload_settings(slow, number):
    before = read_offload_settings(slow)
    assert slow.broken_off("turn 6 of 12, with offloads", number, *TUNE, "--yes").status != 0
    wait_for(lambda: read_offload_settings(slow) == before, 60, "the former settings")


@pytest.mark.long
@pytest.mark.parametrize("task", ["remove-host host3", "destroy-overlay"])
def test_remove_host_and_destroy_revert_tuning(slow, task):
    before = read_offload_settings(slow)
    assert "offloads on host3: kept\n" in slow.fab(*TUNE, "--yes").ok().out
    assert "remove overweave-tune-offloads.service" in slow.fab(*task.split(), "--yes").ok().out
    assert read_offload_settings(slow) == before
