"""Tests of the project's only retry loop, with a fake clock."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeClock

from overweave.core.errors import DeadlineExceeded, Interrupted
from overweave.core.waiting import wait_until


def wait_three_seconds(condition, clock, **more):
    return wait_until(condition, what="nothing came", seconds=3, clock=clock, **more)


def test_truthy_result_is_returned_without_pause():
    clock = FakeClock()
    assert wait_three_seconds(lambda: "value", clock) == "value"
    assert clock.pauses == []


def test_backoff_grows_by_half_up_to_1_second_and_stops_at_deadline():
    clock, calls = FakeClock(), []
    with pytest.raises(DeadlineExceeded) as caught:
        wait_three_seconds(
            lambda: calls.append(clock.monotonic()), clock, host="h", hint="look", interval=0.4
        )
    assert str(caught.value) == "h: nothing came: not within 3 s\n  -> look"
    assert clock.pauses == pytest.approx([0.4, 0.6, 0.9, 1.0, 0.1])
    assert calls[0] == clock.started
    assert calls[-1] == pytest.approx(clock.started + 3), "it is asked once more at the deadline"


def test_backoff_respects_custom_maximum_pause():
    clock = FakeClock()
    with pytest.raises(DeadlineExceeded):
        wait_three_seconds(lambda: None, clock, interval=0.5, longest=0.6)
    assert clock.pauses == pytest.approx([0.5, 0.6, 0.6, 0.6, 0.6, 0.1])


def test_condition_met_at_deadline_succeeds():
    clock = FakeClock()
    assert wait_three_seconds(lambda: clock.monotonic() >= clock.started + 3 - 1e-9, clock) is True


def test_condition_is_checked_once_with_zero_timeout():
    assert wait_until(lambda: 1, what="x", seconds=0, clock=FakeClock()) == 1
    with pytest.raises(DeadlineExceeded, match=r"^x: not within 0 s$"):
        wait_until(lambda: 0, what="x", seconds=0, clock=FakeClock())


def test_slow_condition_is_not_retried_after_deadline():
    clock, calls = FakeClock(), []

    def slow():
        calls.append(1)
        clock.now += 5

    with pytest.raises(DeadlineExceeded):
        wait_three_seconds(slow, clock)
    assert len(calls) == 1


def test_exception_from_condition_or_pause_aborts_wait():
    with pytest.raises(ZeroDivisionError):
        wait_three_seconds(lambda: 1 / 0, FakeClock())
    clock = FakeClock(interrupt_after=2)
    with pytest.raises(Interrupted):
        wait_three_seconds(lambda: None, clock)
    assert len(clock.pauses) == 2
