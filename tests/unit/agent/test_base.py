"""What all programs of the agent share, without root."""

import os
import socket
import struct

from hypothesis import given
from hypothesis import strategies as st

from overweave.agent.loop import Loop
from overweave.agent.packets import checksum, echo_request
from overweave.agent.path_mtu import probe, read_probe
from overweave.agent.protocol import words_of
from overweave.agent.sockets import attach_filter, received


def test_the_checksum_is_that_of_rfc_1071():
    assert checksum(bytes.fromhex("0001f203f4f5f6f7")) == 0x220D
    assert (checksum(b""), checksum(b"\xff\xff"), checksum(b"\x01")) == (0xFFFF, 0, 0xFEFF)


@given(st.binary(max_size=40), st.integers(80, 9000))
def test_an_echo_request_has_its_size_and_a_valid_checksum(body, size):
    packet = echo_request(body, size)
    assert (len(packet) + 20, checksum(packet)) == (size, 0)


def test_timers_fire_in_order_and_the_end_of_the_input_stops_the_loop():
    loop, seen = Loop(), []
    reading, writing = os.pipe()
    loop.on_line(lambda *words: seen.append(words), reading)
    loop.after(0.02, lambda: (os.write(writing, b"o\n\nthree\nno end"), os.close(writing)))
    loop.after(0.01, lambda: os.write(writing, b"one tw"))
    loop.run()
    os.close(reading)
    assert seen == [("one", "two"), ("three",)]


def test_a_socket_that_another_action_closed_is_not_read():
    loop, seen = Loop(), []
    one, two = socket.socketpair()

    def read():
        seen.append("read")
        loop.close(one)
        loop.close(two)
        loop.stop()

    for sock in (one, two):
        sock.send(b"x")
        loop.on_readable(sock, read)
    loop.run()
    assert seen == ["read"]


def test_a_filter_keeps_packets_from_a_socket():
    one, two = socket.socketpair(type=socket.SOCK_DGRAM)
    with one, two:
        attach_filter(two, [(0x30, 0, 0, 0), (0x15, 0, 1, ord("y")), (0x06, 0, 0, 100), (0x06, 0, 0, 0)])
        for data in (b"no", b"yes"):
            one.send(data)
        assert [data for data, _ in received(two)] == [b"yes"]


def test_only_lines_with_the_token_have_words():
    lines = (b"t ready now\r", b"Last login: t", b"", b"t", b"t \xff")
    assert [words_of("t", line) for line in lines] == [["ready", "now"], [], [], [], ["\ufffd"]]


def test_a_probe_of_the_path_mtu_counts_only_for_its_run_host_and_port():
    packet = b"\x45" + bytes(19) + struct.pack("!4H", 1, 51820, 0, 0) + probe("abcd", "1", "2", 1400)
    assert len(packet) == 1400
    assert read_probe(packet, "abcd", "2", 51820) == (1, 1400)
    for other in (("dcba", "2", 51820), ("abcd", "3", 51820), ("abcd", "2", 51821)):
        assert read_probe(packet, *other) is None
    assert [read_probe(packet[:size], "abcd", "2", 51820) for size in range(38)] == [None] * 38
