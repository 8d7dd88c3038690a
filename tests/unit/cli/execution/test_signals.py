"""Tests that Ctrl-C at the worst moment is still delivered and leaves no lock held."""

from __future__ import annotations

import signal
import threading
import weakref
from contextlib import suppress

import pytest
from paramiko.buffered_pipe import BufferedPipe

from overweave.cli.execution.signals import install_interrupt_handlers
from overweave.core.errors import Interrupted
from overweave.core.parallel import CancelFlag, run_parallel

INTERRUPT_SIGNALS = (signal.SIGINT, signal.SIGTERM)


@pytest.fixture(autouse=True)
def handlers():
    before = {number: signal.signal(number, signal.default_int_handler) for number in INTERRUPT_SIGNALS}
    install_interrupt_handlers()
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


class SignalOnLockPipe(BufferedPipe):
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


@pytest.mark.parametrize("number", INTERRUPT_SIGNALS)
def test_signal_is_deferred_until_paramiko_releases_lock(number):
    pipe = SignalOnLockPipe(number)
    with pytest.raises(KeyboardInterrupt):
        pipe.feed(b"x")
    assert not pipe.lock.locked()


def test_deferred_signal_interrupts_paramiko_before_blocking_read():
    pipe = SignalOnLockPipe(signal.SIGINT)
    with pytest.raises(KeyboardInterrupt):
        pipe.read(1)
    assert not pipe.lock.locked()


def test_second_signal_interrupts_immediately():
    pipe = SignalOnLockPipe(*INTERRUPT_SIGNALS)
    with pytest.raises(KeyboardInterrupt):
        pipe.feed(b"x")
    assert pipe.lock.locked()


class SignalOnFinalize:
    def __del__(self):
        signal.raise_signal(signal.SIGINT)


@pytest.mark.parametrize(
    "collect",
    [lambda: bool(SignalOnFinalize()), lambda: weakref.finalize(set(), signal.raise_signal, signal.SIGINT)],
    ids=["__del__", "weakref"],
)
def test_sigint_during_finalizer_is_not_lost(collect):
    with pytest.raises(KeyboardInterrupt):
        collect()


def test_sigint_cancels_and_awaits_just_started_workers():
    cancel, begun, ended = CancelFlag(), set(), set()

    def work(item):
        begun.add(item)
        if not item:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        with suppress(Interrupted):
            cancel.pause(20)
        ended.add(item)

    with pytest.raises((Interrupted, KeyboardInterrupt)) as caught:
        run_parallel(range(32), work, cancel=cancel)
    assert (caught.type, ended) == (Interrupted, begun)


def test_ignored_sigint_stays_ignored():
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    install_interrupt_handlers()
    assert signal.getsignal(signal.SIGINT) is signal.SIG_IGN
