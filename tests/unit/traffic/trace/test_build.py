"""The hops of a traced path. A single fault marks exactly the hop where it is."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.traffic.trace.sides import (
    HOSTS_BY_ADDRESS,
    OVERLAY,
    mac,
    make_host_namespace,
    make_link,
    make_namespace,
    make_overlay_namespace,
    make_sandbox,
    make_side,
    make_trace_end,
    with_link,
    without_link,
)

from overweave.core.command import CommandResult, query
from overweave.remote.facts.docker.containers import ContainerEndpoint
from overweave.remote.facts.net import firewall
from overweave.remote.facts.net.namespaces import FdbEntry, Neighbour
from overweave.remote.firewall.remedy import NOT_PERSISTENT_COMMENT
from overweave.traffic.trace.build import (
    add_capture_results,
    add_echo_results,
    get_max_packet_size,
    identify_shared_network,
    list_capture_namespaces,
    note_late_entries,
    trace_path,
)
from overweave.traffic.trace.capture import Capture, CapturedPacket
from overweave.traffic.trace.echo import EchoCount, EchoResult
from overweave.traffic.trace.ends import PathEnd
from overweave.traffic.trace.facts import PathHost, RouteTo
from overweave.traffic.trace.model import HopKind, Trace, TracedNetwork

ECHO_OK = EchoResult(EchoCount(3, 3, 0.1), EchoCount(1, 1, 0.1), 1450)
ECHO_LOST = EchoResult(EchoCount(5, 0), EchoCount(4, 0), 1450)
ECHO_SMALL_ONLY = EchoResult(EchoCount(3, 3, 0.1), EchoCount(4, 0), 1450)
NSENTER_HOST1 = "nsenter --net=/var/run/docker/netns/1-df8f31cc76"
NSENTER_HOST2 = "nsenter --net=/var/run/docker/netns/2-df8f31cc76"
NSENTER_WEB = "nsenter --net=/proc/101/ns/net"


def trace_forward_path(first=None, second=None):
    return trace_path(
        first or make_trace_end(1), second or make_trace_end(2), OVERLAY, known=HOSTS_BY_ADDRESS
    )


def list_hop_problems(found):
    """Return the hop kind, host, symptom and fix of each problem on a path."""
    return [(h.kind, h.space.host, p.seen, p.fix) for h in found.hops for p in h.problems]


def test_hops_in_a_namespace_that_is_not_found_are_left_out_and_not_blamed():
    first = make_trace_end(1)
    found = trace_forward_path(replace(first, side=replace(first.side, overlay=None)))
    assert list_hop_problems(found) == []
    assert [h.kind.value for h in found.hops if h.space.host == "host1"] == [
        "container",
        "interface",
        "underlay",
    ]


def test_healthy_path_lists_every_hop_without_problems():
    found = trace_forward_path()
    assert list_hop_problems(found) == []
    assert [(h.space.host, h.kind.value, h.name) for h in found.hops] == [
        ("host1", "container", "web"),
        ("host1", "interface", "eth0"),
        ("host1", "veth", "veth2"),
        ("host1", "bridge", "br0"),
        ("host1", "vxlan", "vxlan0"),
        ("host1", "neighbour row", "10.211.0.2"),
        ("host1", "forwarding row", mac(2)),
        ("host1", "underlay", "eth0"),
        ("host2", "underlay", "eth0"),
        ("host2", "vxlan", "vxlan0"),
        ("host2", "bridge", "br0"),
        ("host2", "veth", "veth2"),
        ("host2", "interface", "eth0"),
        ("host2", "container", "db"),
    ]
    assert [h.name for h in found.hops if h.wire] == [
        *("eth0", "veth2", "vxlan0", "eth0"),
        *("eth0", "vxlan0", "veth2", "eth0"),
    ]
    assert get_max_packet_size(make_trace_end(1)) == 1450


def trace_with_changed_source(**more):
    """Trace the path with some facts of host1 overridden."""
    return trace_forward_path(first=make_trace_end(1, make_side(1, **more)))


def trace_with_changed_target(**more):
    return trace_forward_path(second=make_trace_end(2, make_side(2, **more)))


def make_overlay_with(n, **more):
    return replace(make_overlay_namespace(n), **more)


def override_sandbox(n, changed):
    return {"sandboxes": {f"{n}" * 64: changed}}


FAULTS = {
    "the container's interface is down": (
        lambda: trace_with_changed_source(
            **override_sandbox(1, with_link(make_sandbox(1), "eth0", up=False, carrier=False)),
            overlay=with_link(make_overlay_namespace(1), "veth2", carrier=False),
        ),
        (HopKind.INTERFACE, "host1"),
        "eth0 is down",
        f"`{NSENTER_WEB} ip link set eth0 up` on host1; `docker restart web` on host1 recreates it, "
        "with its routes",
    ),
    "no interface": (
        lambda: trace_with_changed_source(**override_sandbox(1, without_link(make_sandbox(1), "eth0"))),
        (HopKind.INTERFACE, "host1"),
        f"no interface has the MAC {mac(1)} or the address 10.211.0.1",
        "`docker restart web` on host1 recreates it",
    ),
    "another address": (
        lambda: trace_with_changed_source(
            **override_sandbox(1, with_link(make_sandbox(1), "eth0", addresses=("10.9.9.9/16",)))
        ),
        (HopKind.INTERFACE, "host1"),
        "its address is 10.9.9.9/16, but the engine gave 10.211.0.1",
        "`docker restart web` on host1 recreates it",
    ),
    "another MAC": (
        lambda: trace_with_changed_source(
            **override_sandbox(1, with_link(make_sandbox(1), "eth0", mac=mac(99)))
        ),
        (HopKind.INTERFACE, "host1"),
        f"its MAC is {mac(99)}, but the engine gave {mac(1)}",
        "`docker restart web` on host1 recreates it",
    ),
    "no route in the sandbox": (
        lambda: trace_with_changed_source(**override_sandbox(1, replace(make_sandbox(1), routes=()))),
        (HopKind.INTERFACE, "host1"),
        "the route to 10.211.0.2 goes by nothing, not by eth0",
        "`docker restart web` on host1 recreates it",
    ),
    "a route by another interface": (
        lambda: trace_with_changed_source(
            **override_sandbox(1, replace(make_sandbox(1), routes=make_sandbox(1).routes[:1]))
        ),
        (HopKind.INTERFACE, "host1"),
        "the route to 10.211.0.2 goes by eth1, not by eth0",
        "`docker restart web` on host1 recreates it",
    ),
    "veth out of the bridge": (
        lambda: trace_with_changed_source(overlay=with_link(make_overlay_namespace(1), "veth2", master="")),
        (HopKind.VETH, "host1"),
        "veth2 is plugged into nothing, not into br0",
        f"`{NSENTER_HOST1} ip link set veth2 master br0` on host1",
    ),
    "veth down": (
        lambda: trace_with_changed_target(overlay=with_link(make_overlay_namespace(2), "veth2", up=False)),
        (HopKind.VETH, "host2"),
        "veth2 is down",
        f"`{NSENTER_HOST2} ip link set veth2 up` on host2",
    ),
    "no veth": (
        lambda: trace_with_changed_source(overlay=without_link(make_overlay_namespace(1), "veth2")),
        (HopKind.VETH, "host1"),
        "the other end of eth0 is not in overlay 1-df8f31cc76",
        "`docker restart web` on host1 recreates the pair",
    ),
    "a link in its place": (
        lambda: trace_with_changed_source(overlay=with_link(make_overlay_namespace(1), "veth2", peer=77)),
        (HopKind.VETH, "host1"),
        "the other end of eth0 is not in overlay 1-df8f31cc76",
        "`docker restart web` on host1 recreates the pair",
    ),
    "bridge down": (
        lambda: trace_with_changed_source(overlay=with_link(make_overlay_namespace(1), "br0", up=False)),
        (HopKind.BRIDGE, "host1"),
        "br0 is down",
        f"`{NSENTER_HOST1} ip link set br0 up` on host1",
    ),
    "vxlan down": (
        lambda: trace_with_changed_target(
            overlay=with_link(make_overlay_namespace(2), "vxlan0", up=False), listens=frozenset()
        ),
        (HopKind.VXLAN, "host2"),
        "vxlan0 is down, and its neighbour entries went with it",
        f"`{NSENTER_HOST2} ip link set vxlan0 up` on host2",
    ),
    "another VNI": (
        lambda: trace_with_changed_target(overlay=with_link(make_overlay_namespace(2), "vxlan0", vni=300)),
        (HopKind.VXLAN, "host2"),
        "VNI 300, UDP 4789; host1 sends VNI 256, UDP 4789",
        "recreate overweave, or restart the engine whose device is left over",
    ),
    "no neighbour row": (
        lambda: trace_with_changed_source(
            overlay=make_overlay_with(1, neighbours=(Neighbour("10.211.0.2", "", "vxlan0", False),))
        ),
        (HopKind.NEIGHBOUR, "host1"),
        "there is no entry for 10.211.0.2: host1 does not know its MAC",
        f"`{NSENTER_HOST1} ip neigh replace 10.211.0.2 lladdr {mac(2)} dev vxlan0 nud permanent` on host1",
    ),
    "a stale neighbour row": (
        lambda: trace_with_changed_source(
            overlay=make_overlay_with(1, neighbours=(Neighbour("10.211.0.2", mac(77), "vxlan0", True),))
        ),
        (HopKind.NEIGHBOUR, "host1"),
        f"the entry says {mac(77)}, but db on host2 has {mac(2)}",
        f"`{NSENTER_HOST1} ip neigh replace 10.211.0.2 lladdr {mac(2)} dev vxlan0 nud permanent` on host1",
    ),
    "no forwarding row": (
        lambda: trace_with_changed_source(overlay=make_overlay_with(1, forwarding=())),
        (HopKind.FORWARDING, "host1"),
        f"there is no entry for {mac(2)}: the frame has nowhere to go",
        f"`{NSENTER_HOST1} bridge fdb replace {mac(2)} dev vxlan0 dst 10.0.0.2 self permanent` on host1",
    ),
    "a forwarding row that was learned": (
        lambda: trace_with_changed_source(
            overlay=make_overlay_with(1, forwarding=(FdbEntry(mac(2), "vxlan0", "10.0.0.2", False),))
        ),
        (HopKind.FORWARDING, "host1"),
        "the entry was learned from a packet and expires after minutes; the engine made none",
        f"`{NSENTER_HOST1} bridge fdb replace {mac(2)} dev vxlan0 dst 10.0.0.2 self permanent` on host1",
    ),
    "a wrong forwarding row": (
        lambda: trace_with_changed_source(
            overlay=make_overlay_with(1, forwarding=(FdbEntry(mac(2), "vxlan0", "10.0.0.3", True),))
        ),
        (HopKind.FORWARDING, "host1"),
        "the entry points to 10.0.0.3 (host3), but db is on host2 (10.0.0.2)",
        f"`{NSENTER_HOST1} bridge fdb replace {mac(2)} dev vxlan0 dst 10.0.0.2 self permanent` on host1",
    ),
    "a second, stale forwarding row": (
        lambda: trace_with_changed_source(
            overlay=make_overlay_with(
                1,
                forwarding=(
                    FdbEntry(mac(2), "vxlan0", "10.9.9.9", False),
                    FdbEntry(mac(2), "vxlan0", "10.0.0.2", True),
                ),
            )
        ),
        (HopKind.FORWARDING, "host1"),
        "the entry points to 10.9.9.9, but db is on host2 (10.0.0.2)",
        f"`{NSENTER_HOST1} bridge fdb del {mac(2)} dev vxlan0 dst 10.9.9.9 self` on host1",
    ),
    "a blackhole": (
        lambda: trace_with_changed_source(
            routes={"10.0.0.2": RouteTo("", "", "", problem="Invalid argument")}
        ),
        (HopKind.UNDERLAY, "host1"),
        "a blackhole route drops what goes to 10.0.0.2",
        "`ip route get 10.0.0.2` on host1 must name an interface; see `ip route show table all`",
    ),
    "no route": (
        lambda: trace_with_changed_source(
            routes={"10.0.0.2": RouteTo("", "", "", problem="Network is unreachable")}
        ),
        (HopKind.UNDERLAY, "host1"),
        "no route to 10.0.0.2: the kernel says Network is unreachable",
        "`ip route get 10.0.0.2` on host1 must name an interface; see `ip route show table all`",
    ),
    "an address of its own": (
        lambda: trace_with_changed_source(routes={"10.0.0.2": RouteTo("lo", "", "10.0.0.2", local=True)}),
        (HopKind.UNDERLAY, "host1"),
        "10.0.0.2 is an address of host1 itself, and should be one of host2",
        "`ip route get 10.0.0.2` on host1 must name an interface; see `ip route show table all`",
    ),
    "card down": (
        lambda: trace_with_changed_target(own=with_link(make_host_namespace(2), "eth0", carrier=False)),
        (HopKind.UNDERLAY, "host2"),
        "eth0 has no carrier: its other end is down or gone",
        "bring its other end up",
    ),
    "no socket": (
        lambda: trace_with_changed_target(listens=frozenset({53})),
        (HopKind.UNDERLAY, "host2"),
        "no socket takes UDP 4789",
        "restart the engine of host2, or recreate the network",
    ),
    "advertises what it does not have": (
        lambda: trace_forward_path(
            first=make_trace_end(
                1,
                make_side(
                    1,
                    routes={"10.0.9.9": RouteTo("eth0", "10.0.0.254", "10.0.0.1")},
                    overlay=make_overlay_with(1, forwarding=(FdbEntry(mac(2), "vxlan0", "10.0.9.9", True),)),
                ),
            ),
            second=make_trace_end(2, make_side(2, vtep="10.0.9.9")),
        ),
        (HopKind.UNDERLAY, "host2"),
        "host2 does not have the address 10.0.9.9 that its engine advertises",
        "deploy with the right `advertise` for it in the inventory",
    ),
    "a small vxlan": (
        lambda: trace_with_changed_source(overlay=with_link(make_overlay_namespace(1), "vxlan0", mtu=1300)),
        (HopKind.VXLAN, "host1"),
        "MTU 1300: eth0 sends up to 1450 bytes; large packets die here",
        f"`{NSENTER_HOST1} ip link set vxlan0 mtu 1450` on host1",
    ),
    "a VPN": (
        lambda: trace_with_changed_target(
            own=with_link(make_host_namespace(2), "eth0", mtu=1280, kind="tun")
        ),
        (HopKind.UNDERLAY, "host2"),
        "MTU 1280: eth0 sends up to 1450 bytes and 50 bytes around them; large packets die here",
        "recreate the network with the MTU option 1280: eth0 is a tunnel, and the path below it has no room "
        "for more",
    ),
    "a small card": (
        lambda: trace_with_changed_target(own=with_link(make_host_namespace(2), "eth0", mtu=1400)),
        (HopKind.UNDERLAY, "host2"),
        "MTU 1400: eth0 sends up to 1450 bytes and 50 bytes around them; large packets die here",
        "`ip link set eth0 mtu 1500` on host2, or recreate the network with the MTU option 1400",
    ),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_single_fault_marks_only_affected_hop_with_fix(fault):
    make, (kind, host), seen, fix = FAULTS[fault]
    assert list_hop_problems(make()) == [(kind, host, seen, fix)]


def parse_iptables_facts(text):
    empty = [CommandResult(query("true"), 0, "", "")] * 2
    version = CommandResult(query("iptables"), 0, "iptables v1.8.7 (nf_tables)", "")
    return firewall.question.parse([version, CommandResult(query("iptables"), 0, text, ""), *empty, *empty])


RULES = """\
*filter
:INPUT ACCEPT [0:0]
:FORWARD ACCEPT [0:0]
:OUTPUT ACCEPT [0:0]
{0}
COMMIT
"""


@pytest.mark.parametrize(
    ("n", "rule", "told", "fix"),
    [
        (1, "-A OUTPUT -p udp -m udp --dport 4789 -j DROP", "to 10.0.0.2", "OUTPUT -p udp -d 10.0.0.2"),
        (2, "-A INPUT -p udp -m udp --dport 4789 -j DROP", "from 10.0.0.1", "INPUT -p udp -s 10.0.0.1"),
    ],
)
def test_firewall_rule_dropping_vxlan_marks_underlay_hop(n, rule, told, fix):
    changed = {"firewall": parse_iptables_facts(RULES.format(rule))}
    assert list_hop_problems(
        trace_with_changed_source(**changed) if n == 1 else trace_with_changed_target(**changed)
    ) == [
        (
            HopKind.UNDERLAY,
            f"host{n}",
            f"`{rule}` (iptables) drops UDP 4789 {told}",
            f"`iptables -I {fix} --dport 4789 -j ACCEPT{NOT_PERSISTENT_COMMENT}` on host{n}",
        )
    ]
    # The other way round it drops nothing.
    back = trace_path(
        make_trace_end(2), make_trace_end(1, make_side(1, **changed)), OVERLAY, known=HOSTS_BY_ADDRESS
    )
    assert n == 2 or list_hop_problems(back) == []


def test_firewall_rule_with_uncertain_match_is_not_blamed():
    rule = "-A INPUT -p udp -m udp --dport 4789 -m length --length 0:9000 -j DROP"
    assert (
        list_hop_problems(trace_with_changed_target(firewall=parse_iptables_facts(RULES.format(rule)))) == []
    )


def test_longest_prefix_route_wins_regardless_of_order():
    routes = make_sandbox(1).routes
    assert (
        list_hop_problems(
            trace_with_changed_source(**override_sandbox(1, replace(make_sandbox(1), routes=routes[::-1])))
        )
        == []
    )


# --- one host


def make_bridge_ends(rules="", **changed):
    """Return the trace ends of two containers on docker0."""
    network_id = "b" * 64
    eths = {
        n: make_link("eth0", 10 * n, mac=mac(n), peer=10 * n + 1, addresses=(f"172.17.0.{n}/16",), mtu=1500)
        for n in (1, 2)
    }
    route = make_sandbox(1).routes[1]
    boxes = {
        f"{n}" * 64: make_namespace(
            f"/proc/{100 + n}/ns/net", n, [eth], routes=[replace(route, destination="172.17.0.0/16")]
        )
        for n, eth in eths.items()
    }
    links = [
        make_link("docker0", 3, "bridge", addresses=("172.17.0.254/16",)),
        *(make_link(f"veth{n}", 10 * n + 1, peer=10 * n, master="docker0", mtu=1500) for n in (1, 2)),
    ]
    host_side = PathHost(
        "host1",
        make_namespace("host", 9, links),
        None,
        boxes,
        "10.0.0.1",
        firewall=parse_iptables_facts(RULES.format(rules)),
    )
    host_side = replace(host_side, **changed)
    ends = []
    for n in (1, 2):
        endpoint = ContainerEndpoint("bridge", network_id, "e", f"172.17.0.{n}", 16, mac(n), "172.17.0.254")
        trace_end = make_trace_end(n, host_side, host="host1", endpoints=(endpoint,))
        ends.append(PathEnd(trace_end.container, endpoint, host_side))
    return ends


def test_same_host_bridge_path_has_no_vxlan_or_underlay_hops():
    first, second = make_bridge_ends()
    network = identify_shared_network(first, second)
    assert network == TracedNetwork("bridge", "b" * 64, "bridge")
    found = trace_path(first, second, network, known={})
    assert [h.name for h in found.hops] == ["web", "eth0", "veth1", "docker0", "veth2", "eth0", "db"]
    assert list_hop_problems(found) == []
    assert identify_shared_network(make_trace_end(1), make_trace_end(2)) == OVERLAY


def test_icc_drop_rule_is_reported_as_problem_at_bridge_hop():
    rule = "-A FORWARD -i docker0 -o docker0 -j DROP"
    first, second = make_bridge_ends(rules=rule)
    found = trace_path(first, second, identify_shared_network(first, second), known={})
    ((kind, _, seen, _),) = list_hop_problems(found)
    assert kind is HopKind.BRIDGE
    assert (
        seen == "`-i docker0 -o docker0 -j DROP`: the engine keeps the containers of bridge from each other"
    )


def test_cross_network_isolation_rule_is_not_blamed():
    first, second = make_bridge_ends(rules="-A FORWARD ! -i docker0 -o docker0 -j DROP")
    assert (
        list_hop_problems(trace_path(first, second, identify_shared_network(first, second), known={})) == []
    )


def test_macvlan_driver_is_detected_from_interface_kind():
    first, _ = make_bridge_ends()
    boxes = {
        key: replace(its, links=tuple(replace(x, kind="macvlan") for x in its.links))
        for key, its in first.side.sandboxes.items()
    }
    ends = make_bridge_ends(sandboxes=boxes)
    assert identify_shared_network(*ends).driver == "macvlan"


# --- real packets


def make_trace(echo_there=ECHO_OK, echo_back=ECHO_OK, **sides):
    first, second = make_trace_end(1, sides.get("first")), make_trace_end(2, sides.get("second"))
    made = Trace(
        "web on host1",
        "db on host2",
        "overweave",
        "overlay",
        trace_path(first, second, OVERLAY, known=HOSTS_BY_ADDRESS),
        trace_path(second, first, OVERLAY, known=HOSTS_BY_ADDRESS),
    )
    return add_echo_results(made, echo_there, echo_back)


def test_trace_passes_only_if_no_hop_has_problems_and_pings_are_answered():
    assert make_trace().ok
    assert not make_trace(echo_back=ECHO_SMALL_ONLY).ok
    assert not make_trace(echo_there=ECHO_LOST).arrives
    small = make_trace(first=make_side(1, overlay=with_link(make_overlay_namespace(1), "vxlan0", mtu=1300)))
    assert small.arrives
    assert not small.ok


def test_neighbour_entry_that_appears_only_after_first_packet_is_not_an_error():
    before = make_trace(first=make_side(1, overlay=make_overlay_with(1, neighbours=())))
    after = note_late_entries(before, make_trace())
    assert after.ok
    assert after.notes == (
        "host1 had no neighbour entry 10.211.0.2 until a packet asked for it: its engine looked it up",
    )
    assert not note_late_entries(before, before).ok
    assert note_late_entries(before, before).notes == ()


def make_sightings(trace, *, requests, replies, length=84):
    """Return sightings of the request at the first ``requests`` wire hops, and of the reply at the first
    ``replies`` on the return path."""
    wire = [hop for hop in trace.there.hops if hop.wire]
    found = []
    for reply, count, hops in ((False, requests, wire), (True, replies, wire[::-1])):
        for n, hop in enumerate(hops[:count]):
            outer = "10.0.0.1 -> 10.0.0.2, VNI 256" if hop.kind is HopKind.UNDERLAY else ""
            found.append(CapturedPacket(hop.space, hop.index, reply, 100 + n / 1000, length, 64, outer))
    return found


def test_capture_adds_timing_and_vxlan_header_to_hops():
    trace = make_trace()
    assert len(list_capture_namespaces(trace)) == 6
    found = add_capture_results(trace, Capture(tuple(make_sightings(trace, requests=8, replies=8))), 4789)
    assert found.ok
    assert found.captured
    seen = [hop.seen for hop in found.there.hops if hop.wire]
    assert [round(s.request_after) for s in seen] == [0, 1, 2, 3, 0, 1, 2, 3]
    assert [s.outer for s in seen if s.outer] == ["10.0.0.1 -> 10.0.0.2, VNI 256"] * 2
    assert all(hop.seen is None for hop in found.there.hops if not hop.wire)


@pytest.mark.parametrize(
    ("requests", "replies", "at", "fix"),
    [
        (
            0,
            0,
            (HopKind.INTERFACE, "host1", "no request left by eth0"),
            "`nsenter --net=/proc/101/ns/net ip neigh`",
        ),
        (1, 0, (HopKind.VETH, "host1", "the request was seen at eth0 (host1)"), "the pair is cut"),
        (
            2,
            0,
            (HopKind.VXLAN, "host1", "the request was seen at veth2 (host1)"),
            "see the bridge's own filter",
        ),
        (
            3,
            0,
            (HopKind.UNDERLAY, "host1", "the request was seen at vxlan0 (host1)"),
            "see the firewall of host1",
        ),
        (
            4,
            0,
            (HopKind.UNDERLAY, "host2", "the request was seen at eth0 (host1)"),
            "open UDP 4789 between the hosts",
        ),
        (5, 0, (HopKind.VXLAN, "host2", "the request was seen at eth0 (host2)"), "let UDP 4789 in on host2"),
        (6, 0, (HopKind.VETH, "host2", "the request was seen at vxlan0 (host2)"), "the pair is cut"),
        (
            7,
            0,
            (HopKind.INTERFACE, "host2", "the request was seen at veth2 (host2)"),
            "see the firewall inside",
        ),
        (
            8,
            0,
            (HopKind.INTERFACE, "host2", "requests arrive at eth0, but no reply"),
            "`nsenter --net=/proc/102",
        ),
        (
            8,
            4,
            (HopKind.UNDERLAY, "host1", "the reply was seen at eth0 (host2)"),
            "open UDP 4789 between the hosts",
        ),
        (8, 5, (HopKind.VXLAN, "host1", "the reply was seen at eth0 (host1)"), "let UDP 4789 in on host1"),
    ],
)
def test_a_capture_finds_the_hop_at_which_packets_are_lost(requests, replies, at, fix):
    trace = make_trace(ECHO_LOST, ECHO_LOST)
    found = add_capture_results(
        trace, Capture(tuple(make_sightings(trace, requests=requests, replies=replies))), 4789
    )
    broken = found.broken
    (problem,) = broken.problems
    assert (broken.kind, broken.space.host) == at[:2]
    assert problem.seen.startswith(at[2])
    assert problem.fix.startswith(fix)
    assert sum(len(h.problems) for its in found.ways for h in its.hops) == 1


def test_loss_between_hosts_without_vxlan_does_not_blame_the_vxlan_port():
    trace = make_trace(ECHO_LOST, ECHO_LOST)
    hops = tuple(hop for hop in trace.there.hops if hop.kind is not HopKind.VXLAN)
    direct = replace(trace, there=replace(trace.there, hops=hops))
    found = add_capture_results(direct, Capture(tuple(make_sightings(direct, requests=3, replies=0))), 4789)
    assert found.broken.problems[0].fix.startswith("let the containers' addresses pass between the hosts")


def test_capture_locates_loss_of_large_packets_when_small_pass():
    trace = make_trace(ECHO_SMALL_ONLY, ECHO_SMALL_ONLY)
    every = make_sightings(trace, requests=8, replies=8) + make_sightings(
        trace, requests=4, replies=0, length=1450
    )
    found = add_capture_results(trace, Capture(tuple(every)), 4789)
    assert (found.broken.kind, found.broken.space.host) == (HopKind.UNDERLAY, "host2")


def test_namespace_where_packet_capture_failed_is_mentioned_but_not_blamed_for_loss():
    trace = make_trace(ECHO_LOST, ECHO_LOST)
    blind = list_capture_namespaces(trace)[1]
    seen = [s for s in make_sightings(trace, requests=5, replies=0) if s.space != blind]
    found = add_capture_results(trace, Capture(tuple(seen), {blind: "no packet socket"}), 4789)
    assert (found.broken.kind, found.broken.space.host) == (HopKind.VXLAN, "host2")
    unseen = [hop.name for hop in found.there.hops if hop.wire and hop.seen is None]
    assert unseen == ["veth2", "vxlan0"]
    assert found.notes == ("host1: /var/run/docker/netns/1-df8f31cc76 was not watched: no packet socket",)


def test_packet_capture_adds_no_second_problem_when_faulty_hop_is_already_known():
    wrong = make_overlay_with(1, forwarding=(FdbEntry(mac(2), "vxlan0", "10.0.0.3", True),))
    trace = make_trace(ECHO_LOST, ECHO_LOST, first=make_side(1, overlay=wrong))
    found = add_capture_results(trace, Capture(tuple(make_sightings(trace, requests=4, replies=0))), 4789)
    assert sum(len(h.problems) for h in found.there.hops) == 1
    assert found.broken.kind is HopKind.FORWARDING
