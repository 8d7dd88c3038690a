"""What all programs of the agent share, without root."""

import os
import socket
import struct

from hypothesis import given
from hypothesis import strategies as st

from overweave.agent.linux.packets import build_echo_request, compute_checksum
from overweave.agent.linux.sockets import attach_filter, read_pending_packets
from overweave.agent.probe.path_mtu import build_mtu_probe, parse_mtu_probe
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import parse_report_line


def test_checksum_follows_rfc_1071():
    assert compute_checksum(bytes.fromhex("0001f203f4f5f6f7")) == 0x220D
    assert (compute_checksum(b""), compute_checksum(b"\xff\xff"), compute_checksum(b"\x01")) == (
        0xFFFF,
        0,
        0xFEFF,
    )


@given(st.binary(max_size=40), st.integers(80, 9000))
def test_echo_request_has_requested_size_and_valid_checksum(body, size):
    packet = build_echo_request(body, size)
    assert (len(packet) + 20, compute_checksum(packet)) == (size, 0)


def test_loop_fires_timers_in_order_and_stops_at_end_of_input():
    loop, seen = EventLoop(), []
    reading, writing = os.pipe()
    loop.on_line(lambda *words: seen.append(words), reading)
    loop.call_later(0.02, lambda: (os.write(writing, b"o\n\nthree\nno end"), os.close(writing)))
    loop.call_later(0.01, lambda: os.write(writing, b"one tw"))
    loop.run()
    os.close(reading)
    assert seen == [("one", "two"), ("three",)]


def test_loop_skips_socket_closed_by_earlier_callback():
    loop, seen = EventLoop(), []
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


def test_bpf_filter_drops_non_matching_packets():
    sender, receiver = socket.socketpair(type=socket.SOCK_DGRAM)
    with sender, receiver:
        attach_filter(receiver, [(0x30, 0, 0, 0), (0x15, 0, 1, ord("y")), (0x06, 0, 0, 100), (0x06, 0, 0, 0)])
        for data in (b"no", b"yes"):
            sender.send(data)
        assert [data for data, _ in read_pending_packets(receiver)] == [b"yes"]


def test_agent_output_lines_not_prefixed_with_session_token_are_ignored():
    lines = (b"t ready now\r", b"Last login: t", b"", b"t", b"t \xff")
    assert [parse_report_line("t", line) for line in lines] == [["ready", "now"], [], [], [], ["\ufffd"]]


def test_path_mtu_probe_is_ignored_unless_token_receiver_and_port_match():
    packet = (
        b"\x45" + bytes(19) + struct.pack("!4H", 1, 51820, 0, 0) + build_mtu_probe("abcd", "1", "2", 1400)
    )
    assert len(packet) == 1400
    assert parse_mtu_probe(packet, "abcd", "2", 51820) == (1, 1400)
    for other in (("dcba", "2", 51820), ("abcd", "3", 51820), ("abcd", "2", 51821)):
        assert parse_mtu_probe(packet, *other) is None
    assert [parse_mtu_probe(packet[:size], "abcd", "2", 51820) for size in range(38)] == [None] * 38
