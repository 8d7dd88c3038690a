"""Tests the steps for a store that runs as a service or container, with real shells and stubs of docker and
systemd."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeClock, FakeHost, FakeStore

from overweave.backends.cluster_store.facts.service import UNIT, UNIT_FILE
from overweave.backends.cluster_store.steps.consul_servers import ForgetQuorum, RecoverQuorum
from overweave.backends.cluster_store.steps.store_program import (
    MoveStore,
    RemoveService,
    RunService,
    StartService,
    check_not_crash_looping,
)
from overweave.backends.cluster_store.stores.consul import DATA
from overweave.core.errors import OverweaveError
from overweave.core.model import Access, Host
from overweave.core.parallel import CancelFlag
from overweave.remote.apply.fleet_context import StepContext

DOCKER_STUB = """\
#!/bin/sh
shift 2
echo "docker $*" >> "$ROOT/log"
case "$1 $2" in
"volume inspect") [ ! -e "$ROOT/volume" ] || echo "$ROOT/volume" ;;
"volume create") mkdir -p "$ROOT/volume" ;;
"logs --tail") echo "from docker" ;;
esac
"""
SYSTEMCTL_STUB = """\
#!/bin/sh
case "$*" in
"show -p NRestarts --value overweave-consul.service") cat "$ROOT/starts"; exit ;;
"daemon-reload"|"reset-failed overweave-consul.service"|*" overweave-consul.service") ;;
*) exit 9 ;;
esac
echo "$*" >> "$ROOT/log"
[ ! -e "$ROOT/wont-start" ] || [ "$1" != restart ]
"""
JOURNALCTL_STUB = """\
#!/bin/sh
case "$*" in
*_SYSTEMD_UNIT=overweave-consul.service*) printf 'first\\n==> no such key\\n' ;;
*) exit 9 ;;
esac
"""
CONSUL_STUB = """\
#!/bin/sh
[ "$1" = validate ] || exit 9
[ ! -e "$ROOT/invalid" ] || { echo "invalid config key no_such"; exit 1; }
"""
RUN_SERVICE_STEP = RunService("h", "why", UNIT, UNIT_FILE, "[Unit]\nnew\n", "", False, DATA)


class StubbedStoreHost:
    def __init__(self, folder):
        self.host = FakeHost(Host("h", Access("10.0.0.1")), folder)
        programs = folder / "bin"
        for name, text in {
            "docker": DOCKER_STUB,
            "systemctl": SYSTEMCTL_STUB,
            "journalctl": JOURNALCTL_STUB,
            "consul": CONSUL_STUB,
            # Only root may.
            "chown": "#!/bin/sh\n",
        }.items():
            (programs / name).write_text(text)
            (programs / name).chmod(0o755)
        (folder / "starts").write_text("0\n")
        self.unit, self.data, self.volume = (
            self.host.path(UNIT_FILE),
            self.host.path(DATA),
            folder / "volume",
        )
        self.unit.parent.mkdir(parents=True)
        self.host.engine.container = lambda name: {"RestartCount": 0}

    def do(self, step):
        world = StepContext({"h": self.host}, FakeStore(), FakeClock(), CancelFlag(), lambda host, text: None)
        step.run(world)

    @property
    def log(self):
        file = self.host.root / "log"
        return file.read_text().splitlines() if file.exists() else []


@pytest.fixture
def place(tmp_path):
    return StubbedStoreHost(tmp_path)


def write_store_data(folder):
    (folder / "raft").mkdir(parents=True)
    (folder / "raft/raft.db").write_text("all of it")
    (folder / "node-id").write_text("id")


def test_store_service_unit_is_written_enabled_and_started(place):
    place.do(RUN_SERVICE_STEP)
    assert place.unit.read_text() == "[Unit]\nnew\n"
    assert place.log == [
        f"--quiet --no-reload enable {UNIT}",
        "daemon-reload",
        f"reset-failed {UNIT}",
        f"restart {UNIT}",
    ]
    place.do(StartService("h", "why", UNIT))
    assert place.log[-1] == f"start {UNIT}"


def test_invalid_consul_config_fails_before_touching_service(place):
    (place.host.root / "invalid").touch()
    with pytest.raises(OverweaveError) as caught:
        place.do(RUN_SERVICE_STEP)
    assert str(caught.value) == (
        "h: the store does not start:\n    invalid config key no_such\n"
        "  -> correct `store: options:`; `journalctl -u overweave-consul.service` on the host shows more"
    )
    assert place.log == []
    assert not place.unit.exists()


def test_store_service_start_failure_quotes_journal(place):
    (place.host.root / "wont-start").touch()
    with pytest.raises(OverweaveError, match="the store does not start:\n    first\n"):
        place.do(RUN_SERVICE_STEP)


def test_remove_service_deletes_unit_and_data_idempotently(place):
    place.do(RUN_SERVICE_STEP)
    write_store_data(place.data)
    for _ in range(2):
        place.do(RemoveService("h", "why", UNIT, UNIT_FILE, DATA))
        assert not place.unit.exists()
        assert not place.data.exists()
    assert f"stop {UNIT}" in place.log


def test_switching_consul_from_container_to_systemd_copies_its_data_and_keeps_original(place):
    write_store_data(place.volume)
    (place.data / "old").mkdir(parents=True)
    place.do(MoveStore("h", "why", "service"))
    assert sorted(str(p.relative_to(place.data)) for p in place.data.rglob("*")) == [
        "node-id",
        "raft",
        "raft/raft.db",
    ]
    assert place.data.stat().st_mode & 0o777 == 0o700
    assert (place.volume / "raft/raft.db").read_text() == "all of it"


def test_switching_consul_from_systemd_to_container_copies_its_data_and_keeps_original(place):
    write_store_data(place.data)
    place.volume.mkdir()
    (place.volume / "old").touch()
    place.do(MoveStore("h", "why", "container"))
    assert sorted(p.name for p in place.volume.iterdir()) == ["node-id", "raft"]
    assert (place.data / "raft/raft.db").exists()
    assert place.log[:2] == [f"--quiet disable {UNIT}", f"stop {UNIT}"]


@pytest.mark.parametrize("to", ["service", "container"])
def test_switching_consul_between_container_and_systemd_fails_safely_without_data_volume(place, to):
    """Nothing else on the host may be touched either."""
    (place.host.root / "bin/docker").write_text("#!/bin/sh\n")
    write_store_data(place.data)
    with pytest.raises(OverweaveError):
        place.do(MoveStore("h", "why", to))
    assert (place.data / "raft/raft.db").exists()


def test_raft_recovery_and_reset_use_host_data_folder_when_consul_runs_under_systemd(place):
    write_store_data(place.data)
    place.do(RecoverQuorum("h", "why", "id", "10.0.0.1:8300", "service"))
    assert '"address": "10.0.0.1:8300"' in (place.data / "raft/peers.json").read_text()
    assert place.log == [f"stop {UNIT}", f"reset-failed {UNIT}", f"start {UNIT}"]
    place.do(ForgetQuorum("h", "why", "service"))
    assert [p.name for p in place.data.iterdir()] == ["node-id"]
    assert place.log[-1] == f"stop {UNIT}"


def test_crash_looping_store_service_is_reported_with_journal(place):
    place.unit.write_text("[Unit]\n")
    check_not_crash_looping(place.host)
    (place.host.root / "starts").write_text("3\n")
    with pytest.raises(OverweaveError) as caught:
        check_not_crash_looping(place.host)
    assert str(caught.value) == (
        "h: its agent does not stay up:\n    first\n    ==> no such key\n"
        "  -> fix the cause in `store: options:` or `store: image:` of the inventory, or in its program"
    )
