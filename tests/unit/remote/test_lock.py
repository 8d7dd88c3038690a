"""Tests the lock with its real program on fake hosts."""

from __future__ import annotations

import re
import threading
from concurrent import futures
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from copy import copy
from itertools import count
from pathlib import Path

import pytest
from tests.contract.fakes import FakeClock, FakeHost

from overweave.agent.model.labels import LOCK_PATH
from overweave.core.command import change_script
from overweave.core.errors import ConnectionProblem, OverweaveError, Refused
from overweave.core.model import Access, Host
from overweave.core.parallel import CancelFlag
from overweave.core.render import read_bundled_script
from overweave.core.waiting import SystemClock
from overweave.lab.waiting import wait_for
from overweave.remote import undo
from overweave.remote.audit import Run
from overweave.remote.host_lock import PROGRESS_BY_STATUS, ROLLBACK_SECONDS
from overweave.remote.lock import READER_WAIT_SECONDS, Locked, ReaderTurns, hold_fleet_lock
from overweave.remote.restart_lock import run_with_restart_lock
from overweave.remote.ssh.silence import SILENCE_SECONDS


class LockableFleet:
    def __init__(self, folder):
        self.folder = folder
        self.cancel = CancelFlag()
        self.clock = SystemClock(self.cancel)
        self.said = []
        self.runs = map(str, count())
        self.hosts = {
            name: FakeHost(Host(name, Access(f"10.0.0.{i}")), folder / name)
            for i, name in enumerate("abc", 1)
        }

    def hold(self, names="abc", *, who="kim@desk", task="deploy-overlay", wait=0.0, clock=None, changes=True):
        return hold_fleet_lock(
            self.only(names),
            Run(next(self.runs), who, "", "0.1.0", task),
            wait_seconds=wait,
            clock=clock or self.clock,
            cancel=self.cancel,
            progress=lambda host, what: self.said.append(what),
            changes=changes,
        )

    def read(self, names="abc", *, task="check", **more):
        return self.hold(names, task=task, changes=False, **more)

    def turns(self, task="preflight"):
        run = Run(next(self.runs), "kim@desk", "", "0.1.0", task)
        return ReaderTurns(run, self.clock, self.cancel, lambda host, what: self.said.append(what))

    def only(self, names):
        return {name: self.hosts[name] for name in names}

    def name_again(self, name, *others):
        """Give a machine more names, each with an address of its own."""
        for i, other in enumerate(others):
            self.hosts[other] = copy(self.hosts[name])
            self.hosts[other].host = Host(other, Access(f"10.0.1.{i}"))

    def is_free(self, name):
        try:
            with self.hold(name):
                return True
        except Locked:
            return False


@pytest.fixture
def fleet(tmp_path):
    return LockableFleet(tmp_path)


def start_lock_script(host, mode, *, patience=20, perl="/usr/bin/perl"):
    program = read_bundled_script("remote/came-from.sh") + read_bundled_script("remote/hold-lock.sh")
    program = program.replace("/usr/bin/perl", perl)
    return host.start(change_script(program, LOCK_PATH, "{}", str(patience), mode, "id", *undo.ROLLBACK_ARGV))


def try_lock(holding):
    """Return why the locks were refused, up to the holder's task, or an empty string if they were
    acquired."""
    try:
        with holding:
            return ""
    except Locked as e:
        return e.message.partition(" by kim")[0]


def test_lock_is_released_after_run(fleet):
    for _ in range(2):
        with fleet.hold() as held:
            assert sorted(held.streams) == ["a", "b", "c"]
            assert not fleet.is_free("b")
    assert fleet.is_free("b")
    assert not fleet.hosts["b"].path(f"{LOCK_PATH}.by").exists()


@pytest.mark.parametrize("perl", ["/usr/bin/perl", "/missing/perl"])
def test_host_answers_heartbeats_until_the_goodbye_with_or_without_perl(fleet, perl):
    with closing(start_lock_script(fleet.hosts["a"], "change", perl=perl)) as stream:
        assert stream.recv(100) == b"held\n"
        for sent, answer in ((b"b", b"."), (b"b", b"."), (b"q", b"")):
            stream.sendall(sent)
            assert stream.recv(100) == answer
    wait_for(lambda: fleet.is_free("a"), 10, "the release of the lock")


def test_lock_is_released_after_error(fleet):
    with pytest.raises(ZeroDivisionError), fleet.hold():
        raise ZeroDivisionError
    assert fleet.is_free("a")


