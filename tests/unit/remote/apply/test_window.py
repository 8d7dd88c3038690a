"""How many hosts join at once."""

import threading

import pytest
from tests.contract.fakes import FakeClock

from overweave.core.parallel import Cancel, each
from overweave.remote.apply.window import Window


def test_it_grows_while_hosts_are_quick_and_shrinks_while_they_are_slow():
    clock, widths = FakeClock(), []
    window = Window(clock, 5)
    for seconds in (1, 1, 1, 4, 9, 9, 9, 9):
        with window.turn():
            clock.pause(seconds)
        widths.append(window.width)
    assert widths == [4, 5, 5, 5, 4, 3, 2, 2]


def test_hosts_that_fail_slowly_do_not_hold_the_others_up():
    clock = FakeClock()
    window = Window(clock, 5)

    def time_out():
        clock.pause(20)
        raise TimeoutError

    with pytest.raises(TimeoutError), window.turn():
        time_out()
    assert window.width == 4


def test_all_of_its_width_work_at_once_and_no_more():
    window, together, inside = Window(FakeClock(), 3), threading.Barrier(3, timeout=20), set()

    def work(host):
        with window.turn():
            inside.add(host)
            together.wait()
            count = len(inside)
            together.wait()
            inside.remove(host)
        return count

    assert set(each(range(12), work, cancel=Cancel()).all().values()) == {3}
