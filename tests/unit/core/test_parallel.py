"""Bounded parallel work: every host ends with its own value or its own error."""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from concurrent.futures import wait as futures_wait

import pytest

from overweave.core.errors import ConnectionProblem, FleetError, Interrupted, Refused
from overweave.core.parallel import CancelFlag, count_probe_rounds, run_parallel

TIMEOUT_SECONDS = 10


def test_results_keep_input_order():
    second_is_done = threading.Event()

    def work(item):
        if item == "a":
            assert second_is_done.wait(TIMEOUT_SECONDS)
        elif item == "b":
            second_is_done.set()
        if item == "c":
            raise Refused("no")
        return item.upper()

    outcome = run_parallel(["a", "c", "b"], work, cancel=CancelFlag())
    assert list(outcome.values.items()) == [("a", "A"), ("b", "B")]
    assert list(outcome.errors) == ["c"]


def test_concurrency_reaches_but_never_exceeds_configured_limit():
    width, running, peak, lock = 3, [0], [0], threading.Lock()
    together = threading.Barrier(width, timeout=TIMEOUT_SECONDS)

    def work(item):
        with lock:
            running[0] += 1
            peak[0] = max(peak[0], running[0])
        together.wait()
        with lock:
            running[0] -= 1

    run_parallel(range(12), work, cancel=CancelFlag(), width=width)
    assert peak[0] == width


def test_empty_input_yields_empty_result():
    assert run_parallel([], lambda item: item, cancel=CancelFlag()).all() == {}


def fail_unless_ok(item):
    if item != "ok":
        raise ConnectionProblem(f"{item} is gone", host=item)
    return item


def test_error_of_single_item_is_raised_unwrapped():
    with pytest.raises(ConnectionProblem, match=r"^a: a is gone$"):
        run_parallel(["a"], fail_unless_ok, cancel=CancelFlag()).all()


def test_multiple_errors_are_collected_in_fleet_error():
    outcome = run_parallel(["a", "ok", "b"], fail_unless_ok, cancel=CancelFlag())
    with pytest.raises(FleetError) as caught:
        outcome.all()
    assert str(caught.value) == "a: a is gone\nb: b is gone"
    assert caught.value.exit_code == 3
    assert outcome.values == {"ok": "ok"}


def test_single_error_among_several_hosts_gets_host_name():
    with pytest.raises(Refused, match=r"^b: no host set$"):
        run_parallel(
            ["a", "b"],
            lambda item: item == "a" or (_ for _ in ()).throw(Refused("no host set")),
            cancel=CancelFlag(),
        ).all()


def test_unexpected_exception_is_reraised_after_all_items_finish():
    ended = []

    def work(item):
        if item == 0:
            raise KeyError("bug")
        ended.append(item)

    with pytest.raises(KeyError, match="bug"):
        run_parallel(range(5), work, cancel=CancelFlag(), width=2)
    assert sorted(ended) == [1, 2, 3, 4]


def test_interruption_takes_precedence_over_errors():
    def work(item):
        raise Interrupted("interrupted") if item == "b" else Refused("no")

    with pytest.raises(Interrupted):
        run_parallel(["a", "b"], work, cancel=CancelFlag())


def is_main_thread_waiting():
    frame = sys._current_frames()[threading.main_thread().ident]
    while frame is not None:
        if frame.f_code is futures_wait.__code__:
            return True
        frame = frame.f_back
    return False


def test_ctrl_c_cancels_running_and_pending_work_and_raises_interrupted():
    cancel, begun, noticed, broken = CancelFlag(), [], [], []
    cancel.add_cancel_callback(lambda: broken.append(True))

    def work(item):
        begun.append(item)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not is_main_thread_waiting() and time.monotonic() < deadline:
            pass
        os.kill(os.getpid(), signal.SIGINT)
        try:
            cancel.pause(TIMEOUT_SECONDS)
        except Interrupted:
            noticed.append(item)
            raise

    before = time.monotonic()
    with pytest.raises(Interrupted) as caught:
        run_parallel(range(50), work, cancel=cancel, width=1)
    assert time.monotonic() - before < TIMEOUT_SECONDS / 2
    assert (begun, noticed, broken) == ([0], [0], [True])
    assert (str(caught.value), caught.value.exit_code) == ("interrupted", 130)


def test_cancel_flag_can_be_cleared_so_that_cleanup_work_can_run():
    cancel = CancelFlag()
    cancel.check()
    assert cancel.lift() is False
    cancel.set()
    with pytest.raises(Interrupted, match=r"^interrupted$"):
        cancel.check()
    assert cancel.lift() is True
    cancel.check()


def test_probing_takes_one_round_up_to_25_hosts_and_at_most_16_up_to_512_hosts():
    assert {count_probe_rounds(hosts) for hosts in range(1, 26)} == {1}
    assert max(count_probe_rounds(hosts) for hosts in range(1, 513)) == 16
