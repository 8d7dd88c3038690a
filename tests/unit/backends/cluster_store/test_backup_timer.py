"""The store's backup timer: its plan, and its script run against a fake `docker` command."""

from __future__ import annotations

import gzip
import os
import subprocess
from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of

from overweave.backends.cluster_store import backup_timer
from overweave.backends.cluster_store.facts.backup_timer import (
    FOLDER,
    SCRIPT,
    SERVICE_FILE,
    UNIT,
    UNIT_FILE,
    BackupUnit,
)
from overweave.backends.cluster_store.facts.backups import parse_backup_name
from overweave.backends.cluster_store.placement import mark_servers
from overweave.core.model import BackupSchedule, Store
from overweave.core.render import read_bundled_script
from overweave.remote.steps import InstallUnit, RemoveUnit

WANTED_FILES = backup_timer.render_backup_timer_files(Store())
BACKUP_NAME = "20261122T052555Z-index121-consul1.8.7.snap"


def make_fleet(**backup):
    wanted = inventory_of(3)
    site = Site(wanted | {"store": wanted["store"] | {"servers": 1, "backup": backup}})
    return mark_servers(site.fleet, site.facts().hosts)


def test_units_contain_schedule_folder_and_retention_count():
    files = backup_timer.render_backup_timer_files(
        Store(port=8501, backup=BackupSchedule("6h", 14, "/srv/b"))
    )
    assert f"\nExecStart=/bin/sh {SCRIPT} /srv/b 14 8501\n" in files[SERVICE_FILE]
    service = backup_timer.render_backup_timer_files(Store(run_as="service"))[SERVICE_FILE]
    assert f"\nExecStart=/bin/sh {SCRIPT} /var/backups/overweave 7 8500 service\n" in service
    for line in ("OnCalendar=0/6:00", "RandomizedDelaySec=1080", "Persistent=true"):
        assert f"\n{line}\n" in files[UNIT_FILE]


@pytest.mark.parametrize(
    ("every", "calendar", "period", "delay"),
    [
        ("daily", "daily", 86400, 1800),
        ("hourly", "hourly", 3600, 180),
        ("15m", "*:0/15", 900, 45),
        ("12h", "0/12:00", 43200, 1800),
        ("Mon..Fri 03:00", "Mon..Fri 03:00", None, 60),
    ],
)
def test_schedule_maps_to_calendar_period_and_random_delay(every, calendar, period, delay):
    schedule = BackupSchedule(every)
    assert (schedule.calendar, schedule.period_seconds) == (calendar, period)
    assert (
        f"\nRandomizedDelaySec={delay}\n"
        in backup_timer.render_backup_timer_files(Store(backup=schedule))[UNIT_FILE]
    )


@pytest.mark.parametrize(
    ("its", "why"),
    [
        (BackupUnit(), backup_timer.INSTALL_REASON),
        (BackupUnit(WANTED_FILES | {SCRIPT: "older"}, runs=True), "it differs from what is wanted"),
        (BackupUnit(WANTED_FILES), "it is disabled"),
    ],
)
def test_timer_is_installed_on_server_if_missing_outdated_or_disabled(its, why):
    assert backup_timer.plan_backup_timer(make_fleet(), "host1", its) == [
        InstallUnit("host1", why, UNIT, WANTED_FILES, its.files, FOLDER)
    ]


def test_up_to_date_or_unneeded_timer_plans_nothing():
    assert backup_timer.plan_backup_timer(make_fleet(), "host1", BackupUnit(WANTED_FILES, runs=True)) == []
    assert backup_timer.plan_backup_timer(make_fleet(), "host2", BackupUnit()) == []
    assert backup_timer.plan_backup_timer(make_fleet(every="never"), "host1", BackupUnit()) == []


@pytest.mark.parametrize(
    ("host", "backup", "why"),
    [
        ("host1", {"every": "never"}, "it is switched off"),
        ("host2", {}, "the host has no server of the store"),
    ],
)
def test_unwanted_timer_is_removed_and_backups_are_kept(host, backup, why):
    installed = BackupUnit(WANTED_FILES, runs=True)
    remove = RemoveUnit(host, why, UNIT, tuple(WANTED_FILES), FOLDER)
    assert backup_timer.plan_backup_timer(make_fleet(**backup), host, installed) == [remove]
    full = replace(installed, folder="/b", newest=parse_backup_name(BACKUP_NAME))
    stays = replace(remove, why=f"{why}; its backups stay in /b")
    assert backup_timer.plan_backup_timer(make_fleet(**backup), host, full) == [stays]


FAKE_DOCKER_SCRIPT = """\
#!/bin/sh
echo "$@" >> "$SITE/calls"
while [ "$1" != consul ]; do shift; done
case "$3 $4" in
"snapshot save") [ ! -e "$SITE/error" ] || { cat "$SITE/error"; exit 1; } ;;
"snapshot inspect") printf 'ID     2-9-17\\nIndex  %s\\nTerm   2\\n' "$(cat "$SITE/index")" ;;
"version ") echo "Consul v1.8.7+dfsg1" ;;
esac
case "$2" in
cat) cat "$SITE/snapshot" ;;
esac
"""


CLEANUP_CALL = "exec consul rm -f /tmp/overweave-backup.snap /tmp/overweave-backup.snap.unverified\n"


