"""The agent's own DNS and packet codecs agree with dnspython and dpkt."""

import socket

import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rrset
import dpkt
import hypothesis.strategies as st
import pytest
from hypothesis import example, given

from overweave.agent.linux.capture import IpPacket
from overweave.agent.linux.packets import (
    PROBE_PORT,
    build_echo_request,
    build_empty_datagram,
    compute_checksum,
)
from overweave.agent.probe.cleartext import describe_frame
from overweave.agent.probe.dns import RECURSE, build_dns_query, parse_answer_addresses
from overweave.agent.probe.syn import build_syn_segment
from overweave.agent.routed.dns_server import AAAA, MX, PTR, A, build_answer, encode_name, parse_question

NAMES = st.lists(st.text("abXY09_-", min_size=1, max_size=63), min_size=1, max_size=3).map(".".join)
RECORD_TYPES, UINT16 = st.sampled_from((A, AAAA, PTR, MX)), st.integers(0, 0xFFFF)
IPV4, IPV6 = st.ip_addresses(v=4), st.ip_addresses(network="2001:db8::/32")
ADDRESS_PAIRS = st.tuples(IPV4, IPV4) | st.tuples(IPV6, IPV6)


def build_ip_packet(ends, protocol, segment, ttl=64):
    """Return an IP packet, for which dpkt computes the checksums."""
    fields = {"src": ends[0].packed, "dst": ends[1].packed, "p": protocol, "data": segment}
    if ends[0].version == 4:
        return bytes(dpkt.ip.IP(ttl=ttl, **fields))
    return bytes(dpkt.ip6.IP6(hlim=ttl, nxt=protocol, plen=len(segment), **fields))


@given(UINT16, NAMES, RECORD_TYPES)
def test_dns_query_bytes_match_dnspython(number, name, kind):
    assert (
        build_dns_query(number, name, RECURSE, kind)
        == dns.message.make_query(name, kind, id=number).to_wire()
    )


@given(NAMES, RECORD_TYPES, st.none() | st.integers(512, 4096))
def test_dns_query_is_parsed_with_edns_size(name, kind, size):
    question = parse_question(dns.message.make_query(name, kind, payload=size).to_wire())
    assert (question.name, question.kind, question.room) == (encode_name(name), kind, size or 512)
    assert question.name + b"\0" == dns.name.from_text(name).canonicalize().to_wire()


@given(NAMES, st.sampled_from((A, AAAA)), st.sets(IPV4 | IPV6), st.integers(250, 600))
def test_dns_answer_is_valid_and_truncated_only_if_full(name, kind, addresses, room):
    request = dns.message.make_query(name, kind)
    records = {str(entry): (A if entry.version == 4 else AAAA, entry.packed) for entry in addresses}
    wire = build_answer(parse_question(request.to_wire()), list(records.values()), room)
    response = dns.message.from_wire(wire)
    assert request.is_response(response)
    assert response.rcode() == (dns.rcode.NOERROR if addresses else dns.rcode.NXDOMAIN)
    found = {entry.address for entry in response.resolve_chaining().answer or ()}
    wanted = {text for text, (record_kind, _) in records.items() if record_kind == kind}
    assert len(wire) <= room
    if response.flags & dns.flags.TC:
        assert found < wanted
        assert room - len(wire) < (16 if kind == A else 28)
    else:
        assert found == wanted


@given(NAMES, st.sets(IPV4.map(str), min_size=1), st.sets(IPV6.map(str), min_size=1))
def test_address_parser_skips_cname_and_additional_records(name, ipv4, ipv6):
    response, target = dns.message.make_response(dns.message.make_query(name, "A")), f"www.{name}."
    for owner, kind, values in ((f"{name}.", "CNAME", [target]), (target, "A", ipv4), (target, "AAAA", ipv6)):
        response.answer.append(dns.rrset.from_text(owner, 60, "IN", kind, *values))
    response.additional.append(dns.rrset.from_text("ns.", 60, "IN", "A", "192.0.2.53"))
    wire = response.to_wire(max_size=65535)
    assert (set(parse_answer_addresses(wire, A)), set(parse_answer_addresses(wire, AAAA))) == (ipv4, ipv6)


@given(st.binary())
@example(b"\xff\xff")
@example(b"\0\0\0")
def test_checksum_matches_dpkt(data):
    assert compute_checksum(data) == dpkt.in_cksum(data)


@given(UINT16.filter(bool), UINT16, st.integers(28, 9000))
def test_echo_request_bytes_match_dpkt(identifier, number, size):
    echo = dpkt.icmp.ICMP.Echo(id=identifier, seq=number, data=bytes(size - 28))
    assert build_echo_request(number.to_bytes(2), size, identifier) == bytes(
        dpkt.icmp.ICMP(type=8, data=echo)
    )


@given(ADDRESS_PAIRS, UINT16, UINT16, st.integers(0, 2**32 - 1), st.integers(24, 1500))
def test_syn_bytes_match_dpkt(ends, source, target, number, size):
    mss = bytes((dpkt.tcp.TCP_OPT_MSS, 4)) + (1200).to_bytes(2)
    tcp = dpkt.tcp.TCP(
        sport=source, dport=target, seq=number, off=6, win=8192, opts=mss, data=bytes(size - 24)
    )
    ours = build_syn_segment((str(ends[0]), source), (str(ends[1]), target), number, size)
    assert ours == build_ip_packet(ends, socket.IPPROTO_TCP, tcp)[-size:]


@pytest.mark.parametrize("padding", [b"", b"ow"])
@given(st.tuples(IPV4, IPV4), UINT16)
def test_empty_datagram_bytes_match_dpkt(padding, ends, port):
    udp = dpkt.udp.UDP(sport=PROBE_PORT, dport=port, ulen=8, data=padding)
    ours = build_empty_datagram(*map(str, ends), port, deliverable=not padding)
    assert ours == build_ip_packet(ends, socket.IPPROTO_UDP, udp)[20:]


@given(ADDRESS_PAIRS, st.tuples(IPV4, IPV4), st.integers(0, 2**24 - 1), st.integers(1, 255), UINT16)
def test_vxlan_packet_built_by_dpkt_is_parsed(outer, inner, vni, ttl, port):
    frames = {
        f"ip {inner[0]} {inner[1]} 6 {port}": dpkt.ip.IP(build_ip_packet(inner, 6, dpkt.tcp.TCP(dport=port))),
        f"arp {inner[0]} {inner[1]}": dpkt.arp.ARP(spa=inner[0].packed, tpa=inner[1].packed),
    }
    for description, content in frames.items():
        kind = dpkt.ethernet.Ethernet.get_type_rev(type(content))
        vxlan = (8 << 56 | vni << 8).to_bytes(8) + bytes(dpkt.ethernet.Ethernet(type=kind, data=content))
        wire = build_ip_packet(outer, socket.IPPROTO_UDP, dpkt.udp.UDP(dport=4789, data=vxlan), ttl)
        packet = IpPacket(wire)
        assert (packet.source, packet.target) == tuple(map(str, outer))
        assert (packet.ttl, packet.length, packet.port) == (ttl, len(wire), 4789)
        found_vni, *frame = packet.decode_vxlan()
        assert (found_vni, describe_frame(*frame)) == (vni, description)
