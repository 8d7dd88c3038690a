"""Tests how changes are rolled back, with real shells in a folder that simulates a host's disk."""

from __future__ import annotations

import os
import stat
import subprocess
from datetime import UTC, datetime, timedelta

import pytest
from tests.contract.fakes import FakeClock, FakeHost

from overweave.backends.cluster_store.steps.store_program import MoveStore, RunService, StartService
from overweave.core.command import Secret, change_script
from overweave.core.errors import CommandFailed, OverweaveError
from overweave.core.model import Access, Host, ImageArchive
from overweave.core.parallel import CancelFlag
from overweave.remote import undo
from overweave.remote.apply.run import apply
from overweave.remote.facts.system.before import Before
from overweave.remote.steps import (
    AwaitLeader,
    ConnectContainer,
    CreateNetwork,
    InitSwarm,
    InstallUnit,
    JoinSwarm,
    ProvideImage,
    RecordBefore,
    RemoveContainer,
    RemoveNetwork,
    RestartEngine,
    RunContainer,
    Stage,
    StartContainer,
    WriteFile,
    WriteSecret,
    make_plan,
)
from overweave.remote.steps.base import HostStep
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.engine import _REMOVE_IMAGE
from overweave.remote.steps.units import INSTALL_UNIT
from overweave.remote.undo import UndoRecord

HOSTILE = 'it\'s $(a) `b`\n"c" \\ ü'


POOL = {
    "Subnet": "10.9.0.0/24",
    "IPRange": "10.9.0.0/25",
    "Gateway": "10.9.0.1",
    "AuxiliaryAddresses": {"router": "10.9.0.9"},
}
FORMER_NETWORK = {
    "Name": "lan",
    "Driver": "overlay",
    "IPAM": {"Config": [POOL]},
    "Options": {"mtu": "1 500"},
    "Labels": {"a": "b"},
    "Attachable": True,
}


