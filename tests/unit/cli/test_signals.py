"""Ctrl-C at the worst moments: it arrives, and leaves no lock held."""

from __future__ import annotations

import signal
import threading
import weakref
from contextlib import suppress

import pytest
from paramiko.buffered_pipe import BufferedPipe

from overweave.cli.signals import interrupt_safely
from overweave.core.errors import Interrupted
from overweave.core.parallel import Cancel, each

BOTH = (signal.SIGINT, signal.SIGTERM)


@pytest.fixture(autouse=True)
def handlers():
    before = {number: signal.signal(number, signal.default_int_handler) for number in BOTH}
    interrupt_safely()
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


class UnluckyPipe(BufferedPipe):
    """The buffer of a channel. Signals arrive just when paramiko has taken its lock."""

    def __init__(self, *numbers):
        super().__init__()
        self.numbers, self.lock, self._lock = numbers, self._lock, self

    def acquire(self):
        self.lock.acquire()
        for number in self.numbers:
            signal.raise_signal(number)

    def release(self):
        self.lock.release()


@pytest.mark.parametrize("number", BOTH)
def test_paramiko_ends_its_call_first(number):
    pipe = UnluckyPipe(number)
    with pytest.raises(KeyboardInterrupt):
        pipe.feed(b"x")
    assert not pipe.lock.locked()


def test_paramiko_does_not_begin_to_wait():
    pipe = UnluckyPipe(signal.SIGINT)
    with pytest.raises(KeyboardInterrupt):
        pipe.read(1)
    assert not pipe.lock.locked()


def test_a_second_signal_does_not_wait():
    pipe = UnluckyPipe(*BOTH)
    with pytest.raises(KeyboardInterrupt):
        pipe.feed(b"x")
    assert pipe.lock.locked()


class Finalized:
    def __del__(self):
        signal.raise_signal(signal.SIGINT)


@pytest.mark.parametrize(
    "collect",
    [lambda: bool(Finalized()), lambda: weakref.finalize(set(), signal.raise_signal, signal.SIGINT)],
    ids=["__del__", "weakref"],
)
def test_it_is_not_lost_in_a_finalizer(collect):
    with pytest.raises(KeyboardInterrupt):
        collect()


def test_work_that_has_just_begun_is_cancelled_and_waited_for():
    cancel, begun, ended = Cancel(), set(), set()

    def work(item):
        begun.add(item)
        if not item:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        with suppress(Interrupted):
            cancel.pause(20)
        ended.add(item)

    with pytest.raises((Interrupted, KeyboardInterrupt)) as caught:
        each(range(32), work, cancel=cancel)
    assert (caught.type, ended) == (Interrupted, begun)


def test_a_background_job_goes_on_ignoring_ctrl_c():
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    interrupt_safely()
    assert signal.getsignal(signal.SIGINT) is signal.SIG_IGN
