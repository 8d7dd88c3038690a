"""Tests of how the replies of a service are turned into verdicts."""

from __future__ import annotations

import pytest

from overweave.backends.swarm.services.matrix import (
    HOST_PORT,
    MESH_PORT,
    PATH_KINDS,
    ROUND_ROBIN,
    VIRTUAL_ADDRESS,
    ServiceProof,
    judge_ports,
    judge_round_robin,
    judge_virtual_address,
)
from overweave.checks.probing.verdict import Verdict

NODES = {"n1": "a", "n2": "b", "n3": "c"}
OK = Verdict(True, "3 hosts answer")
RED = Verdict(False, "no answer")


@pytest.mark.parametrize(
    ("answers", "verdict"),
    [
        ({}, Verdict(False, "the name does not resolve")),
        ({"10.0.0.1": ("n1",), "10.0.0.2": ("n2",), "10.0.0.3": ("n3",)}, Verdict(True, "3 replicas answer")),
        ({"10.0.0.1": ("n1",), "10.0.0.2": ("",)}, Verdict(False, "no answer from the replica on b, c")),
        ({"10.0.0.1": ("n1",), "10.0.0.2": ("web",)}, Verdict(False, "no answer from the replica on b, c")),
        # Nodes that were not named have replicas, too.
        (
            {"10.0.0.1": ("n1",), "10.0.0.2": ("n2",), "10.0.0.3": ("n3",), "10.0.0.4": ("n4",)},
            Verdict(True, "3 replicas answer"),
        ),
    ],
)
def test_round_robin_requires_reply_from_every_replica(answers, verdict):
    assert judge_round_robin(answers, NODES) == verdict


@pytest.mark.parametrize(
    ("answers", "verdict"),
    [
        ({}, Verdict(False, "the name does not resolve")),
        ({"10.0.0.9": ("n1", "n2", "n3", "n1")}, Verdict(True, "3 replicas answer at 10.0.0.9")),
        ({"10.0.0.9": ("n1", "", "n1")}, Verdict(False, "only the replica on a answers at 10.0.0.9")),
        ({"10.0.0.9": ("", "")}, Verdict(False, "no answer at 10.0.0.9")),
        (
            {"10.0.0.9": ("n1",), "10.0.0.8": ("n2",)},
            Verdict(False, "2 addresses instead of one: 10.0.0.8, 10.0.0.9"),
        ),
    ],
)
def test_virtual_ip_must_be_unique_and_reach_all_replicas(answers, verdict):
    assert judge_virtual_address(answers, NODES, min_replicas=3) == verdict


def test_virtual_ip_check_passes_once_the_required_number_of_replicas_answer():
    assert judge_virtual_address({"10.0.0.9": ("n1", "n3")}, NODES, min_replicas=2) == Verdict(
        True, "2 replicas answer at 10.0.0.9"
    )


@pytest.mark.parametrize(
    ("heard", "own", "verdict"),
    [
        ({"a": "n1", "b": "n2"}, True, Verdict(True, "2 hosts answer")),
        ({"a": "n2", "b": "n2"}, True, Verdict(False, "the wrong program answers at a")),
        ({"a": "n2", "b": "n2"}, False, Verdict(True, "2 hosts answer")),
        ({"a": "n2", "b": "SSH-2.0"}, False, Verdict(False, "the wrong program answers at b")),
        ({"a": "", "b": "n2"}, False, Verdict(False, "no answer at a")),
    ],
)
def test_host_mode_port_must_reach_local_replica_but_routing_mesh_port_may_reach_any(heard, own, verdict):
    assert judge_ports(heard, NODES, needs_local_replica=own) == verdict


def make_service_proof(**red):
    checks = {kind: RED if kind in red.get("kinds", ()) else OK for kind in PATH_KINDS}
    return ServiceProof("blue", ("a", "b"), {"a": checks, "b": checks}, red.get("without", ()))


def test_service_report_fails_on_failed_or_missing_check_and_names_cause_of_failures():
    assert (make_service_proof().green, make_service_proof().causes) == (True, ())
    assert not ServiceProof("blue", ("a",), {"a": {ROUND_ROBIN: OK}}).green, "what was not asked is not green"
    failed_proof = make_service_proof(kinds=(VIRTUAL_ADDRESS, MESH_PORT), without=("b",))
    assert failed_proof.red == (
        ("a", VIRTUAL_ADDRESS),
        ("a", MESH_PORT),
        ("b", VIRTUAL_ADDRESS),
        ("b", MESH_PORT),
    )
    assert failed_proof.causes == (
        "the kernel of b has no IPVS, which virtual addresses and the routing mesh need: run `modprobe "
        "ip_vs`, or install a kernel that has it; --endpoint-mode dnsrr and --publish mode=host work "
        "without it",
    )
    overlay_hint = (
        "run `overweave validate-overlay` to test the network below the services, and `overweave "
        "preflight` to find "
        "firewall rules that drop a port"
    )
    assert make_service_proof(kinds=(HOST_PORT,), without=("b",)).causes == (overlay_hint,)
    assert make_service_proof(kinds=(VIRTUAL_ADDRESS,)).causes == (overlay_hint,)
