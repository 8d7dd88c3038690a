"""Connections through the real agent of `fab forward`, as a local process, to servers on loopback."""

from __future__ import annotations

import hashlib
import os
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from tests.oldest_python import PYTHON

from overweave.agent import multiplex
from overweave.agent.multiplex import CHUNK, DATA, GONE, HEADER, WINDOW, Link
from overweave.lab.waiting import wait_for
from overweave.remote.agent import bundle

pytestmark = pytest.mark.timeout(120)


class Ends:
    def __init__(self, server, container, agent):
        self.server, self.container, self.agent, self.gone = server, container, agent, threading.Event()
        self.link = Link(lambda size: os.read(agent.stdout.fileno(), size), self._write)
        self.reader = threading.Thread(target=self.link.run, args=(self._other,), daemon=True)
        self.reader.start()

    def _write(self, data):
        try:
            self.agent.stdin.write(data)
            self.agent.stdin.flush()
        except ValueError as e:
            # A connection may outlive the stream. A closed file raises this, and a link expects a socket.
            raise BrokenPipeError from e

    def _other(self, kind, _):
        if kind == GONE:
            self.gone.set()

    def connect(self):
        """The client's socket and the server's."""
        with socket.create_server(("127.0.0.1", 0)) as local:
            client = socket.create_connection(local.getsockname())
            accepted, _ = local.accept()
        channel = self.link.open()
        assert channel.refusal() is None
        threading.Thread(target=channel.carry, args=(accepted,), daemon=True).start()
        return client, self.server.accept()[0]


@pytest.fixture
def ends():
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        subprocess.Popen(("cat",), stdin=subprocess.PIPE) as container,
    ):
        # Nothing listens at the first address.
        arguments = ("token", str(container.pid), str(server.getsockname()[1]), "127.0.0.2", "127.0.0.1")
        words = (PYTHON, "-I", "-S", "-c", bundle("forward"), *arguments)
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as agent:
            assert os.read(agent.stdout.fileno(), 12) == b"token ready\n"
            made = Ends(server, container, agent)
            yield made
            agent.kill()
            made.reader.join()
            with suppress(BrokenPipeError):
                agent.stdin.close()


def read_all(sock):
    with sock.makefile("rb") as stream:
        return stream.read()


def send_all(sock, data):
    sock.sendall(data)
    sock.shutdown(socket.SHUT_WR)


@pytest.mark.parametrize("first", [0, 1])
def test_each_direction_carries_more_than_a_window_and_ends_by_itself(ends, first):
    pair, data = ends.connect(), os.urandom(3 * WINDOW + 1)
    with pair[0], pair[1], ThreadPoolExecutor(1) as pool:
        for sender in (first, 1 - first):
            pool.submit(send_all, pair[sender], data)
            assert hashlib.sha256(read_all(pair[1 - sender])).digest() == hashlib.sha256(data).digest()
    wait_for(lambda: not ends.link.channels, 30, "the connection is forgotten")


@pytest.mark.parametrize("first", [0, 1])
def test_a_peer_that_does_not_read_stops_its_sender_and_no_other_connection(ends, first):
    stuck, sent = ends.connect(), 0
    stuck[first].settimeout(0.5)
    with suppress(TimeoutError):
        while sent < 200 * WINDOW:
            sent += stuck[first].send(bytes(CHUNK))
    assert sent < 100 * WINDOW
    client, server = ends.connect()
    with client, server, stuck[0], stuck[1]:
        send_all(client, b"beside it")
        assert read_all(server) == b"beside it"
        stuck[first].shutdown(socket.SHUT_WR)
        assert len(read_all(stuck[1 - first])) == sent


@pytest.mark.parametrize("first", [0, 1])
def test_a_reset_arrives_as_one(ends, first):
    pair = ends.connect()
    multiplex.reset(pair[first])
    with pair[1 - first] as other, pytest.raises(ConnectionResetError):
        other.recv(1)


def test_a_killed_agent_resets_both_ends(ends):
    pair = ends.connect()
    ends.agent.kill()
    for sock in pair:
        with sock, pytest.raises(ConnectionResetError):
            sock.recv(1)
    assert ends.link.open().refusal() == ""


def test_a_closed_port_is_refused_with_the_reason(ends):
    ends.server.close()
    assert ends.link.open().refusal() == "Connection refused"
    assert not ends.link.channels


def test_the_agent_outlives_its_container_only_for_the_last_answer(ends):
    client, server = ends.connect()
    ends.container.kill()
    ends.container.wait()
    assert ends.gone.wait(30)
    with client, server:
        send_all(server, b"last words")
        assert read_all(client) == b"last words"
    assert ends.agent.wait(30) == 0


def test_the_agent_ends_with_its_input(ends):
    client, server = ends.connect()
    with client, server:
        ends.agent.stdin.close()
        assert ends.agent.wait(30) == 0


@pytest.mark.parametrize("size", [CHUNK, 1 << 31])
def test_a_host_that_ignores_the_limits_loses_the_link(size):
    frames = (HEADER.pack(DATA, 1, size), bytes(CHUNK))
    reads = []

    def read(_):
        reads.append(None)
        return frames[(len(reads) - 1) % 2]

    link = Link(read, len)
    link.open()
    link.run(print)
    assert link.ended
    assert len(reads) * CHUNK < 3 * WINDOW
