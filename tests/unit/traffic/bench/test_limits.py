"""Which bottlenecks the benchmark names for an overlay's throughput."""

from __future__ import annotations

from overweave.core.ip import get_vxlan_overhead
from overweave.traffic.bench.figures import (
    KERNEL,
    OVERLAY,
    UNDERLAY,
    USER_SPACE,
    Benchmark,
    CpuLoad,
    EgressDevice,
    MeasuredPair,
    PlaneResults,
    SpeedLimit,
    Throughput,
)
from overweave.traffic.bench.limits import OFFLOAD_EFFECTS, find_speed_limits, parse_ethtool_features
from overweave.traffic.bench.settings import suggest_speedups

ETHTOOL = """\
Features for eth0:
rx-checksumming: on [fixed]
tx-checksumming: on
	tx-checksum-ip-generic: on
tcp-segmentation-offload: on
	tx-tcp-segmentation: on
generic-receive-offload: off
tx-udp_tnl-segmentation: off [fixed]
large-receive-offload: off [fixed]
"""
ALL_ON = dict.fromkeys(OFFLOAD_EFFECTS, True)
DEFAULT_DEVICE = EgressDevice("eth0", 1500, 1450, ALL_ON)


def make_pairs_with_ratio(ratio, busy=None):
    flow = Throughput(ratio * 1e10, {"a": busy, "b": busy} if busy else {})
    return [
        MeasuredPair(
            "a",
            "b",
            {OVERLAY: PlaneResults({"one": flow}), UNDERLAY: PlaneResults({"one": Throughput(1e10)})},
        )
    ]


def list_limit_kinds(found):
    return [(limit.kind, limit.hosts) for limit in found]


def test_offload_features_are_parsed_from_ethtool_output():
    assert parse_ethtool_features(ETHTOOL) == {
        "tx-checksumming": True,
        "tcp-segmentation-offload": True,
        "generic-receive-offload": False,
        "tx-udp_tnl-segmentation": False,
    }
    assert parse_ethtool_features("netlink error: No such device\n") == {}
    assert parse_ethtool_features("tx-checksumming:\ntx-checksumming: maybe\n") == {}


def test_overlay_nearly_as_fast_as_underlay_lists_only_mtu_overhead_as_bottleneck():
    (only,) = find_speed_limits(
        make_pairs_with_ratio(0.96), {"a": DEFAULT_DEVICE, "b": EgressDevice("eth0", 1500, 1450)}
    )
    assert only == SpeedLimit(
        "mtu",
        "1398 bytes of data in a packet, compared with 1448 on the underlay: at best 0.97 of it",
        ("a", "b"),
    )


def test_jumbo_underlay_suggests_larger_overlay_mtu():
    told = [
        limit.text
        for limit in find_speed_limits(
            make_pairs_with_ratio(0.96), {"a": EgressDevice("eth0", 9000, 1450, ALL_ON)}
        )
    ]
    assert told == [
        "1398 bytes of data in a packet, compared with 8948 on the underlay: at best 0.92 of it; packets "
        "could be 7500 bytes larger if the paths between the hosts pass them: "
        "`overweave deploy-overlay --mtu 9000 --replace-network`"
    ]


def test_saturated_cpus_are_reported_as_throughput_bottleneck():
    devices = {"a": DEFAULT_DEVICE, "b": DEFAULT_DEVICE}
    one_core_busy, all_cores_busy = CpuLoad(0.3, 0.99, 8), CpuLoad(0.95, 1.0, 8)
    assert find_speed_limits(make_pairs_with_ratio(0.5, one_core_busy), devices)[1:] == (
        SpeedLimit(
            "cpu", "one processor is busy, up to 99% of the time, while the overlay is under load", ("a", "b")
        ),
    )
    assert find_speed_limits(make_pairs_with_ratio(0.5, all_cores_busy), devices)[1:] == (
        SpeedLimit(
            "cpu",
            "all processors are busy, up to 95% of the time, while the overlay is under load",
            ("a", "b"),
        ),
    )
    assert list_limit_kinds(
        find_speed_limits(make_pairs_with_ratio(0.96, CpuLoad(0.2, 0.5, 8)), devices)
    ) == [("mtu", ("a", "b"))]


def test_disabled_offload_is_reported_only_for_slow_overlay():
    off = EgressDevice("eth1", 1500, 1450, ALL_ON | {"tx-udp_tnl-segmentation": False})
    devices = {"a": off, "b": DEFAULT_DEVICE}
    assert find_speed_limits(make_pairs_with_ratio(0.5), devices)[1:] == (
        SpeedLimit(
            "offload",
            "tx-udp_tnl-segmentation of eth1 is off: a processor cuts VXLAN packets",
            ("a",),
        ),
    )
    assert list_limit_kinds(find_speed_limits(make_pairs_with_ratio(0.96), devices)) == [("mtu", ("a", "b"))]
    unasked = find_speed_limits(make_pairs_with_ratio(0.5), {"a": EgressDevice("eth0", 1500, 1450)})[1:]
    assert unasked == (SpeedLimit("offload", "unknown: ethtool is not installed", ("a",)),)


def test_unexplained_low_throughput_is_reported_as_unknown_bottleneck():
    assert find_speed_limits(make_pairs_with_ratio(0.5), {"a": DEFAULT_DEVICE})[1:] == (
        SpeedLimit(
            "unknown",
            "the overlay has 0.50 of the underlay's throughput, and neither MTU, offloads nor processors "
            "explain it",
        ),
    )


def test_mtu_overhead_is_only_reported_bottleneck_when_throughput_was_not_measured():
    nothing = [MeasuredPair("a", "b", {OVERLAY: PlaneResults(), UNDERLAY: PlaneResults()})]
    assert list_limit_kinds(find_speed_limits(nothing, {"a": DEFAULT_DEVICE})) == [("mtu", ("a",))]


def test_low_throughput_is_blamed_on_userspace_wireguard_not_on_disabled_nic_offloads():
    off = dict.fromkeys(ALL_ON, False)
    devices = {
        "a": EgressDevice("eth0", 1500, 1370, off, KERNEL),
        "b": EgressDevice("eth0", 1500, 1370, off, USER_SPACE),
    }
    found = find_speed_limits(make_pairs_with_ratio(0.02), devices)
    assert list_limit_kinds(found) == [("tunnel", ("b",)), ("mtu", ("a", "b"))]
    assert "user space" in found[0].text
    assert "could be" not in found[1].text, "the tunnel needs those bytes"
    result = Benchmark("overweave", ("a", "b"), (), devices, 1, 1, limits=found)
    assert [(one.hosts, "modprobe wireguard" in one.text) for one in suggest_speedups(result, {})] == [
        (("b",), True)
    ]


def test_mtu_advice_accounts_for_ipv6_header():
    def text(mtu):
        device = EgressDevice("eth0", mtu, 1430, ALL_ON, overhead=get_vxlan_overhead("fd00::1"))
        (only,) = find_speed_limits(make_pairs_with_ratio(0.96), {"a": device})
        return only.text

    assert "larger" not in text(1500)
    assert "packets could be 7500 bytes larger" in text(9000)
