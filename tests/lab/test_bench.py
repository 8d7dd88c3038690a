"""`bench-overlay` measures the overlay's speed on lab hosts and leaves nothing behind."""

from __future__ import annotations

import json

import pytest
from tests.lab.host_state import diff_full_state
from tests.lab.marks import on_current

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

MEASURES = {"one", "many", "requests", "datagrams"}


@on_current
def test_bench_measures_all_pairs_on_underlay_and_overlay_and_cleans_up(deployed):
    before = deployed.state()
    file = deployed.folder / "bench.json"
    ran = deployed.fab("bench-overlay", "--seconds", "0.3", "--streams", "3", "--json", str(file)).ok()
    assert ran.said == ""
    assert "3 of 3 pairs of overweave in " in ran.out
    assert (
        "MTU limit: all hosts: 1398 bytes of data in a packet, compared with 1448 on the underlay" in ran.out
    )
    result = json.loads(file.read_text())
    assert {frozenset((p["from"], p["to"])) for p in result["pairs"]} == {
        frozenset(pair) for pair in (("host1", "host2"), ("host1", "host3"), ("host2", "host3"))
    }
    for pair in result["pairs"]:
        for plane in ("underlay", "overlay"):
            measurements = pair[plane]
            assert measurements["missing"] == {}
            assert measurements.keys() - {"missing"} == MEASURES
            assert measurements["one"]["bits_per_second"] > 1e7
            assert set(measurements["many"]["busy"]) == {pair["from"], pair["to"]}
            assert measurements["requests"]["per_second"] > 10
        assert all(ratio > 0 for ratio in pair["ratio"].values())
    assert {(d["mtu"], d["inner_mtu"]) for d in result["devices"].values()} == {(1500, 1450)}
    assert all(d["features"]["tx-checksumming"] in (True, False) for d in result["devices"].values())
    assert diff_full_state(before, deployed.state()) == []
    for host in deployed.hosts:
        wait_for(lambda host=host: not host.run(("pgrep", "python3")).ok, 10, "the end of its programs")


@pytest.mark.long
def test_bench_reports_blocked_underlay_and_fails_on_broken_overlay(deployed):
    rule = "INPUT -i eth0 -p tcp --dport 32768:60999 -m conntrack --ctstate NEW -j REJECT"
    deployed.do("host2", f"iptables -I {rule}")
    deployed.undo.append(lambda: deployed.do("host2", f"iptables -D {rule}"))
    two = ("bench-overlay", "-H", "host1,host2", "--seconds", "0.1")
    closed = deployed.fab(*two).ok()
    assert "not measured: underlay, host1 -> host2: TCP port " in closed.out
    assert "  --port names a port that the hosts' firewalls let through\n" in closed.out
    deployed.drop("host2", "udp", 4789, "host1")
    broken = deployed.fab(*two)
    assert broken.status == 1
    assert "not measured: overlay, host1 -> host2: TCP port " in broken.out
    assert "): ETIMEDOUT\n" in broken.out


@on_current
def test_bench_refuses_unknown_network_single_host_and_bad_options(deployed):
    unknown_network = deployed.fab("bench-overlay", "--network", "nowhere", "-H", "host1,host2")
    assert unknown_network.status == 4
    for host in ("host1", "host2"):
        assert (
            f"{host}: no container of Overweave runs on network nowhere here\n"
            "  -> `overweave deploy-overlay -H host1,host2` makes one on every host; "
            "--network NAME measures another network"
        ) in unknown_network.said
    single_host = deployed.fab("bench-overlay", "-H", "host1")
    assert (single_host.status, single_host.said) == (
        2,
        "overweave: a benchmark needs two hosts\n  -> as in `overweave bench-overlay -H host1,host2`",
    )
    for option, message in (
        (
            ("--seconds", "0"),
            "overweave: --seconds 0.0: not between 0.1 and 60\n  -> give a number in this range",
        ),
        (
            ("--streams", "65"),
            "overweave: --streams 65: not between 1 and 64\n  -> give a number in this range",
        ),
        (
            ("--port", "70000"),
            "overweave: --port 70000: not between 0 and 65535\n  -> give a number in this range",
        ),
    ):
        refused = deployed.fab("bench-overlay", "-H", "host1,host2", *option)
        assert (refused.status, refused.said) == (2, message)