@pytest.mark.parametrize(
    ("step", "note"),
    [
        (
            RecordBefore("h", "w", Before(frozenset(), frozenset(), False)),
            UndoRecord("file", "rm -f /var/lib/overweave/before.json\n"),
        ),
        (
            CreateNetwork("h", "w", "lan", {}),
            UndoRecord("engine", 'sh "${0%/*}/take-back" remove network lan "$0"\n'),
        ),
        (
            RemoveNetwork("h", "w", "lan", FORMER_NETWORK),
            UndoRecord(
                "engine",
                'sh "${0%/*}/take-back" create --driver overlay --subnet 10.9.0.0/24 --ip-range 10.9.0.0/25 '
                "--gateway 10.9.0.1 --aux-address router=10.9.0.9 --opt 'mtu=1 500' --label a=b --attachable "
                "lan\n",
            ),
        ),
        (RemoveNetwork("h", "w", "lan"), None),
        (
            ConnectContainer("h", "w", "app", "lan"),
            UndoRecord("engine", "docker network disconnect -f lan app > /dev/null 2>&1\ntrue\n"),
        ),
        (WriteFile("h", "w", "/a/b", "new"), UndoRecord("file", "rm -f /a/b /a/b.new\ntrue\n")),
        (
            WriteFile("h", "w", "/a/b", "new", new_folder=True),
            UndoRecord("file", "rm -f /a/b /a/b.new\nrmdir $(dirname /a/b) 2> /dev/null\ntrue\n"),
        ),
        (
            WriteFile("h", "w", "/a/b", "new", "old\n"),
            UndoRecord("file", "printf %s 'old\n' > /a/b.new && mv /a/b.new /a/b\n"),
        ),
        (
            WriteFile("h", "w", "/a/z", "new", "old\n", replaces="/a/b"),
            UndoRecord("file", "printf %s 'old\n' > /a/b.new && mv /a/b.new /a/b && rm -f /a/z /a/z.new\n"),
        ),
        (
            InstallUnit("h", "w", "u.service", {"/a/b": "new", "/c": "u"}, {}, "/a"),
            UndoRecord(
                "file",
                "systemctl --quiet disable u.service 2> /dev/null\n"
                "# One that is stopped at its work has failed, and stays so without its file.\n"
                "timeout 20 systemctl --quiet stop u.service 2> /dev/null\n"
                "rm -f /a/b /a/b.new /c /c.new /var/lib/systemd/timers/stamp-u.service\n"
                "rmdir /a 2> /dev/null\n"
                "systemctl daemon-reload\n"
                "systemctl --quiet reset-failed u.service 2> /dev/null\ntrue\n",
            ),
        ),
        (
            InstallUnit("h", "w", "u.service", {"/a/b": "new"}, {"/a/b": "old\n"}, "/a"),
            UndoRecord("file", "printf %s 'old\n' > /a/b\ntrue\n"),
        ),
        (
            RunService("h", "w", "u.service", "/a/u", "new", new_data="/d"),
            UndoRecord(
                "service",
                "systemctl --quiet disable u.service 2> /dev/null\n"
                "timeout 60 systemctl stop u.service 2> /dev/null\n"
                "rm -rf /a/u /a/u.new /d\n"
                "systemctl daemon-reload\n"
                "systemctl reset-failed u.service 2> /dev/null\ntrue\n",
            ),
        ),
        (
            RunService("h", "w", "u.service", "/a/u", "new", "old\n", replace=True),
            UndoRecord(
                "service",
                f"{INSTALL_UNIT}install_unit u.service /a/u 'old\n' || exit\n"
                "systemctl reset-failed u.service 2> /dev/null\n"
                "# One that has run since before this note never got the new settings.\n"
                "since=$(TZ=UTC systemctl show -p ActiveEnterTimestamp --value u.service)\n"
                "[ restart = restart ] && systemctl --quiet is-active u.service &&\n"
                '  [ "$(date -d "$since" +%s)" -lt "$(stat -c %Y "$0")" ] && exit\n'
                "# At a boot its engine waits for it, and it for this.\n"
                "systemctl --no-block restart u.service\n",
            ),
        ),
        (
            StartService("h", "w", "u.service"),
            UndoRecord("service", "systemctl --no-block stop u.service\n"),
        ),
        (
            MoveStore("h", "w", "service"),
            UndoRecord(
                "engine",
                "rm -rf /var/lib/overweave/consul\n"
                "docker container inspect consul.before > /dev/null 2>&1 || exit 0\n"
                "docker rm -fv consul > /dev/null 2>&1\n"
                "docker rename consul.before consul && docker update --restart always consul > /dev/null "
                "|| exit\n"
                'sh "${0%/*}/take-back" start consul\n'
                "[ \"$(docker container inspect --format '{{.State.Running}}' consul)\" = true ]\n",
            ),
        ),
        (
            MoveStore("h", "w", "container"),
            UndoRecord(
                "engine",
                "! docker volume inspect overweave-consul > /dev/null 2>&1 || "
                "docker volume rm overweave-consul > /dev/null || exit\n"
                "systemctl --quiet enable overweave-consul.service && "
                "systemctl --no-block start overweave-consul.service\n",
            ),
        ),
        (
            WriteSecret("h", "w", "/a/b", Secret("s"), new_folder=True),
            UndoRecord("file", "rm -f /a/b /a/b.new\nrmdir $(dirname /a/b) 2> /dev/null\ntrue\n"),
        ),
        (WriteSecret("h", "w", "/a/b", Secret("s")), UndoRecord("file", "rm -f /a/b /a/b.new\ntrue\n")),
        (
            WriteSecret("h", "w", "/a/b", Secret("s"), there=True),
            UndoRecord("file", "[ ! -e /a/b.before ] || mv /a/b.before /a/b\n"),
        ),
        (RestartEngine("h", "w"), UndoRecord("restart", "true\n")),
        (RestartEngine("h", "w", same=True), UndoRecord("engine", "true\n")),
        (
            RestartEngine("h", "w", ("w", "db")),
            UndoRecord("restart", 'sh "${0%/*}/take-back" start w db\n'),
        ),
        (ProvideImage("h", "w", "i:1", ImageArchive("x")), UndoRecord("engine", _REMOVE_IMAGE.format("i:1"))),
        (
            RunContainer("h", "w", "c", {}, new_volumes=("v",)),
            UndoRecord(
                "engine",
                'sh "${0%/*}/take-back" remove container c "$0"\n'
                "! docker volume inspect v > /dev/null 2>&1 || docker volume rm v > /dev/null || exit\n",
            ),
        ),
        (
            RunContainer("h", "w", "c", {}, replace=True),
            UndoRecord(
                "engine",
                "docker container inspect c.before > /dev/null 2>&1 || exit 0\n"
                "docker rm -fv c > /dev/null 2>&1\n"
                "docker rename c.before c && docker update --restart always c > /dev/null || exit\n"
                'sh "${0%/*}/take-back" start c\n'
                "[ \"$(docker container inspect --format '{{.State.Running}}' c)\" = true ]\n",
            ),
        ),
        (StartContainer("h", "w", "c"), UndoRecord("engine", "docker stop c > /dev/null\n")),
        (AwaitLeader("h", "w"), None),
        (RemoveContainer("h", "w", "c"), None),
    ],
)
def test_each_plan_step_generates_shell_script_that_reverts_it_or_none(step, note):
    assert step.undo() == note


