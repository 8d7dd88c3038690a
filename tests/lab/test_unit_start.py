"""Which lines of a unit the user is shown, with a real systemd and journal."""

from __future__ import annotations

import pytest
from tests.lab.marks import on_both, on_current

from overweave.remote.facts.live import ENGINE_JOURNAL_QUERY
from overweave.remote.steps.unit_start import START_UNIT

pytestmark = pytest.mark.lab

FOLDER = "/run/systemd/system"
UNITS = {
    "overweave-fails": "ExecStart=/bin/sh -c 'echo first; echo the reason >&2; exit 3'",
    "overweave-needs": "ExecStart=/bin/true\n[Unit]\n"
    "Requires=overweave-fails.service\nAfter=overweave-fails.service",
    "overweave-silent": "ExecStart=/bin/false",
}
REUSE_PID = """\
go_back() { unshare --mount-proc sh -c 'echo 30000 > /proc/sys/kernel/ns_last_pid'; }
go_back
for _ in $(seq 200); do logger an earlier process; done
# As a reboot does, this empties journald's cache of PIDs, which would label the engine's lines as logger's.
journalctl --sync
systemctl restart systemd-journald
go_back
systemctl restart docker
journalctl --sync
journalctl -o cat _PID=$(systemctl show -p MainPID --value docker)
"""


@on_current
@pytest.mark.long
def test_engine_log_excludes_earlier_process_with_same_pid(clean):
    """After a reboot, an engine often has the PID of the one before it."""
    assert "an earlier process" in clean.do("host3", REUSE_PID)
    lines = clean.do("host3", ENGINE_JOURNAL_QUERY.to_shell_line())
    assert "Starting up" in lines
    assert "an earlier process" not in lines


@on_both
def test_failed_unit_shows_own_log_or_log_of_failed_dependency(deployed):
    def failure(name):
        result = deployed.lab.host("host1").run(
            ("sh", "-ec", f"{START_UNIT}start_unit start {name}.service 60")
        )
        assert not result.ok
        return result.output.splitlines()

    files = " ".join(f"{FOLDER}/{name}.service" for name in UNITS)
    remove = f"rm {files}; systemctl daemon-reload; systemctl reset-failed 'overweave-*'"
    deployed.undo.append(lambda: deployed.do("host1", remove))
    for name, text in UNITS.items():
        deployed.do("host1", f'printf "[Service]\nType=oneshot\n{text}\n" > {FOLDER}/{name}.service')
    assert failure("overweave-fails") == ["first", "the reason"]
    assert failure("overweave-needs")[-1] == "overweave-fails.service: the reason"
    assert failure("overweave-silent")[0].startswith("Job for overweave-silent.service failed")