def test_lock_conflict_names_holder_and_leaves_no_partial_locks(fleet):
    with fleet.hold("bc"), pytest.raises(Locked) as caught, fleet.hold("abc", who="other"):
        pass
    assert re.fullmatch(
        r"b, c in use: deploy-overlay by kim@desk from \S* ?since \d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC\n"
        r"  -> --wait-lock SECONDS waits for that run; the lock ends with it, even if its machine dies",
        str(caught.value),
    )
    assert fleet.is_free("a"), "it holds all or none"


@pytest.mark.parametrize(
    ("names", "twins"),
    [(("a", "nfs"), "a and nfs"), (("b", "c", "nfs", "a"), "nfs and a"), (("db", "b", "nfs"), "db and nfs")],
)
@pytest.mark.parametrize("changes", [True, False])
def test_locking_same_machine_under_two_names_is_refused_immediately(fleet, names, twins, changes):
    """Asked at the same time, the second name may still find the note of an earlier run."""
    fleet.name_again("a", "nfs", "db")
    with fleet.hold("a"):
        stale = fleet.hosts["a"].path(f"{LOCK_PATH}.by").read_text()
    fleet.hosts["a"].path(f"{LOCK_PATH}.by").write_text(stale)
    clock = FakeClock()
    with pytest.raises(Refused) as caught, fleet.hold(names, wait=100, clock=clock, changes=changes):
        pass
    assert str(caught.value) == f"{twins} are one machine\n  -> leave one of them out"
    assert clock.pauses == [], "waiting would not help"
    assert all(map(fleet.is_free, "abc"))


def test_cloned_machine_can_be_locked_despite_copied_lock_owner_file(fleet):
    """A machine that was cloned while a run had its lock has that run's note, and no lock."""
    with fleet.hold("a"):
        note = fleet.hosts["a"].path(f"{LOCK_PATH}.by").read_text()
        fleet.hosts["b"].path(LOCK_PATH).parent.mkdir(parents=True)
        fleet.hosts["b"].path(f"{LOCK_PATH}.by").write_text(note)
        with fleet.hold("b"):
            pass


@pytest.mark.parametrize("text", ["", "junk", "10.0.0.9 [1]", "10.0.0.9 {}", "x" * 5000, "\x1b[2J \x00"])
def test_lock_conflict_reports_unknown_owner_when_lock_owner_file_is_corrupt(fleet, text):
    with fleet.hold("a"):
        fleet.hosts["a"].path(f"{LOCK_PATH}.by").write_text(text)
        with pytest.raises(Locked) as caught, fleet.hold("a"):
            pass
    assert caught.value.message == "a in use: by an unknown run"


def test_waiting_run_acquires_lock_after_holder_ends(fleet):
    class Ends(FakeClock):
        """Time in which the other comes to its end."""

        def pause(self, seconds):
            super().pause(seconds)
            if len(self.pauses) == 3:
                other.__exit__(None, None, None)

    other = fleet.hold("a")
    other.__enter__()
    with fleet.hold("a", wait=100, clock=Ends()):
        assert [what.partition(" by ")[0] for what in fleet.said] == [
            "waiting for the lock: a in use: deploy-overlay"
        ]


def test_waiting_for_lock_times_out(fleet):
    clock = FakeClock()
    with fleet.hold("a"), pytest.raises(Locked), fleet.hold("a", wait=1, clock=clock):
        pass
    assert clock.now - clock.started >= 1


def write_pending_undo(fleet, name):
    """Write an undo record on a host, as in the middle of a run, and return the undo folder."""
    host = fleet.hosts[name]
    host.path(undo.UNIT_LINK).parent.mkdir(parents=True, exist_ok=True)
    host.do(undo.build_write_record_command(undo.UndoRecord("file", 'echo "back" >> "$0.log"\n')))
    return host.path(undo.UNDO_FOLDER)


def test_changes_of_crashed_lock_holder_are_rolled_back_before_lock_is_granted_again(fleet):
    held = fleet.hold("a")
    lock = held.__enter__()
    notes = write_pending_undo(fleet, "a")
    lock.streams["a"].close()
    with fleet.hold("a", wait=10):
        assert not notes.exists()
    lock.streams.clear()
    held.__exit__(None, None, None)


BLOCKING_SCRIPT = ': > "$ROOT/begun"; until [ -e "$ROOT/end" ]; do timeout 0.05 tail -f /dev/null; done; true'