@pytest.fixture
def host(tmp_path):
    fake_host = FakeHost(Host("h", Access("10.0.0.1")), tmp_path)
    for folder in ("/etc/systemd/system/multi-user.target.wants", "/var/lib"):
        fake_host.path(folder).mkdir(parents=True)
    return fake_host


def read_host_files(host):
    root = host.path("/")
    return {
        str(p.relative_to(root)): p.read_text() if p.is_file() else p.is_symlink()
        for p in root.rglob("*")
        if not p.is_dir()
    }


def write_undo_record(host, step_or_record):
    record = step_or_record if isinstance(step_or_record, UndoRecord) else step_or_record.undo()
    host.do(undo.build_write_record_command(record))


def test_rollback_restores_original_file_and_deletes_undo_records(host):
    path = host.path("/etc/x.conf")
    path.write_text(HOSTILE)
    before = read_host_files(host)
    for content, previous in (("one", HOSTILE), ("two", "one"), ("three", "two")):
        write_undo_record(host, WriteFile("h", "w", str(path), content, previous))
        path.write_text(content)
    assert path.read_text() == "three"
    host.do(undo.build_rollback_command())
    assert read_host_files(host) == before
    assert not host.path("/var/lib/overweave").exists()


def test_rollback_restores_former_drop_in_name(host):
    former, path = host.path("/etc/90-x.conf"), host.path("/etc/zz-x.conf")
    former.write_text(HOSTILE)
    write_undo_record(host, WriteFile("h", "w", str(path), "new", HOSTILE, replaces=str(former)))
    former.unlink()
    path.write_text("new")
    host.do(undo.build_rollback_command())
    assert read_host_files(host) == {"etc/90-x.conf": HOSTILE}


def test_committed_changes_survive_rollback(host):
    path = host.path("/etc/x.conf")
    write_undo_record(host, WriteFile("h", "w", str(path), "new"))
    path.write_text("new")
    host.do(undo.build_commit_command())
    assert read_host_files(host) == {"etc/x.conf": "new"}
    host.do(undo.build_commit_command())
    host.do(undo.build_rollback_command())
    assert read_host_files(host) == {"etc/x.conf": "new"}


def test_rollback_scripts_are_saved_root_only_with_systemd_unit_that_runs_them_at_boot(host):
    write_undo_record(host, RestartEngine("h", "w"))
    notes = host.path(undo.UNDO_FOLDER)
    assert stat.S_IMODE(notes.stat().st_mode) == 0o700
    assert stat.S_IMODE(host.path(undo.UNIT).stat().st_mode) == 0o644
    assert host.path(undo.UNIT_LINK).is_symlink()
    unit = host.path(undo.UNIT).read_text()
    assert f"ExecStart=/bin/sh {undo.UNDO_FOLDER}/take-back boot {undo.UNIT} {undo.UNIT_LINK}\n" in unit
    assert f"ConditionPathExists={undo.UNDO_FOLDER}/take-back\n" in unit
    subprocess.run(["sh", "-n", notes / "take-back"], check=True)


