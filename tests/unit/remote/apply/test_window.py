"""The adaptive window that limits how many hosts join at once."""

import threading

import pytest
from tests.contract.fakes import FakeClock

from overweave.core.parallel import CancelFlag, run_parallel
from overweave.remote.apply.window import ConcurrencyWindow


def test_concurrency_limit_rises_when_hosts_finish_quickly_and_falls_when_they_are_slow():
    clock, widths = FakeClock(), []
    window = ConcurrencyWindow(clock, 5)
    for seconds in (1, 1, 1, 4, 9, 9, 9, 9):
        with window.acquire_slot():
            clock.pause(seconds)
        widths.append(window.width)
    assert widths == [4, 5, 5, 5, 4, 3, 2, 2]


def test_slow_operation_that_fails_does_not_lower_concurrency_limit():
    clock = FakeClock()
    window = ConcurrencyWindow(clock, 5)

    def time_out():
        clock.pause(20)
        raise TimeoutError

    with pytest.raises(TimeoutError), window.acquire_slot():
        time_out()
    assert window.width == 4


def test_number_of_hosts_processed_at_once_equals_concurrency_limit():
    window, together, inside = ConcurrencyWindow(FakeClock(), 3), threading.Barrier(3, timeout=20), set()

    def work(host):
        with window.acquire_slot():
            inside.add(host)
            together.wait()
            count = len(inside)
            together.wait()
            inside.remove(host)
        return count

    assert set(run_parallel(range(12), work, cancel=CancelFlag()).all().values()) == {3}
