"""The packets and decisions of the proof, the captures and the probes, without root."""

import socket
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.agent import capture, dns
from overweave.agent.capture import ICMP, TCP, UDP, Packet
from overweave.agent.cleartext import describe_frame, gossip_type, second_interfaces
from overweave.agent.loop import Loop
from overweave.agent.packets import checksum
from overweave.agent.proof import Peer, warm_up_delays
from overweave.agent.sockets import attach_filter, received
from overweave.agent.syn_probe import syn
from overweave.agent.trace_capture import describe
from overweave.agent.trace_echo import is_about
from overweave.agent.transfer import PAYLOAD, Receiver, Sender, stream_of

TOKEN = "0123456789abcdef"


def ipv4(protocol, payload, offset=0):
    header = struct.pack("!BxH2xHBB2x", 0x45, 20 + len(payload), offset, 64, protocol)
    return header + bytes([10, 0, 0, 1, 10, 0, 0, 2]) + payload


def ipv6(protocol, payload):
    ends = b"".join(socket.inet_pton(socket.AF_INET6, address) for address in ("fd00::1", "fd00::2"))
    return struct.pack("!B3xHBB", 0x60, len(payload), protocol, 64) + ends + payload


def udp(port, data=b""):
    return struct.pack("!4H", 40000, port, 8 + len(data), 0) + data


def test_the_kernel_passes_what_any_filter_describes():
    to_vxlan = (capture.ip(version, UDP) + capture.to_port(4789) for version in (4, 6))
    wanted = [ipv4(ICMP, b"ping"), ipv4(UDP, udp(4789)), ipv6(UDP, udp(4789))]
    others = [ipv4(TCP, udp(4789)), ipv4(UDP, udp(53)), ipv4(UDP, udp(4789), offset=185), ipv6(ICMP, udp(1))]
    one, two = socket.socketpair(type=socket.SOCK_DGRAM)
    with one, two:
        attach_filter(two, capture.any_of(capture.ip(4, ICMP), *to_vxlan))
        for packet in (*others, *wanted):
            one.send(packet)
        assert [data for data, _ in received(two)] == wanted


def test_a_ping_is_found_plain_and_inside_vxlan_by_its_token():
    ping, token = ipv4(ICMP, b"\x08" + bytes(7) + b"12345678"), b"12345678"
    wrapped = ipv6(UDP, udp(4789, struct.pack("!II12xH", 8 << 24, 256 << 8, 0x800) + ping))
    assert describe(Packet(ping), token) == "request 36 64"
    assert describe(Packet(wrapped), token) == "request 36 64 fd00::1 fd00::2 256"
    assert describe(Packet(wrapped), b"87654321") == ""


@pytest.mark.parametrize(
    ("packet", "expected"),
    [
        (ipv4(UDP, udp(7946, b"\x00\x81\xa5SeqNo\x01")), 0),
        (ipv4(UDP, udp(7946, b"\x0c1234\x07abc")), 7),
        (ipv6(TCP, bytes(12) + b"\x50" + bytes(7) + b"\x06\x83\xa4Join"), 6),
        (ipv4(UDP, udp(7946, b"\x01\x82\xa5" + b"\xf3" * 30)), None),
        (ipv4(TCP, bytes(12) + b"\x50" + bytes(7) + b"\x0a\x83\xa4Join"), None),
        (ipv4(TCP, bytes(12) + b"\x50" + bytes(7)), None),
    ],
)
def test_gossip_has_a_type_only_in_clear(packet, expected):
    assert gossip_type(Packet(packet)) == expected


@given(st.sampled_from([b"", ipv4(UDP, b""), ipv4(TCP, b""), ipv6(UDP, b"")]), st.binary(max_size=80))
def test_arbitrary_bytes_are_decoded_and_are_not_ours(header, rest):
    packet = Packet(header + rest)
    assert gossip_type(packet) in (None, *range(14))
    assert describe_frame(*packet.vxlan()[1:]).split()[0] in ("arp", "ip", "type")
    assert describe(packet, bytes.fromhex(TOKEN)) == ""
    assert len(dns.addresses_in(rest)) <= len(rest) // 15


def test_ports_of_bonds_and_bridges_and_the_tunnel_are_second_interfaces():
    links = "1: lo: <UP>\n2: eth0@if9: <UP> bond_slave state\n3: eth1: <UP> vrf_slave table 1\n4: wg0: <UP>\n"
    assert (second_interfaces(links, "wg0"), second_interfaces(links, "")) == ([2, 4], [2])


def test_an_icmp_error_counts_only_for_our_own_request():
    message = b"\x03\x01" + bytes(6) + ipv4(ICMP, struct.pack("!B3xHH", 8, 77, 0))
    assert is_about(message, "10.0.0.2", 77)
    assert not is_about(message, "10.0.0.3", 77)
    assert not is_about(message, "10.0.0.2", 78)


def test_a_syn_has_the_checksum_of_ipv6s_pseudo_header():
    header = syn(("fd00::1", 40000), ("fd00::2", 80), 7)
    assert checksum(ipv6(TCP, b"")[8:] + struct.pack("!I3xB", len(header), TCP) + header) == 0
    assert struct.unpack_from("!HHI5xB", header) == (40000, 80, 7, 2)


def test_an_answer_has_its_a_records_as_far_as_they_are_whole():
    question = dns.query(1, "web.example.")
    records = [(5, b"\x01x\xc0\x0c"), (1, bytes([10, 0, 0, 1])), (28, bytes(16)), (1, bytes([10, 0, 0, 2]))]
    answer = question[:6] + b"\0\4" + question[8:]
    answer += b"".join(
        b"\xc0\x0c" + struct.pack("!HHIH", kind, 1, 9, len(data)) + data for kind, data in records
    )
    assert dns.addresses_in(answer) == ["10.0.0.1", "10.0.0.2"]
    assert dns.addresses_in(answer[:-1]) == ["10.0.0.1"]


@pytest.mark.parametrize(
    ("sent", "trips", "measured"),
    [(5, [0.001] * 5, True), (5, [0.001] * 4, False), (5, [0.1] * 5, False), (25, [0.1] * 25, True)],
)
def test_a_lossy_or_slow_path_gets_more_pings(sent, trips, measured):
    peer = Peer(1450, "10.0.0.2", "b", "1", "2", "icmp")
    peer.warm_since, peer.small.sent, peer.small.trips = 100.0, sent, trips
    assert peer.is_measured(100.5) is measured
    assert peer.is_measured(102.0)


def test_the_warm_up_lasts_until_the_timeout():
    assert 2.7 <= warm_up_delays(3.0)[-1] < 3.0


@pytest.mark.parametrize(("changed", "expected"), [(None, "ok"), (PAYLOAD - 1, "other bytes came")])
def test_a_stream_must_arrive_unchanged_to_its_last_byte(changed, expected):
    loop, stream, outcomes = Loop(), bytearray(stream_of(TOKEN)), []
    receiver = Receiver(loop, "127.0.0.1", TOKEN, bytes(stream))
    sender = Sender(loop, "127.0.0.1", receiver.port, 30)
    if changed:
        stream[changed] ^= 1

    def send_when_connected():
        if sender.outcome:
            sender.send(bytes(stream), outcomes.append, lambda: None)
        else:
            loop.after(0, send_when_connected)

    def stop_when_closed():
        if outcomes and not receiver.clients:
            loop.stop()
        loop.after(0.001, stop_when_closed)

    send_when_connected()
    stop_when_closed()
    loop.run()
    loop.close(receiver.listener)
    assert (len(stream), outcomes) == (PAYLOAD, [expected])
