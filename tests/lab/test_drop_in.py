"""The drop-in with the cluster flags beside a user's override.conf, and with its former name."""

from __future__ import annotations

import pytest
from tests.lab.bed import DROP_IN
from tests.lab.host_state import get_persistent_state
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO

pytestmark = [pytest.mark.lab, pytest.mark.long]

FOLDER = DROP_IN.rpartition("/")[0]
FORMER_DROP_IN = f"{FOLDER}/90-overweave.conf"
OVERRIDE = f"{FOLDER}/override.conf"
DOCKERD_COMMAND = "/usr/sbin/dockerd -H fd:// --containerd=/run/containerd/containerd.sock"


def write_unit_override(bed, host, line):
    """Override the engine's ExecStart, as `systemctl edit docker` does."""
    bed.do(
        host,
        f"mkdir -p {FOLDER}; printf '[Service]\\nExecStart=\\nExecStart=%s\\n' '{line}' > {OVERRIDE}\n"
        "systemctl daemon-reload",
    )


def read_engine_arguments(bed, host):
    return bed.do(host, r"tr '\0' ' ' < /proc/$(systemctl show -p MainPID --value docker.service)/cmdline")


def test_deploy_honours_user_unit_override_and_later_edits(clean):
    clean.undo += [lambda: clean.do("host1", f"rm -rf {FOLDER}; systemctl daemon-reload"), clean.make_clean]
    write_unit_override(clean, "host1", f"{DOCKERD_COMMAND} --log-level=warn")
    clean.do("host1", "systemctl restart docker")
    before = clean.state()
    assert ALL_PAIRS_GREEN in clean.deploy().ok().out
    assert " --log-level=warn --cluster-store=" in read_engine_arguments(clean, "host1")
    write_unit_override(clean, "host1", f"{DOCKERD_COMMAND} --log-level=error")
    assert ALL_PAIRS_GREEN in clean.deploy().ok().out
    assert " --log-level=error --cluster-store=" in read_engine_arguments(clean, "host1")
    write_unit_override(clean, "host1", f"{DOCKERD_COMMAND} --log-level=warn")
    clean.fab("destroy-overlay", "--yes").ok()
    assert get_persistent_state(clean.state()) == get_persistent_state(before)


def test_old_systemd_drop_in_is_renamed_only_on_hosts_with_users_override_conf(deployed):
    deployed.undo.append(deployed.make_clean)
    pids = deployed.pids()
    for host in deployed.hosts:
        deployed.do(host.name, f"mv {DROP_IN} {FORMER_DROP_IN}; systemctl daemon-reload")
    assert deployed.deploy().ok().out == NOTHING_TO_DO
    own_line = deployed.do("host2", "sed -n 's/^ExecStart=//p' /lib/systemd/system/docker.service").strip()
    write_unit_override(deployed, "host2", own_line)
    write_unit_override(deployed, "host3", f"{DOCKERD_COMMAND} --log-level=warn")
    ran = deployed.deploy().ok()
    assert f"write {DROP_IN} in place of 90-overweave.conf" in ran.out
    now = deployed.pids()
    assert now[:2] == pids[:2], "their engines had the flags, and went on"
    assert " --log-level=warn --cluster-store=" in read_engine_arguments(deployed, "host3")
    files = [deployed.do(host.name, f"ls {FOLDER}").split() for host in deployed.hosts]
    moved = ["override.conf", "zz-overweave.conf"]
    assert files == [["90-overweave.conf"], moved, moved]
    deployed.do("host2", "systemctl restart docker")
    assert " --cluster-store=" in read_engine_arguments(deployed, "host2")
    dry = deployed.deploy("--dry-run").ok()
    assert "overweave.conf" not in dry.out
    deployed.fab("destroy-overlay", "--yes").ok()
    assert deployed.do("host1", f"test ! -e {FOLDER}") == ""
    assert deployed.do("host2", f"ls {FOLDER}").split() == ["override.conf"]
    deployed.do("host2", f"rm -r {FOLDER}")
    deployed.do("host3", f"rm -r {FOLDER}")
