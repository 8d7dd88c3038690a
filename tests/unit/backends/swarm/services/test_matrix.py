"""What a service answers, and what is made of it."""

from __future__ import annotations

import pytest

from overweave.backends.swarm.services.matrix import (
    HOST_PORT,
    KINDS,
    MESH_PORT,
    ROBIN,
    VIRTUAL,
    ServiceProof,
    judge_ports,
    judge_round_robin,
    judge_virtual_address,
)
from overweave.overlay.proof.matrix import Verdict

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
def test_each_replica_has_to_answer_at_an_address_of_its_own(answers, verdict):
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
def test_one_address_has_to_lead_to_all_replicas(answers, verdict):
    assert judge_virtual_address(answers, NODES, least=3) == verdict


def test_of_many_replicas_some_are_enough():
    assert judge_virtual_address({"10.0.0.9": ("n1", "n3")}, NODES, least=2) == Verdict(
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
def test_a_published_port_is_answered_by_its_own_host_or_by_any(heard, own, verdict):
    assert judge_ports(heard, NODES, own=own) == verdict


def proof(**red):
    checks = {kind: RED if kind in red.get("kinds", ()) else OK for kind in KINDS}
    return ServiceProof("blue", ("a", "b"), {"a": checks, "b": checks}, red.get("without", ()))


def test_what_was_not_seen_to_work_is_red_and_has_a_cause():
    assert (proof().green, proof().causes) == (True, ())
    assert not ServiceProof("blue", ("a",), {"a": {ROBIN: OK}}).green, "what was not asked is not green"
    found = proof(kinds=(VIRTUAL, MESH_PORT), without=("b",))
    assert found.red == (("a", VIRTUAL), ("a", MESH_PORT), ("b", VIRTUAL), ("b", MESH_PORT))
    assert found.causes == (
        "the kernel of b has no IPVS, which virtual addresses and the routing mesh need: run `modprobe "
        "ip_vs`, or install a kernel that has it; --endpoint-mode dnsrr and --publish mode=host work "
        "without it",
    )
    under = (
        "run `fab validate-overlay` to test the network below the services, and `fab preflight` to find "
        "firewall rules that drop a port"
    )
    assert proof(kinds=(HOST_PORT,), without=("b",)).causes == (under,)
    assert proof(kinds=(VIRTUAL,)).causes == (under,)