def assert_next_run_waits(fleet, news, *, changes=True):
    """Assert that a run without --wait-lock reports ``news`` and waits while `BLOCKING_SCRIPT` runs on host
    a."""
    root = fleet.hosts["a"].root

    def run():
        with fleet.hold("a", changes=changes):
            return (root / "end").exists()

    with ThreadPoolExecutor(1) as pool:
        following = pool.submit(run)
        try:
            wait_for(lambda: fleet.said or following.done(), 30, "its first words")
        finally:
            (root / "end").touch()
        assert following.result()
    assert fleet.said[0] == news


@pytest.mark.parametrize("changes", [True, False])
def test_locking_waits_for_docker_restart_left_running_by_crashed_lock_holder(fleet, changes):
    host = fleet.hosts["a"]
    with ThreadPoolExecutor(1) as pool:
        with fleet.hold("a"):
            restart = pool.submit(run_with_restart_lock, host, change_script(BLOCKING_SCRIPT))
            wait_for((host.root / "begun").exists, 30, "the restart")
        assert_next_run_waits(fleet, "a run that died is still restarting the engine", changes=changes)
        restart.result()


def test_locking_waits_for_rollback_of_crashed_holder_but_fails_at_once_on_active_holder(fleet):
    host = fleet.hosts["a"]
    host.path(undo.UNIT_LINK).parent.mkdir(parents=True)
    with fleet.hold("a") as held:
        host.do(undo.build_write_record_command(undo.UndoRecord("file", BLOCKING_SCRIPT)))
        held.streams.pop("a").close()
    wait_for((host.root / "begun").exists, 30, "the rollback")
    assert_next_run_waits(fleet, "a run that died is still rolling back its changes")
    assert not host.path(undo.UNDO_FOLDER).exists()
    with fleet.hold("a"):
        assert not fleet.is_free("a")


def test_acquiring_lock_rolls_back_unfinished_changes_left_from_before_reboot(fleet):
    notes = write_pending_undo(fleet, "a")
    with fleet.hold("a"):
        assert not notes.exists()
    assert fleet.said == ["rolling back the unfinished changes of a run that died"]


def test_failed_lock_attempt_does_not_roll_back_pending_changes_of_current_holder(fleet):
    with fleet.hold("a"):
        notes = write_pending_undo(fleet, "a")
        assert not fleet.is_free("a")
        assert notes.exists()
        fleet.hosts["a"].do(undo.build_commit_command())


def test_missed_heartbeats_release_lock_and_roll_back(fleet):
    """A machine that lost its power closes no connection."""
    host = fleet.hosts["a"]
    stream = start_lock_script(host, "change", patience=1)
    try:
        assert stream.recv(100) == b"held\n"
        with futures.ThreadPoolExecutor(1) as pool:
            # A busy machine needs more than a second for this, so the beats go on meanwhile.
            prepared = pool.submit(lambda: (write_pending_undo(fleet, "a"), fleet.is_free("a")))
            while futures.wait([prepared], timeout=0.1).not_done:
                stream.sendall(b"b")
        notes, was_free = prepared.result()
        assert not was_free
        wait_for(lambda: fleet.is_free("a"), 10, "the end of a second without a beat")
        assert not notes.exists()
    finally:
        stream.close()


def get_lost_lock_error(held, host="a"):
    try:
        held.check(host)
    except ConnectionProblem as e:
        return str(e)
    return ""


LOST_LOCK_MESSAGE = (
    "a: this run has lost its lock on the host: their connection was silent for too long\n"
    "  -> run the same command again"
)


def test_lock_counts_as_lost_after_heartbeat_gap_until_a_heartbeat_is_answered_again(fleet):
    clock = FakeClock()
    with fleet.hold("a", clock=clock) as held:
        assert not get_lost_lock_error(held)
        clock.now += 15
        assert get_lost_lock_error(held) == LOST_LOCK_MESSAGE
        held.send_heartbeats()
        wait_for(lambda: not get_lost_lock_error(held), 10, "the answer to a beat")


def test_lock_is_lost_when_lock_script_exits(fleet):
    with fleet.hold("ab") as held:
        held.streams["a"].sendall(b"q")
        wait_for(lambda: get_lost_lock_error(held) == LOST_LOCK_MESSAGE, 10, "the end of the program")
        assert not get_lost_lock_error(held, "b")


