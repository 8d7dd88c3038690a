"""The relay to an engine's socket, tested between pipes and a local socket."""

from __future__ import annotations

import fcntl
import os
import random
import signal
import socket
import subprocess
import termios
import threading
from struct import unpack

import pytest

from overweave.lab.waiting import wait_for
from overweave.remote.ssh.relays import ENGINE_RELAY_SCRIPT, PERL
from overweave.remote.ssh.relays import load_relay_script as text_of

TIMEOUT_SECONDS = 20
LARGE_PAYLOAD = random.Random(1).randbytes(6 << 20)
"""More than all the buffers on the way hold."""
PIPE, PIECE = 1 << 16, 1 << 14
"""What a pipe holds, and what is taken out of a full one."""


@pytest.fixture
def server(tmp_path):
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "engine.sock"))
        listener.listen()
        listener.settimeout(TIMEOUT_SECONDS)
        yield listener


@pytest.fixture
def relay():
    """Yield a function that starts the relay with a socket path and a fallback command. No relay outlives the
    test."""
    started = []

    def start(path, *fallback, environment=None):
        process = subprocess.Popen(
            (PERL, "-e", text_of(ENGINE_RELAY_SCRIPT), str(path), *(fallback or ("false",))),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            env=environment,
            process_group=0,
        )
        started.append(process)
        return process

    yield start
    for process in started:
        process.stdin.close()
        process.stdout.close()
        process.kill()
        process.wait(TIMEOUT_SECONDS)


@pytest.fixture
def joined(server, relay):
    """A relay that runs, and the engine's end of its connection."""
    process = relay(server.getsockname())
    engine, _ = server.accept()
    engine.settimeout(TIMEOUT_SECONDS)
    with engine:
        yield process, engine


def read_bytes(receive, size):
    data = bytearray()
    while len(data) < size and (chunk := receive(1 << 16)):
        data += chunk
    return bytes(data)


def count_unread_bytes(process):
    """Return the number of bytes waiting in the process's stdout pipe."""
    (size,) = unpack("i", fcntl.ioctl(process.stdout, termios.FIONREAD, bytes(4)))
    return size


def list_live_group_processes(process):
    found = subprocess.run(
        ("ps", "-eo", "pgid=,stat="), capture_output=True, text=True, check=True
    ).stdout.splitlines()
    return [line for line in found if line.split()[0] == str(process.pid) and "Z" not in line.split()[1]]


def test_relay_is_full_duplex_with_slow_reader(joined):
    process, engine = joined

    def send():
        engine.sendall(LARGE_PAYLOAD[::-1])
        engine.shutdown(socket.SHUT_WR)

    # Nobody reads what the engine says until all was said to it.
    talker = threading.Thread(target=send, daemon=True)
    talker.start()
    sender = threading.Thread(target=lambda: process.stdin.write(LARGE_PAYLOAD), daemon=True)
    sender.start()
    assert read_bytes(engine.recv, len(LARGE_PAYLOAD)) == LARGE_PAYLOAD
    # Who is stopped in the middle of writing has written a part.
    wait_for(lambda: count_unread_bytes(process) >= PIPE - PIECE, TIMEOUT_SECONDS, "a full pipe")
    full = count_unread_bytes(process)
    begin = process.stdout.read(PIECE)
    wait_for(lambda: count_unread_bytes(process) > full - PIECE, TIMEOUT_SECONDS, "a part of what is written")
    os.killpg(process.pid, signal.SIGSTOP)
    assert os.WIFSTOPPED(os.waitpid(process.pid, os.WUNTRACED)[1])
    os.killpg(process.pid, signal.SIGCONT)
    assert begin + read_bytes(process.stdout.read, len(LARGE_PAYLOAD) - len(begin)) == LARGE_PAYLOAD[::-1]
    talker.join(TIMEOUT_SECONDS)
    sender.join(TIMEOUT_SECONDS)


def test_relay_delivers_response_after_stdin_closes(joined):
    process, engine = joined
    process.stdin.write(b"the end")
    process.stdin.close()
    assert read_bytes(engine.recv, 1 << 16) == b"the end"
    engine.sendall(b"heard")
    engine.shutdown(socket.SHUT_WR)
    assert process.stdout.read(99) == b"heard"
    assert process.wait(TIMEOUT_SECONDS) == 0


def test_relay_exits_when_engine_closes_connection(joined):
    process, engine = joined
    engine.sendall(b"last words")
    engine.close()
    assert read_bytes(process.stdout.read, 99) == b"last words"
    assert process.wait(TIMEOUT_SECONDS) == 0
    wait_for(
        lambda: not list_live_group_processes(process), TIMEOUT_SECONDS, "the end of all that was started"
    )


def test_relay_exits_when_client_disconnects(joined):
    process, engine = joined
    assert len(list_live_group_processes(process)) == 2
    process.stdout.close()
    process.stdin.close()
    assert engine.recv(99) == b""
    engine.close()
    process.wait(TIMEOUT_SECONDS)
    wait_for(
        lambda: not list_live_group_processes(process), TIMEOUT_SECONDS, "the end of all that was started"
    )


def test_relay_exits_when_stdout_is_closed(joined):
    process, engine = joined
    process.stdout.close()
    with pytest.raises(BrokenPipeError):
        engine.sendall(LARGE_PAYLOAD)
    process.wait(TIMEOUT_SECONDS)
    wait_for(
        lambda: not list_live_group_processes(process), TIMEOUT_SECONDS, "the end of all that was started"
    )


def test_relay_is_binary_safe_in_unicode_environment(server, relay):
    process = relay(server.getsockname(), environment={"PERL_UNICODE": "SD", "LC_ALL": "C.UTF-8"})
    engine, _ = server.accept()
    every = bytes(range(256))
    with engine:
        process.stdin.write(every)
        assert read_bytes(engine.recv, 256) == every
        engine.sendall(every)
        assert read_bytes(process.stdout.read, 256) == every


def test_relay_runs_fallback_when_socket_is_missing(tmp_path, relay):
    process = relay(tmp_path / "none.sock", "sh", "-c", 'echo "$1 $(cat)"', "sh", "another way")
    process.stdin.write(b"to go")
    process.stdin.close()
    assert read_bytes(process.stdout.read, 99) == b"another way to go\n"
    assert process.wait(TIMEOUT_SECONDS) == 0


def test_relay_exits_127_without_output_when_fallback_is_missing(tmp_path, relay):
    process = relay(tmp_path / "none.sock", "no-such-program", "word")
    assert read_bytes(process.stdout.read, 99) == b""
    assert process.wait(TIMEOUT_SECONDS) == 127
