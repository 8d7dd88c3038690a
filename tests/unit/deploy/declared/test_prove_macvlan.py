"""Probes from a macvlan or ipvlan network to addresses outside it, and how they are reported."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network

import pytest
from rich.console import Console
from tests.unit.checks.proof.test_matrix import make_proof_matrix

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import IsolationResult, OutsideReachResult, PairResult
from overweave.cli.report.proof import matrix as matrix_text
from overweave.core.declared_networks import Subnet, WantedNetwork
from overweave.deploy.declared.prove_macvlan import MACVLAN_CHECKS, choose_host_targets, evaluate_host_targets

SUBNET = Subnet(IPv4Network("10.0.0.0/24"), IPv4Address("10.0.0.1"))
LAN = WantedNetwork("lan", "macvlan", ("a", "b"), (SUBNET,))
SUBNET_WITH_SHIMS = replace(SUBNET, shims={"a": IPv4Address("10.0.0.135"), "b": IPv4Address("10.0.0.143")})
HOST_ADDRESSES = {
    "a": {"10.0.0.11": "eth0", "172.17.0.1": "docker0"},
    "b": {"10.9.0.12": "eth1", "10.0.0.12": "eth0"},
}
OK = Verdict(True, "x")


def make_proof(*failing, isolation=()):
    """Return a proof of two hosts in which the checks named in ``failing`` fail from a to b."""
    pairs = [
        PairResult(
            x,
            y,
            {c: Verdict(False, "no") if x == "a" and c in failing else OK for c in MACVLAN_CHECKS},
            wanted=MACVLAN_CHECKS,
        )
        for x, y in (("a", "b"), ("b", "a"))
    ]
    return replace(make_proof_matrix(*pairs), isolation=tuple(isolation), evidence={})


def judge_outside_probes(network, reached=lambda host, target: True):
    probe_targets = choose_host_targets(network, HOST_ADDRESSES)
    seen = [
        IsolationResult(h, t.label, t.label if reached(h, t) else "")
        for h in ("a", "b")
        for t in probe_targets
    ]
    return evaluate_host_targets(make_proof(isolation=seen), network, probe_targets)


def test_macvlan_container_must_reach_other_hosts_but_need_not_reach_its_own_host():
    found = judge_outside_probes(LAN, reached=lambda host, target: host != target.host)
    assert found.outside == (
        OutsideReachResult("a", "a (10.0.0.11)", False, False),
        OutsideReachResult("a", "b (10.0.0.12)", True, True),
        OutsideReachResult("b", "a (10.0.0.11)", True, True),
        OutsideReachResult("b", "b (10.0.0.12)", False, False),
    )
    assert (found.green, found.isolation) == (True, ())


def test_container_must_reach_its_own_host_when_host_side_macvlan_is_enabled():
    kept = replace(LAN, subnets=(SUBNET_WITH_SHIMS,))
    assert not any(t.shim for t in choose_host_targets(kept, HOST_ADDRESSES)), (
        "their addresses are kept, and nobody has them"
    )
    found = judge_outside_probes(replace(kept, shim=True), reached=lambda host, target: not target.shim)
    must = [(t.source, t.target, t.reached) for t in found.outside if t.wanted]
    assert must == [
        ("a", "a itself (10.0.0.135)", False),
        ("a", "b (10.0.0.12)", True),
        ("b", "a (10.0.0.11)", True),
        ("b", "b itself (10.0.0.143)", False),
    ]
    assert not found.green


def test_unreachable_hosts_outside_macvlan_subnet_are_reported_but_do_not_fail_test():
    far = replace(LAN, subnets=(replace(SUBNET, subnet=IPv4Network("10.5.0.0/24")),))
    found = judge_outside_probes(far, reached=lambda host, target: False)
    assert {t.wanted for t in found.outside} == {False}
    assert [t.target for t in found.outside] == ["a (10.0.0.11)", "b (10.9.0.12)"] * 2
    assert found.green


@pytest.mark.parametrize(
    ("driver", "seen"),
    [
        (
            "macvlan",
            "nothing passes between containers: frames of other MACs than the hosts' own may be dropped",
        ),
        ("ipvlan", "nothing passes between containers: other addresses than the hosts' own may be dropped"),
    ],
)
def test_total_packet_loss_between_hosts_gets_macvlan_or_ipvlan_specific_explanation(driver, seen):
    network = replace(LAN, driver=driver)
    found = evaluate_host_targets(make_proof("icmp", "connect", "tcp", "mtu"), network, [])
    assert [(c.where, c.seen, c.pairs) for c in found.causes] == [("a, b", seen, (("a", "b"),))]
    assert evaluate_host_targets(make_proof("mtu"), network, []).causes == (), (
        "a smaller wire is another cause"
    )


def render_matrix(result):
    console = Console(width=120)
    with console.capture() as capture:
        console.print(matrix_text.matrix(result, 120))
    return capture.get()


def test_report_shows_which_host_addresses_macvlan_containers_could_reach():
    assert "outside: all 2 probes reached the hosts' own addresses" in render_matrix(
        judge_outside_probes(LAN)
    )
    red = render_matrix(judge_outside_probes(LAN, reached=lambda host, target: host == target.host))
    assert "NOT REACHED: from a to b (10.0.0.12)" in red
    assert "outside, reached, as may be: a to a (10.0.0.11), b to b (10.0.0.12)" in red