def test_read_only_command_warns_of_crashed_commands_changes_without_rolling_them_back(fleet):
    notes = write_pending_undo(fleet, "a")
    with fleet.hold("a", changes=False):
        pass
    assert notes.exists()
    assert fleet.said == [
        "warning: a run that died left unfinished changes; the next deployment rolls them back first"
    ]


def test_locking_only_warns_when_changes_of_crashed_holder_cannot_be_rolled_back(fleet):
    host = fleet.hosts["a"]
    host.path(undo.UNIT_LINK).parent.mkdir(parents=True)
    host.do(undo.build_write_record_command(undo.UndoRecord("file", "false\n")))
    with fleet.hold("a"):
        pass
    assert fleet.said == [
        "rolling back the unfinished changes of a run that died",
        "warning: some changes of a run that died could not be rolled back; the next run tries again",
    ]


def test_flock_failure_is_reported_and_releases_other_hosts(fleet):
    path = fleet.hosts["b"].path(LOCK_PATH)
    path.mkdir(parents=True)
    with pytest.raises(OverweaveError) as caught, fleet.hold():
        pass
    assert str(caught.value) == (
        f"b: the host can't be locked: `flock` on {LOCK_PATH} failed\n"
        "  -> install util-linux (flock) and coreutils (timeout), and check that /run is writable"
    )
    assert fleet.is_free("a")


class SilentStream:
    """A stream to a program that says only its ``first`` words, while time passes."""

    def __init__(self, clock, first=b""):
        self.clock, self.first, self.timeout = clock, first, 0.0

    def settimeout(self, seconds):
        self.timeout = seconds

    def recv(self, size):
        if self.first:
            said, self.first = self.first, b""
            return said
        self.clock.now += self.timeout
        raise TimeoutError

    def sendall(self, data):
        pass

    def close(self):
        pass


def make_host_silent(fleet, clock, first):
    fleet.hosts["a"].start = lambda command: SilentStream(clock, first)


LOCK_QUERY_TASK = "answer whether another run has locked it"
ROLLBACK_TASK = "roll back the changes of a run that died"


@pytest.mark.parametrize(
    ("first", "seconds", "task"),
    [
        ("", SILENCE_SECONDS, LOCK_QUERY_TASK),
        ("left", SILENCE_SECONDS, LOCK_QUERY_TASK),
        ("back", ROLLBACK_SECONDS, ROLLBACK_TASK),
    ],
    ids=["from the start", "after its news", "taking back"],
)
def test_locking_unresponsive_host_times_out_with_host_name(fleet, first, seconds, task):
    clock = FakeClock()
    make_host_silent(fleet, clock, f"{first}\n".encode() if first else b"")
    with pytest.raises(OverweaveError) as caught, fleet.hold("a", clock=clock):
        pass
    assert str(caught.value) == (
        f"a: the host does not {task}: no answer for {seconds:g} s\n"
        "  -> log in with `ssh`: does it hang, or is its disk full? Then run the same command again"
    )
    assert clock.now - clock.started == seconds
    assert fleet.said == [*([PROGRESS_BY_STATUS[first]] if first else []), f"waiting for the host to {task}"]


def test_lock_release_stops_waiting_for_unresponsive_host(fleet):
    clock = FakeClock()
    make_host_silent(fleet, clock, b"held\n")
    with fleet.hold("a", clock=clock):
        before = clock.now
    assert clock.now - before == SILENCE_SECONDS
    assert fleet.said == ["waiting for the host to release its lock"]


def test_concurrent_readers_share_lock_and_leave_no_reader_files(fleet):
    inside = threading.Barrier(6)
    with fleet.hold():
        run_with_restart_lock(fleet.hosts["a"], change_script("true"))

    def read(_):
        with fleet.read() as held:
            inside.wait(60)
            return held.shared

    with ThreadPoolExecutor(inside.parties) as pool:
        assert all(pool.map(read, range(inside.parties)))
    assert fleet.said == []
    assert not list(fleet.hosts["b"].path(LOCK_PATH).parent.glob("lock.reader.*"))
    assert fleet.is_free("a")


def test_reader_is_refused_while_writer_holds_lock(fleet):
    with fleet.hold("b"):
        assert try_lock(fleet.read()) == "b in use: deploy-overlay"
    assert fleet.said == []


