"""Tests that the output of a login shell before the mark is skipped, in any pieces and up to a limit."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.errors import ConnectionProblem
from overweave.remote.clients.http import SizeLimitedStream
from overweave.remote.ssh.login_noise import MAX_NOISE_BYTES, NoiseSkippingStream, make_mark, split_at_mark


class FakeChannel:
    closed = False

    def __init__(self, *pieces):
        self._pieces = list(pieces)
        self.taken = 0

    @property
    def eof_received(self):
        return not self._pieces

    def recv(self, size):
        if not self._pieces:
            return b""
        piece, rest = self._pieces[0][:size], self._pieces[0][size:]
        self._pieces[:1] = [rest] if rest else []
        self.taken += len(piece)
        return piece


def make_noise_error(noise):
    return ConnectionProblem(f"odd: {noise!r}")


def read_all(stream, size=7):
    found = b""
    while piece := stream.recv(size):
        assert len(piece) <= size
        found += piece
    return found


@given(st.binary(max_size=300), st.binary(max_size=300), st.integers(1, 50))
def test_login_banner_is_skipped_and_command_output_arrives_intact_in_any_chunk_size(noise, answer, step):
    mark = make_mark()
    data = noise + f"{mark}\n".encode() + answer
    channel = FakeChannel(*(data[i : i + step] for i in range(0, len(data), step)))
    stream = NoiseSkippingStream(channel, mark, make_noise_error)
    assert read_all(stream) == answer
    assert stream.eof_received
    assert split_at_mark(data, mark) == (noise, answer)


@pytest.mark.parametrize("said", [b"", b"This account is currently not available.\n", b"overweave-12\\\n"])
def test_shell_exiting_before_start_of_output_marker_raises_error_quoting_its_output(said):
    with pytest.raises(ConnectionProblem) as caught:
        NoiseSkippingStream(FakeChannel(*filter(None, [said])), "m\\\\", make_noise_error).recv(10)
    assert str(caught.value) == f"odd: {said!r}"


def test_endless_login_noise_is_aborted_at_limit():
    channel = FakeChannel(b"x" * MAX_NOISE_BYTES * 10)
    with pytest.raises(ConnectionProblem):
        NoiseSkippingStream(channel, "m", make_noise_error).recv(10)
    assert channel.taken < MAX_NOISE_BYTES * 2


def test_stream_reports_eof_only_after_buffer_is_drained():
    stream = NoiseSkippingStream(FakeChannel(b"m\nabc"), "m", make_noise_error)
    assert stream.recv(1) == b"a"
    assert not stream.eof_received
    assert stream.recv(9) == b"bc"
    assert stream.eof_received


def test_output_following_login_banner_can_be_read_as_a_file_object():
    stream = NoiseSkippingStream(FakeChannel(b"noise\nm\nHTTP/1.1 200 OK\r\nrest"), "m", make_noise_error)
    with SizeLimitedStream(stream).makefile("rb") as file:
        assert file.readline() == b"HTTP/1.1 200 OK\r\n"
        assert file.read() == b"rest"
