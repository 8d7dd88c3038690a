"""Tests the lock with its real program on fake hosts."""

from __future__ import annotations

import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from copy import copy
from itertools import count
from pathlib import Path

import pytest
from tests.contract.fakes import FakeClock, FakeHost

from overweave.core.command import change_script
from overweave.core.errors import ConnectionProblem, OverweaveError, Refused
from overweave.core.model import Access, Host
from overweave.core.parallel import Cancel
from overweave.core.render import script
from overweave.core.waiting import SystemClock
from overweave.lab.waiting import wait_for
from overweave.remote import undo
from overweave.remote.audit import Run
from overweave.remote.lock import (
    NEWS,
    PATH,
    READERS_SECONDS,
    ROLLBACK_SECONDS,
    Locked,
    Turns,
    do_restarting,
    hold,
)
from overweave.remote.ssh.silence import SILENCE_SECONDS


class Fleet:
    def __init__(self, folder):
        self.folder = folder
        self.cancel = Cancel()
        self.clock = SystemClock(self.cancel)
        self.said = []
        self.runs = map(str, count())
        self.hosts = {
            name: FakeHost(Host(name, Access(f"10.0.0.{i}")), folder / name)
            for i, name in enumerate("abc", 1)
        }

    def hold(self, names="abc", *, who="kim@desk", task="deploy-overlay", wait=0.0, clock=None, changes=True):
        return hold(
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
        return Turns(run, self.clock, self.cancel, lambda host, what: self.said.append(what))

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
    return Fleet(tmp_path)


def start_program(host, mode, *, patience=20):
    program = script("came-from.sh") + script("hold-lock.sh")
    return host.start(change_script(program, PATH, "{}", str(patience), mode, "id", *undo.ROLL_BACK))


def refusal(holding):
    """Why the locks are not given, up to the holder's task; "" if they are."""
    try:
        with holding:
            return ""
    except Locked as e:
        return e.message.partition(" by kim")[0]


def test_it_is_free_again_after_a_run(fleet):
    for _ in range(2):
        with fleet.hold() as held:
            assert sorted(held.streams) == ["a", "b", "c"]
            assert not fleet.is_free("b")
    assert fleet.is_free("b")
    assert not fleet.hosts["b"].path(f"{PATH}.by").exists()


def test_it_is_free_again_after_an_error(fleet):
    with pytest.raises(ZeroDivisionError), fleet.hold():
        raise ZeroDivisionError
    assert fleet.is_free("a")


def test_the_other_is_named(fleet):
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
def test_one_machine_under_two_names_is_refused_at_once(fleet, names, twins, changes):
    """Asked at the same time, the second name may still find the note of an earlier run."""
    fleet.name_again("a", "nfs", "db")
    with fleet.hold("a"):
        stale = fleet.hosts["a"].path(f"{PATH}.by").read_text()
    fleet.hosts["a"].path(f"{PATH}.by").write_text(stale)
    clock = FakeClock()
    with pytest.raises(Refused) as caught, fleet.hold(names, wait=100, clock=clock, changes=changes):
        pass
    assert str(caught.value) == f"{twins} are one machine\n  -> leave one of them out"
    assert clock.pauses == [], "waiting would not help"
    assert all(map(fleet.is_free, "abc"))


def test_clones_are_two_machines(fleet):
    """A machine that was cloned while a run had its lock has that run's note, and no lock."""
    with fleet.hold("a"):
        note = fleet.hosts["a"].path(f"{PATH}.by").read_text()
        fleet.hosts["b"].path(PATH).parent.mkdir(parents=True)
        fleet.hosts["b"].path(f"{PATH}.by").write_text(note)
        with fleet.hold("b"):
            pass


@pytest.mark.parametrize("text", ["", "junk", "10.0.0.9 [1]", "10.0.0.9 {}", "x" * 5000, "\x1b[2J \x00"])
def test_one_who_says_nothing_that_can_be_understood(fleet, text):
    with fleet.hold("a"):
        fleet.hosts["a"].path(f"{PATH}.by").write_text(text)
        with pytest.raises(Locked) as caught, fleet.hold("a"):
            pass
    assert caught.value.message == "a in use: by an unknown run"


def test_waiting_for_the_other(fleet):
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


def test_waiting_has_an_end(fleet):
    clock = FakeClock()
    with fleet.hold("a"), pytest.raises(Locked), fleet.hold("a", wait=1, clock=clock):
        pass
    assert clock.now - clock.started >= 1


def noted(fleet, name):
    """A change on a host that is noted and done, as in the middle of a run."""
    host = fleet.hosts[name]
    host.path(undo.LINK).parent.mkdir(parents=True, exist_ok=True)
    host.do(undo.write_record(undo.UndoRecord("file", 'echo "back" >> "$0.log"\n')))
    return host.path(undo.UNDO_FOLDER)


def test_a_run_that_died_is_taken_back_before_the_next(fleet):
    held = fleet.hold("a")
    lock = held.__enter__()
    notes = noted(fleet, "a")
    lock.streams["a"].close()
    with fleet.hold("a", wait=10):
        assert not notes.exists()
    lock.streams.clear()
    held.__exit__(None, None, None)


UNTIL_ENDED = ': > "$ROOT/begun"; until [ -e "$ROOT/end" ]; do timeout 0.05 tail -f /dev/null; done; true'


def next_run_waits(fleet, news, *, changes=True):
    """While `UNTIL_ENDED` runs on host a, without --wait-lock."""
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
def test_the_next_run_waits_for_the_engine_restart_of_one_that_died(fleet, changes):
    host = fleet.hosts["a"]
    with ThreadPoolExecutor(1) as pool:
        with fleet.hold("a"):
            restart = pool.submit(do_restarting, host, change_script(UNTIL_ENDED))
            wait_for((host.root / "begun").exists, 30, "the restart")
        next_run_waits(fleet, "a run that died is still restarting the engine", changes=changes)
        restart.result()


def test_the_next_run_waits_for_the_rollback_of_one_that_died_and_not_for_one_that_lives(fleet):
    host = fleet.hosts["a"]
    host.path(undo.LINK).parent.mkdir(parents=True)
    with fleet.hold("a") as held:
        host.do(undo.write_record(undo.UndoRecord("file", UNTIL_ENDED)))
        held.streams.pop("a").close()
    wait_for((host.root / "begun").exists, 30, "the rollback")
    next_run_waits(fleet, "a run that died is still rolling back its changes")
    assert not host.path(undo.UNDO_FOLDER).exists()
    with fleet.hold("a"):
        assert not fleet.is_free("a")


def test_what_a_run_before_the_last_boot_left_is_taken_back_first(fleet):
    notes = noted(fleet, "a")
    with fleet.hold("a"):
        assert not notes.exists()
    assert fleet.said == ["rolling back the unfinished changes of a run that died"]


def test_what_a_run_that_goes_on_has_noted_stays(fleet):
    with fleet.hold("a"):
        notes = noted(fleet, "a")
        assert not fleet.is_free("a")
        assert notes.exists()
        fleet.hosts["a"].do(undo.forget())


def test_a_host_misses_its_run(fleet):
    """A machine that lost its power closes no connection."""
    host = fleet.hosts["a"]
    stream = start_program(host, "change", patience=1)
    try:
        assert stream.recv(100) == b"held\n"
        notes = noted(fleet, "a")
        assert not fleet.is_free("a")
        wait_for(lambda: fleet.is_free("a"), 10, "the end of a second without a beat")
        assert not notes.exists()
    finally:
        stream.close()


def lost(held, host="a"):
    try:
        held.check(host)
    except ConnectionProblem as e:
        return str(e)
    return ""


LOST = (
    "a: this run has lost its lock on the host: their connection was silent for too long\n"
    "  -> run the same command again"
)


def test_a_run_that_was_not_heard_for_too_long_changes_nothing_more(fleet):
    clock = FakeClock()
    with fleet.hold("a", clock=clock) as held:
        assert not lost(held)
        clock.now += 15
        assert lost(held) == LOST
        held.beat()
        wait_for(lambda: not lost(held), 10, "the answer to a beat")


def test_a_lock_whose_program_has_ended_is_lost_at_once(fleet):
    with fleet.hold("ab") as held:
        held.streams["a"].sendall(b"q")
        wait_for(lambda: lost(held) == LOST, 10, "the end of the program")
        assert not lost(held, "b")


def test_one_who_only_looks_leaves_what_a_dead_run_left(fleet):
    notes = noted(fleet, "a")
    with fleet.hold("a", changes=False):
        pass
    assert notes.exists()
    assert fleet.said == [
        "warning: a run that died left unfinished changes; the next deployment rolls them back first"
    ]


def test_what_can_not_be_taken_back_is_told(fleet):
    host = fleet.hosts["a"]
    host.path(undo.LINK).parent.mkdir(parents=True)
    host.do(undo.write_record(undo.UndoRecord("file", "false\n")))
    with fleet.hold("a"):
        pass
    assert fleet.said == [
        "rolling back the unfinished changes of a run that died",
        "warning: some changes of a run that died could not be rolled back; the next run tries again",
    ]


def test_a_host_that_can_not_be_locked(fleet):
    path = fleet.hosts["b"].path(PATH)
    path.mkdir(parents=True)
    with pytest.raises(OverweaveError) as caught, fleet.hold():
        pass
    assert str(caught.value) == (
        f"b: the host can't be locked: `flock` on {PATH} failed\n"
        "  -> install util-linux (flock) and coreutils (timeout), and check that /run is writable"
    )
    assert fleet.is_free("a")


class Silent:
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


def silent_from(fleet, clock, first):
    fleet.hosts["a"].start = lambda command: Silent(clock, first)


ANSWER = "answer whether another run has locked it"
TAKE_BACK = "roll back the changes of a run that died"


@pytest.mark.parametrize(
    ("first", "seconds", "task"),
    [
        ("", SILENCE_SECONDS, ANSWER),
        ("left", SILENCE_SECONDS, ANSWER),
        ("back", ROLLBACK_SECONDS, TAKE_BACK),
    ],
    ids=["from the start", "after its news", "taking back"],
)
def test_a_host_that_does_not_answer_is_named_and_given_up(fleet, first, seconds, task):
    clock = FakeClock()
    silent_from(fleet, clock, f"{first}\n".encode() if first else b"")
    with pytest.raises(OverweaveError) as caught, fleet.hold("a", clock=clock):
        pass
    assert str(caught.value) == (
        f"a: the host does not {task}: no answer for {seconds:g} s\n"
        "  -> log in with `ssh`: does it hang, or is its disk full? Then run the same command again"
    )
    assert clock.now - clock.started == seconds
    assert fleet.said == [*([NEWS[first]] if first else []), f"waiting for the host to {task}"]


def test_a_host_that_does_not_release_its_lock_is_named_and_given_up(fleet):
    clock = FakeClock()
    silent_from(fleet, clock, b"held\n")
    with fleet.hold("a", clock=clock):
        before = clock.now
    assert clock.now - before == SILENCE_SECONDS
    assert fleet.said == ["waiting for the host to release its lock"]


def test_readers_that_come_at_once_all_get_in_and_leave_nothing(fleet):
    inside = threading.Barrier(6)
    with fleet.hold():
        do_restarting(fleet.hosts["a"], change_script("true"))

    def read(_):
        with fleet.read() as held:
            inside.wait(60)
            return held.shared

    with ThreadPoolExecutor(inside.parties) as pool:
        assert all(pool.map(read, range(inside.parties)))
    assert fleet.said == []
    assert not list(fleet.hosts["b"].path(PATH).parent.glob("lock.reader.*"))
    assert fleet.is_free("a")


def test_a_reader_is_refused_during_a_change(fleet):
    with fleet.hold("b"):
        assert refusal(fleet.read()) == "b in use: deploy-overlay"
    assert fleet.said == []


def test_a_change_waits_for_readers_and_nobody_overtakes_it(fleet):
    with ThreadPoolExecutor(1) as pool:
        with fleet.read("bc"):
            change = pool.submit(refusal, fleet.hold())
            wait_for(lambda: fleet.said, 30, "the change's first words")
            assert refusal(fleet.read("c")) == "c in use: deploy-overlay"
            assert refusal(fleet.hold("b", task="repair")) == "b in use: deploy-overlay"
            assert not change.done()
        assert change.result() == ""
    (said,) = fleet.said
    assert said.startswith("waiting for a read-only run to end: check by kim@desk from ")
    assert refusal(fleet.read()) == ""


def test_a_change_gives_up_on_a_reader_that_stays_and_names_it(fleet):
    class Hurried(FakeClock):
        def monotonic(self):
            return self.now + READERS_SECONDS * len(fleet.said)

    with fleet.read("a", task="bench-overlay"):
        assert refusal(fleet.read("a")) == ""
        assert refusal(fleet.hold("a", clock=Hurried())) == "a in use: bench-overlay"
        wait_for(lambda: not refusal(fleet.read("a")), 10, "a way in for readers")


@pytest.mark.parametrize("closes", [True, False], ids=["killed", "lost its power"])
def test_a_change_that_dies_while_it_waits_keeps_no_reader_out(fleet, closes):
    with fleet.read("a"), closing(start_program(fleet.hosts["a"], "change", patience=1)) as stream:
        assert stream.recv(5) == b"wait "
        if closes:
            stream.close()
        wait_for(lambda: not refusal(fleet.read("a")), 10, "a way in for readers")


RELEASED = (Path(__file__).parents[2] / "released/hold-lock.sh").read_text()


def released_version(host, mode):
    who = '{"who": "kim@desk", "since": "noon", "task": "doctor"}'
    program = script("came-from.sh") + RELEASED
    return closing(host.start(change_script(program, PATH, who, "20", mode, *undo.ROLL_BACK)))


@pytest.mark.parametrize("changes", [True, False])
@pytest.mark.parametrize("mode", ["change", "look"])
def test_a_released_version_excludes_and_is_excluded(fleet, changes, mode):
    host = fleet.hosts["a"]
    with fleet.hold("a", task="ours", changes=changes):
        refusal(fleet.read("a"))
        with released_version(host, mode) as stream:
            assert re.match(rb'busy .*"task": "ours"', stream.recv(4096))
    with released_version(host, mode) as stream:
        assert stream.recv(100) == b"held\n"
        assert refusal(fleet.hold("a", changes=changes)) == "a in use: doctor"


def test_a_turn_is_waited_for_and_ends_with_its_block(fleet):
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
    (said,) = fleet.said
    assert said.startswith("waiting for another run's measurement: preflight by kim@desk from ")


def test_turns_never_overlap_whatever_the_order_of_the_hosts(fleet):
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


def test_a_turn_on_one_machine_under_two_names_is_refused(fleet):
    fleet.name_again("a", "nfs")
    with (
        pytest.raises(Refused, match="a and nfs are one machine"),
        fleet.turns().take(fleet.only(["a", "nfs"])),
    ):
        pass