def test_rollback_restarts_docker_only_if_the_reverted_changes_included_a_docker_restart(host):
    path = host.path("/etc/x.conf")
    write_undo_record(host, WriteFile("h", "w", str(path), "new"))
    host.do(undo.build_rollback_command())
    log = host.root / "systemctl.log"
    assert log.read_text() == "daemon-reload\n", "systemd may have read the unit with the file"
    write_undo_record(host, RestartEngine("h", "w"))
    host.do(undo.build_rollback_command())
    assert [line for line in log.read_text().splitlines() if line.startswith("st")] == [
        "stop docker.service",
        "start docker.service",
    ]


def test_failed_rollback_script_is_kept_and_run_again_by_next_rollback(host):
    write_undo_record(host, UndoRecord("file", "test -e may-go\n"))
    with pytest.raises(Exception, match="exit code 1"):
        host.do(undo.build_rollback_command())
    assert host.path(undo.UNDO_FOLDER).exists()
    host.do(change_script(": > may-go"))
    host.do(undo.build_rollback_command())
    assert not host.path(undo.UNDO_FOLDER).exists()


def test_retried_rollback_skips_completed_undo_records(host):
    write_undo_record(host, UndoRecord("file", "test -e may-go\n"))
    write_undo_record(host, UndoRecord("file", "echo once >> said\n"))
    for _ in range(2):
        with pytest.raises(Exception, match="exit code 1"):
            host.do(undo.build_rollback_command())
    # A note that is made meanwhile comes behind those that are left.
    write_undo_record(host, UndoRecord("file", "echo twice >> said; : > may-go\n"))
    host.do(undo.build_rollback_command())
    assert (host.root / "said").read_text() == "once\ntwice\n"
    assert not host.path(undo.UNDO_FOLDER).exists()


def test_rollback_scripts_that_need_docker_stay_pending_until_docker_responds(host):
    write_undo_record(host, UndoRecord("engine", "echo done >> said\n"))
    (host.root / "wont-start").touch()
    with pytest.raises(Exception, match="exit code 1"):
        host.do(undo.build_rollback_command())
    assert not (host.root / "said").exists()
    (host.root / "wont-start").unlink()
    host.do(undo.build_rollback_command())
    assert (host.root / "said").read_text() == "done\n"


def test_cleanup_script_runs_when_changes_are_committed_but_not_on_rollback(host):
    write_undo_record(host, UndoRecord("settle", "echo removed >> said\n"))
    host.do(undo.build_commit_command())
    assert (host.root / "said").read_text() == "removed\n"
    write_undo_record(host, UndoRecord("settle", "echo removed >> said\n"))
    host.do(undo.build_rollback_command())
    assert (host.root / "said").read_text() == "removed\n"
    assert not host.path(undo.UNDO_FOLDER).exists()


def test_committing_consul_switch_between_container_and_systemd_removes_old_installation():
    def settled(step):
        _, note = step.set_aside()
        assert note.kind == "settle"
        return [line.partition(" || ")[2].partition(" > ")[0] for line in note.text.splitlines()]

    assert settled(MoveStore("h", "w", "service", "consul:1")) == [
        "docker rm -fv consul.before",
        "docker volume rm overweave-consul",
        "docker rmi consul:1",
    ]
    assert len(settled(MoveStore("h", "w", "service"))) == 2, "an image that was there before stays"
    _, note = MoveStore("h", "w", "container").set_aside()
    assert "rm -rf /etc/systemd/system/overweave-consul.service /var/lib/overweave/consul\n" in note.text