class FakeBackupHost:
    """A host with a Docker whose container `consul` makes snapshots at a raft index."""

    def __init__(self, folder):
        self.folder = folder
        self.kept = folder / "kept"
        (folder / "bin").mkdir()
        (folder / "bin/docker").write_text(FAKE_DOCKER_SCRIPT)
        (folder / "bin/docker").chmod(0o755)
        (folder / "snapshot").write_bytes(gzip.compress(b"snapshot"))

    def put(self, *names):
        self.kept.mkdir(exist_ok=True)
        for name in names:
            (self.kept / name).touch()

    def run(self, index=121, keep=3, *form):
        (self.folder / "index").write_text(str(index))
        (self.folder / "script.sh").write_text(read_bundled_script("backends/cluster_store/save-store.sh"))
        environment = {
            "PATH": f"{self.folder}/bin:{os.environ['PATH']}",
            "SITE": str(self.folder),
            "OVERWEAVE_PATIENCE": "0",
        }
        command = ("sh", self.folder / "script.sh", self.kept, str(keep), "8501", *form)
        result = subprocess.run(command, capture_output=True, text=True, timeout=30, env=environment)
        assert result.stderr == ""
        return result.returncode, result.stdout

    def names(self):
        return sorted(path.name for path in self.kept.iterdir())


@pytest.fixture
def machine(tmp_path):
    return FakeBackupHost(tmp_path)


def test_backup_file_is_owner_only_and_named_by_raft_index_and_consul_version(machine):
    status, output = machine.run()
    (name,) = machine.names()
    parsed = parse_backup_name(name)
    assert (status, parsed.index, parsed.consul) == (0, 121, "1.8.7")
    size = (machine.kept / name).stat().st_size
    assert output == f"saved {machine.kept}/{name}: {size} bytes; removed 0 older\n"
    assert (machine.kept.stat().st_mode & 0o777, (machine.kept / name).stat().st_mode & 0o777) == (
        0o700,
        0o600,
    )
    assert gzip.decompress((machine.kept / name).read_bytes()) == b"snapshot"
    calls = (machine.folder / "calls").read_text()
    assert (
        "exec -e CONSUL_HTTP_ADDR=127.0.0.1:8501 consul consul snapshot save /tmp/overweave-backup.snap"
        in calls
    )
    assert calls.endswith(CLEANUP_CALL)


FAKE_CONSUL_SCRIPT = """\
#!/bin/sh
echo "$CONSUL_HTTP_ADDR $*" >> "$SITE/calls"
case "$1 $2" in
"snapshot save") cat "$SITE/snapshot" > "$3" ;;
"snapshot inspect") printf 'ID     2-9-17\\nIndex  %s\\nTerm   2\\n' "$(cat "$SITE/index")" ;;
"version ") echo "Consul v1.8.7+dfsg1" ;;
esac
"""


def test_consul_running_as_systemd_service_is_backed_up_without_docker(machine):
    (machine.folder / "bin/docker").unlink()
    (machine.folder / "bin/consul").write_text(FAKE_CONSUL_SCRIPT)
    (machine.folder / "bin/consul").chmod(0o755)
    status, _ = machine.run(121, 3, "service")
    (name,) = machine.names()
    assert (status, parse_backup_name(name).index, parse_backup_name(name).consul) == (0, 121, "1.8.7")
    assert gzip.decompress((machine.kept / name).read_bytes()) == b"snapshot"
    assert (machine.kept / name).stat().st_mode & 0o777 == 0o600
    calls = (machine.folder / "calls").read_text()
    assert f"127.0.0.1:8501 snapshot save {machine.kept}/.save\n" in calls


def make_backup_name(day, index):
    return f"202001{day:02}T000000Z-index{index}-consul1.8.7.snap"


def test_retention_removes_only_oldest_backups(machine):
    machine.put(
        *(make_backup_name(day, day) for day in (1, 2, 3, 4)), "notes.txt", f"x{make_backup_name(1, 1)}"
    )
    assert machine.run(keep=3)[1].endswith("; removed 2 older\n")
    left = machine.names()
    assert [name for name in left if parse_backup_name(name) and name.startswith("2020")] == [
        make_backup_name(3, 3),
        make_backup_name(4, 4),
    ]
    assert {"notes.txt", f"x{make_backup_name(1, 1)}"} <= set(left)


def test_backups_after_data_loss_do_not_evict_earlier_backups(machine):
    before = [make_backup_name(day, 1000 + day) for day in (1, 2, 3, 4)]
    machine.put(*before, make_backup_name(5, 7), make_backup_name(6, 8))
    machine.run(index=9, keep=2)
    left = machine.names()
    assert left[:3] == [before[2], before[3], make_backup_name(6, 8)]
    assert len(left) == 4


def test_retention_keeps_new_backup_after_clock_is_set_back(machine):
    machine.put(*(f"209901{day:02}T000000Z-index{day}-consul1.8.7.snap" for day in (1, 2, 3)))
    assert machine.run(keep=2)[0] == 0
    assert [name for name in machine.names() if name < "2099"] != []


def test_failed_snapshot_is_reported_and_removes_no_backup(machine):
    machine.put(*(make_backup_name(day, day) for day in (1, 2, 3, 4)))
    (machine.folder / "error").write_text(
        "Error saving snapshot: Unexpected\n\tresponse code: 500 (No leader)\n"
    )
    assert machine.run(keep=1) == (
        1,
        "no backup: Error saving snapshot: Unexpected response code: 500 (No leader)\n",
    )
    assert len(machine.names()) == 4
    assert (machine.folder / "calls").read_text().endswith(CLEANUP_CALL)


def test_corrupt_snapshot_is_discarded(machine):
    (machine.folder / "snapshot").write_bytes(gzip.compress(b"snapshot" * 99)[:-9])
    status, output = machine.run()
    assert status == 1
    assert output.startswith(f"no backup: it can't be kept in {machine.kept}: gzip: ")
    assert machine.names() == []
