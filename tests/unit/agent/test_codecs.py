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

from overweave.agent.capture import Packet
from overweave.agent.cleartext import describe_frame
from overweave.agent.dns import RECURSE, addresses_in, query
from overweave.agent.dns_server import AAAA, MX, PTR, A, build_answer, encode_name, parse_question
from overweave.agent.packets import PROBE_PORT, build_empty_datagram, checksum, echo_request
from overweave.agent.syn_probe import syn

NAMES = st.lists(st.text("abXY09_-", min_size=1, max_size=63), min_size=1, max_size=3).map(".".join)
KINDS, WORDS = st.sampled_from((A, AAAA, PTR, MX)), st.integers(0, 0xFFFF)
IPV4, IPV6 = st.ip_addresses(v=4), st.ip_addresses(network="2001:db8::/32")
ENDS = st.tuples(IPV4, IPV4) | st.tuples(IPV6, IPV6)


def wrap(ends, protocol, segment, ttl=64):
    """Return an IP packet, for which dpkt computes the checksums."""
    fields = {"src": ends[0].packed, "dst": ends[1].packed, "p": protocol, "data": segment}
    if ends[0].version == 4:
        return bytes(dpkt.ip.IP(ttl=ttl, **fields))
    return bytes(dpkt.ip6.IP6(hlim=ttl, nxt=protocol, plen=len(segment), **fields))


@given(WORDS, NAMES, KINDS)
def test_query_has_the_same_bytes_as_dnspythons(number, name, kind):
    assert query(number, name, RECURSE, kind) == dns.message.make_query(name, kind, id=number).to_wire()


@given(NAMES, KINDS, st.none() | st.integers(512, 4096))
def test_question_is_read_with_its_edns_size(name, kind, size):
    question = parse_question(dns.message.make_query(name, kind, payload=size).to_wire())
    assert (question.name, question.kind, question.room) == (encode_name(name), kind, size or 512)
    assert question.name + b"\0" == dns.name.from_text(name).canonicalize().to_wire()


@given(NAMES, st.sampled_from((A, AAAA)), st.sets(IPV4 | IPV6), st.integers(250, 600))
def test_answer_is_a_valid_response_and_is_truncated_only_if_full(name, kind, addresses, room):
    asked = dns.message.make_query(name, kind)
    records = {str(one): (A if one.version == 4 else AAAA, one.packed) for one in addresses}
    wire = build_answer(parse_question(asked.to_wire()), list(records.values()), room)
    response = dns.message.from_wire(wire)
    assert asked.is_response(response)
    assert response.rcode() == (dns.rcode.NOERROR if addresses else dns.rcode.NXDOMAIN)
    found = {one.address for one in response.resolve_chaining().answer or ()}
    wanted = {text for text, (its_kind, _) in records.items() if its_kind == kind}
    assert len(wire) <= room
    if response.flags & dns.flags.TC:
        assert found < wanted
        assert room - len(wire) < (16 if kind == A else 28)
    else:
        assert found == wanted


@given(NAMES, st.sets(IPV4.map(str), min_size=1), st.sets(IPV6.map(str), min_size=1))
def test_addresses_are_read_past_an_alias_and_without_additional_records(name, ipv4, ipv6):
    response, target = dns.message.make_response(dns.message.make_query(name, "A")), f"www.{name}."
    for owner, kind, values in ((f"{name}.", "CNAME", [target]), (target, "A", ipv4), (target, "AAAA", ipv6)):
        response.answer.append(dns.rrset.from_text(owner, 60, "IN", kind, *values))
    response.additional.append(dns.rrset.from_text("ns.", 60, "IN", "A", "192.0.2.53"))
    wire = response.to_wire(max_size=65535)
    assert (set(addresses_in(wire, A)), set(addresses_in(wire, AAAA))) == (ipv4, ipv6)


@given(st.binary())
@example(b"\xff\xff")
@example(b"\0\0\0")
def test_checksum_equals_dpkts(data):
    assert checksum(data) == dpkt.in_cksum(data)


@given(WORDS.filter(bool), WORDS, st.integers(28, 9000))
def test_echo_request_has_the_same_bytes_as_dpkts(identifier, number, size):
    echo = dpkt.icmp.ICMP.Echo(id=identifier, seq=number, data=bytes(size - 28))
    assert echo_request(number.to_bytes(2), size, identifier) == bytes(dpkt.icmp.ICMP(type=8, data=echo))


@given(ENDS, WORDS, WORDS, st.integers(0, 2**32 - 1), st.integers(24, 1500))
def test_syn_has_the_same_bytes_as_dpkts(ends, source, target, number, size):
    mss = bytes((dpkt.tcp.TCP_OPT_MSS, 4)) + (1200).to_bytes(2)
    tcp = dpkt.tcp.TCP(
        sport=source, dport=target, seq=number, off=6, win=8192, opts=mss, data=bytes(size - 24)
    )
    ours = syn((str(ends[0]), source), (str(ends[1]), target), number, size)
    assert ours == wrap(ends, socket.IPPROTO_TCP, tcp)[-size:]


@pytest.mark.parametrize("padding", [b"", b"ow"])
@given(st.tuples(IPV4, IPV4), WORDS)
def test_empty_datagram_has_the_same_bytes_as_dpkts(padding, ends, port):
    udp = dpkt.udp.UDP(sport=PROBE_PORT, dport=port, ulen=8, data=padding)
    ours = build_empty_datagram(*map(str, ends), port, deliverable=not padding)
    assert ours == wrap(ends, socket.IPPROTO_UDP, udp)[20:]


@given(ENDS, st.tuples(IPV4, IPV4), st.integers(0, 2**24 - 1), st.integers(1, 255), WORDS)
def test_captured_vxlan_packet_is_read_as_dpkt_built_it(outer, inner, vni, ttl, port):
    frames = {
        f"ip {inner[0]} {inner[1]} 6 {port}": dpkt.ip.IP(wrap(inner, 6, dpkt.tcp.TCP(dport=port))),
        f"arp {inner[0]} {inner[1]}": dpkt.arp.ARP(spa=inner[0].packed, tpa=inner[1].packed),
    }
    for description, content in frames.items():
        kind = dpkt.ethernet.Ethernet.get_type_rev(type(content))
        vxlan = (8 << 56 | vni << 8).to_bytes(8) + bytes(dpkt.ethernet.Ethernet(type=kind, data=content))
        wire = wrap(outer, socket.IPPROTO_UDP, dpkt.udp.UDP(dport=4789, data=vxlan), ttl)
        packet = Packet(wire)
        assert (packet.source, packet.target) == tuple(map(str, outer))
        assert (packet.ttl, packet.length, packet.port) == (ttl, len(wire), 4789)
        found_vni, *frame = packet.vxlan()
        assert (found_vni, describe_frame(*frame)) == (vni, description)