def test_replaced_secret_is_backed_up_in_sibling_file_and_restored(host, tmp_path):
    path = tmp_path / "secret"
    path.write_text("old")
    step = WriteSecret("h", "w", str(path), Secret("new"), there=True)
    put_away, settle = step.set_aside()
    assert settle == UndoRecord("settle", f"rm -f {path}.before\n")
    for _ in range(2):
        # A second time, as after an interruption: what is there by then is not the earlier one.
        assert subprocess.run(put_away.words, check=False).returncode == 0
        path.write_text("new")
    assert (tmp_path / "secret.before").read_text() == "old"
    assert subprocess.run(["sh", "-c", step.undo().text], check=False).returncode == 0
    assert (path.read_text(), (tmp_path / "secret.before").exists()) == ("old", False)


def test_truncated_rollback_runner_script_is_rewritten_when_next_undo_step_is_saved(host):
    write_undo_record(host, UndoRecord("file", "echo first >> said\n"))
    (host.path(undo.UNDO_FOLDER) / "take-back").write_text("")
    write_undo_record(host, UndoRecord("file", "echo second >> said\n"))
    host.do(undo.build_rollback_command())
    assert (host.root / "said").read_text() == "second\nfirst\n"


def test_failure_to_save_rollback_script_raises_and_leaves_host_unchanged(host):
    host.path("/var/lib/overweave").write_text("in the way")
    with pytest.raises(Exception, match="overweave"):
        write_undo_record(host, RestartEngine("h", "w"))
    assert read_host_files(host) == {"var/lib/overweave": "in the way"}


def test_step_without_run_and_undo_cannot_be_instantiated():
    class Half(HostStep):
        def __str__(self):
            return "half a step"

    with pytest.raises(TypeError, match=r"abstract.*run.*undo"):
        Half("h", "w")


def test_custom_step_is_run_and_rolled_back(host):
    class Mark(HostStep):
        def __str__(self):
            return "leave a mark"

        def run(self, world):
            (host.root / "said").write_text("done\n")
            raise OverweaveError("and then it failed")

        def undo(self):
            return UndoRecord("file", "echo undone >> said\n")

    world = StepContext({"h": host}, None, FakeClock(), CancelFlag(), lambda host, text: None)
    with pytest.raises(OverweaveError, match="and then it failed"):
        apply(make_plan(Stage("marks", (Mark("h", "w"),), guarded=True)), world)
    assert (host.root / "said").read_text() == "done\nundone\n"


def test_swarm_undo_leaves_swarm_and_removes_node_on_manager():
    join = JoinSwarm("h", "w", "10.0.0.2", "m", ("10.0.0.1:2377",), manager=False)
    call = 'sh "${0%/*}/take-back"'
    assert join.undo() == UndoRecord("engine", f'{call} leave "$0" wait\n')
    assert join.undo_elsewhere() == ("m", UndoRecord("engine", f'{call} forget 10.0.0.2 "$0"\n'))
    begin = InitSwarm("m", "w", "10.0.0.1", 4789)
    assert begin.undo() == UndoRecord("engine", f'{call} leave "$0"\n')
    assert CreateNetwork("m", "w", "lan", {"Attachable": True}).undone_by(begin)
    assert not CreateNetwork("m", "w", "bridge", {}).undone_by(begin)


DOCKER_CONTAINER_STUB = """\
#!/bin/sh
case "$1 $2" in
"version ") ;;
"container inspect") cat "$ROOT/created" ;;
"rm -fv") echo "$3" >> "$ROOT/removed" ;;
*) exit 1 ;;
esac
"""


@pytest.mark.parametrize(
    ("hours", "removed"), [(-1, False), (0, True), (1, False)], ids=["before", "by it", "much later"]
)
def test_rollback_removes_only_container_created_by_step(host, hours, removed):
    """A container of that name may have been there before, and be the reason why the step failed."""
    (host.root / "bin" / "docker").write_text(DOCKER_CONTAINER_STUB)
    write_undo_record(host, RunContainer("h", "w", "app", {"Image": "x"}))
    created = datetime.now(UTC) + timedelta(hours=hours)
    (host.root / "created").write_text(f'"{created:%Y-%m-%dT%H:%M:%S.%f}123Z"\n')
    host.do(undo.build_rollback_command())
    assert (host.root / "removed").exists() is removed


