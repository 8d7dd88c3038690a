"""Tests that a connection ends when the other end is silent, and not before."""

from __future__ import annotations

import socket
import sys

import paramiko
import pytest

from overweave.remote.ssh.silence import KEEPALIVE_INTERVALS, KeepaliveSocket, Silence

LOOK, LIMIT = 0.01, 0.06
"""Seconds of one look, as paramiko makes one after the other, and of silence."""


def retry_on_timeout(call, *arguments):
    while True:
        try:
            return call(*arguments)
        except TimeoutError:
            continue


def send_for_ever(watched):
    while True:
        retry_on_timeout(watched.send, bytes(1 << 16))


@pytest.fixture
def ends():
    near, far = socket.socketpair()
    with near, far:
        watched = KeepaliveSocket(near, LIMIT)
        watched.settimeout(LOOK)
        yield watched, far


def count_polls_until_silence(watched):
    """Return how many reads time out before the connection is declared dead."""
    for number in range(1000):
        with pytest.raises((TimeoutError, Silence)) as caught:
            watched.recv(1)
        if caught.type is Silence:
            return number
    return None


def test_silent_peer_gets_keepalives_then_times_out(ends):
    watched, _ = ends
    asked = []
    watched.watch(lambda: asked.append(True))
    assert count_polls_until_silence(watched) == round(LIMIT / LOOK) - 1
    assert len(asked) == KEEPALIVE_INTERVALS - 1


def test_any_received_data_resets_silence_timer(ends):
    watched, far = ends
    watched.watch(lambda: far.sendall(b"x"))
    for _ in range(5 * round(LIMIT / LOOK)):
        try:
            assert watched.recv(1) == b"x"
        except TimeoutError:
            continue


def test_inactivity_timeout_on_reads_does_not_apply_before_ssh_login(ends):
    watched, _ = ends
    for _ in range(2 * round(LIMIT / LOOK)):
        with pytest.raises(TimeoutError):
            watched.recv(1)


def test_send_times_out_when_peer_reads_nothing(ends):
    watched, _ = ends
    with pytest.raises(Silence, match=r"^\[Errno 103\] nothing could be sent for 0\.06 s$"):
        send_for_ever(watched)


def test_inactivity_timeout_error_has_errno_and_message_arguments_that_paramiko_expects():
    number, text = Silence("no answer").args
    assert f"{text} ({number:d})" == f"no answer ({number})"


@pytest.fixture
def command():
    """Makes a ProxyCommand of a Python program, which ends with the test."""
    proxies = []

    def start(program):
        proxies.append(paramiko.ProxyCommand(f'{sys.executable} -c "{program}"'))
        watched = KeepaliveSocket(proxies[-1], LIMIT)
        watched.settimeout(LOOK)
        return watched

    yield start
    for command in proxies:
        command.process.kill()
        command.process.communicate()


def test_exited_proxy_command_yields_eof(command):
    watched = command("print(12)")
    assert b"".join(iter(lambda: retry_on_timeout(watched.recv, 100), b"")) == b"12\n"


def test_send_times_out_when_proxy_command_reads_nothing(command):
    watched = command("import time; time.sleep(1000)")
    with pytest.raises(Silence):
        send_for_ever(watched)
