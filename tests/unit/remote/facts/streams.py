"""Streams to fake programs that print what a test chooses."""

from __future__ import annotations

from tests.contract.fakes import FakeClock

from overweave.core.model import Access, Host


class ScriptedStream:
    """A stream that returns the given chunks. An exception among them is raised; a timeout advances the
    clock."""

    def __init__(self, chunks, clock, refuses=None):
        self.chunks, self.clock, self.refuses = iter(chunks), clock, refuses
        self.sent = b""
        self.open = True

    def settimeout(self, seconds):
        self.seconds = seconds

    def sendall(self, data):
        if self.refuses:
            raise self.refuses
        self.sent += data

    def recv(self, size):
        chunk = next(self.chunks, b"")
        if isinstance(chunk, TimeoutError):
            self.clock.now += self.seconds
        if isinstance(chunk, Exception):
            raise chunk
        return chunk

    def close(self):
        self.open = False
        if self.refuses:
            raise self.refuses


class ScriptedStreamHost:
    """A host whose program prints the given chunks. ``refuses`` is raised on sending to it and on closing."""

    def __init__(self, *chunks, name="host1", refuses=None):
        self.host = Host(name, Access("10.0.0.1"))
        self.clock = FakeClock()
        self.said = ScriptedStream(chunks, self.clock, refuses)

    def start(self, command):
        self.command = command
        return self.said