def test_writer_waits_for_readers_and_blocks_later_runs(fleet):
    with ThreadPoolExecutor(1) as pool:
        with fleet.read("bc"):
            change = pool.submit(try_lock, fleet.hold())
            wait_for(lambda: fleet.said, 30, "the change's first words")
            assert try_lock(fleet.read("c")) == "c in use: deploy-overlay"
            assert try_lock(fleet.hold("b", task="repair")) == "b in use: deploy-overlay"
            assert not change.done()
        assert change.result() == ""
    (message,) = fleet.said
    assert message.startswith("waiting for a read-only run to end: check by kim@desk from ")
    assert try_lock(fleet.read()) == ""


def test_writer_times_out_and_names_long_running_reader(fleet):
    class Hurried(FakeClock):
        def monotonic(self):
            return self.now + READER_WAIT_SECONDS * len(fleet.said)

    with fleet.read("a", task="bench-overlay"):
        assert try_lock(fleet.read("a")) == ""
        assert try_lock(fleet.hold("a", clock=Hurried())) == "a in use: bench-overlay"
        wait_for(lambda: not try_lock(fleet.read("a")), 10, "a way in for readers")


@pytest.mark.parametrize("closes", [True, False], ids=["killed", "lost its power"])
def test_writer_that_died_while_waiting_for_lock_does_not_block_readers(fleet, closes):
    with fleet.read("a"), closing(start_lock_script(fleet.hosts["a"], "change", patience=1)) as stream:
        assert stream.recv(5) == b"wait "
        if closes:
            stream.close()
        wait_for(lambda: not try_lock(fleet.read("a")), 10, "a way in for readers")


RELEASED_LOCK_SCRIPT = (Path(__file__).parents[2] / "released/hold-lock.sh").read_text()


def start_released_lock_script(host, mode):
    who = '{"who": "kim@desk", "since": "noon", "task": "doctor"}'
    program = read_bundled_script("remote/came-from.sh") + RELEASED_LOCK_SCRIPT
    return closing(host.start(change_script(program, LOCK_PATH, who, "20", mode, *undo.ROLLBACK_ARGV)))


@pytest.mark.parametrize("changes", [True, False])
@pytest.mark.parametrize("mode", ["change", "look"])
def test_locks_of_current_version_and_previous_release_exclude_each_other(fleet, changes, mode):
    host = fleet.hosts["a"]
    with fleet.hold("a", task="ours", changes=changes):
        try_lock(fleet.read("a"))
        with start_released_lock_script(host, mode) as stream:
            assert re.match(rb'busy .*"task": "ours"', stream.recv(4096))
    with start_released_lock_script(host, mode) as stream:
        assert stream.recv(100) == b"held\n"
        assert try_lock(fleet.hold("a", changes=changes)) == "a in use: doctor"


def test_network_measurement_lock_makes_other_measuring_command_wait_until_released(fleet):
    first = fleet.turns()

    def follow():
        with fleet.turns().take(fleet.only("abc")):
            return first.taken

    with ThreadPoolExecutor(1) as pool:
        with first.take(fleet.only("bc")):
            with first.take(fleet.only("b")):
                following = pool.submit(follow)
            wait_for(lambda: fleet.said, 30, "the other's first words")
            assert not following.done()
            assert fleet.is_free("b"), "a turn is not the lock"
        assert following.result() is False
    (message,) = fleet.said
    assert message.startswith("waiting for another run's measurement: preflight by kim@desk from ")


def test_network_measurement_lock_is_exclusive_and_deadlock_free_in_any_host_order(fleet):
    """Other addresses of the same machines turn the order round."""
    fleet.name_again("b", "b2")
    fleet.name_again("a", "-", "a2")
    inside = threading.Lock()

    def measure(names):
        with fleet.turns().take(fleet.only(names)), ExitStack() as stack:
            assert inside.acquire(blocking=False)
            stack.callback(inside.release)
            fleet.hosts["a"].do(change_script("true"))

    with ThreadPoolExecutor(4) as pool:
        runs = [pool.submit(measure, names) for names in (("a", "b"), ("b2", "a2")) * 2]
        try:
            assert [run.result(60) for run in runs] == [None] * 4
        finally:
            fleet.cancel.set()


def test_network_measurement_lock_refuses_same_machine_under_two_names(fleet):
    fleet.name_again("a", "nfs")
    with (
        pytest.raises(Refused, match="a and nfs are one machine"),
        fleet.turns().take(fleet.only(["a", "nfs"])),
    ):
        pass