def test_rollback_needs_no_date_that_reads_the_time_of_a_file(host):
    """That of older uutils ignores `-r`, and prints the present time."""
    host.add_stub("date", '#!/bin/sh\n[ "$1" != -r ] || shift 2\nexec /bin/date "$@"\n')
    (host.root / "bin" / "docker").write_text(DOCKER_CONTAINER_STUB)
    write_undo_record(host, RunContainer("h", "w", "app", {"Image": "x"}))
    created = datetime.now(UTC) - timedelta(minutes=1)
    for note in host.path(undo.UNDO_FOLDER).iterdir():
        os.utime(note, (created.timestamp() - 1,) * 2)
    (host.root / "created").write_text(f'"{created:%Y-%m-%dT%H:%M:%S}Z"\n')
    host.do(undo.build_rollback_command())
    assert (host.root / "removed").read_text() == "app\n"


DOCKER_NETWORK_STUB = """\
#!/bin/sh
case "$1 $2" in
"version ") ;;
"network inspect") [ -e "$ROOT/networks/$3" ] ;;
"network create")
  echo try >> "$ROOT/tries"
  [ "$(grep -c . "$ROOT/tries")" -gt 1 ] || { echo "network is unreachable" >&2; exit 1; }
  for name; do :; done
  echo "$*" > "$ROOT/networks/$name"
  ;;
*) exit 1 ;;
esac
"""


@pytest.mark.parametrize("there", [False, True])
def test_rollback_recreates_removed_network_only_when_missing(host, there):
    (host.root / "bin" / "docker").write_text(DOCKER_NETWORK_STUB)
    host.add_stub("sleep", "#!/bin/sh\n")
    network = host.root / "networks" / "lan"
    network.parent.mkdir()
    if there:
        network.touch()
    write_undo_record(host, RemoveNetwork("h", "w", "lan", FORMER_NETWORK))
    host.do(undo.build_rollback_command())
    created = "network create --driver overlay --subnet 10.9.0.0/24"
    if there:
        assert network.read_text() == ""
    else:
        assert network.read_text().startswith(created)
    assert (host.root / "tries").exists() is not there


DOCKER_SWARM_STUB = """\
#!/bin/sh
case "$1 $2" in
"version ") ;;
"info --format") echo "active $ROOT" ;;
"network inspect") echo gateway_ingress-sbox ;;
"swarm leave")
  echo try >> "$ROOT/tries"
  answer=$(sed -n "$(grep -c . "$ROOT/tries")p" "$ROOT/answers")
  [ "$answer" ] || exit 0
  echo "Error response from daemon: $answer" >&2
  exit 1
  ;;
esac
"""
DEADLINE_ERROR = "context deadline exceeded"
NOT_IN_SWARM_ERROR = "This node is not part of a swarm"


@pytest.mark.parametrize(
    ("answers", "tries", "left"),
    [
        ([], 1, True),
        ([DEADLINE_ERROR, DEADLINE_ERROR], 3, True),
        ([DEADLINE_ERROR, NOT_IN_SWARM_ERROR], 2, True),
        ([DEADLINE_ERROR] * 9, 4, False),
        (["no space left on device"] * 9, 1, False),
    ],
)
def test_rollback_retries_swarm_leave_only_on_deadline_errors(host, answers, tries, left):
    (host.root / "bin" / "docker").write_text(DOCKER_SWARM_STUB)
    (host.root / "answers").write_text("".join(f"{answer}\n" for answer in answers))
    write_undo_record(host, InitSwarm("h", "w", "10.0.0.1", 4789))
    (host.root / "swarm").mkdir()
    (host.root / "swarm" / "worker").touch()
    if left:
        host.do(undo.build_rollback_command())
    else:
        with pytest.raises(CommandFailed, match=answers[0]):
            host.do(undo.build_rollback_command())
    assert (host.root / "tries").read_text().count("try") == tries
