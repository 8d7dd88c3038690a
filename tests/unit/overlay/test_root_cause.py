"""Findings from the lowest layer up, and effects under their cause."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest
from tests.contract.fakes import FakeClock
from tests.golden.large_fleet import shown

import overweave
from overweave.cli.report import data, text
from overweave.core.errors import EngineSilent, Unreachable
from overweave.core.findings import Outage, error, note, warning
from overweave.core.not_asked import NotAsked
from overweave.overlay import layers
from overweave.overlay.doctor import fault as faults
from overweave.overlay.doctor.examine import lasting
from overweave.overlay.doctor.fault import Checkup, Fault
from overweave.overlay.doctor.silent import with_silent
from overweave.overlay.plan import findings_about
from overweave.overlay.proof.diagnose import with_lower_layers
from overweave.overlay.proof.matrix import Cause
from overweave.remote.steps import RestartEngine

BLOCKED = error("tunnel.firewall", "a rule drops udp 51820", fix="open it", host="c").about("ab")
VXLAN = replace(error("firewall.input", "a rule drops udp 4789", host="c").about("a"), breaks=Outage.DATA)
NODE = error("swarm.node", "its node is down", fix="restart docker", host="c")
HANDSHAKE = error("tunnel.handshake", "no handshake", host="a").about("c")


def unseen(host, *others):
    return error("swarm.gossip", f"does not see {', '.join(others)}", fix="open 7946", host=host).about(
        others
    )


def tree(findings, relays=layers.NO_RELAYS):
    return [(one, set(one.effects)) for one in layers.folded(findings, relays)]


def test_errors_come_from_the_lowest_layer_up_and_before_warnings():
    checks = "resources.disk engine.unit route.bridge firewall.forward tunnel.key swarm.ingress vxlan.left"
    ordered = [
        *(error(check, "") for check in (*checks.split(), "endpoints.aliases")),
        warning("kernel.links", ""),
    ]
    assert layers.folded(reversed(ordered)) == ordered
    assert [layers.layer_of(one.check) for one in ordered[:-1]] == list(layers.Layer)


def test_every_check_has_a_layer_and_the_tables_name_only_checks_that_exist():
    folder = Path(overweave.__file__).parent
    source = "".join(
        path.read_text()
        for part in ("preflight/*", "doctor/*", "routed/*")
        for path in folder.glob(f"**/{part}.py")
    )
    checks = set(re.findall(r'\b(?:error|warning|note|Finding)\(\s*"([a-z.-]+)"', source))
    listed = {check for names in layers.CHECKS.values() for check in names.split()}
    assert {check for check in checks if not {check, check.partition(".")[0]} & listed} == set()
    assert [check for check in (*layers.BREAKS, *layers.FOLLOWS) if f'"{check}' not in source] == []


def test_all_that_follows_from_a_blocked_tunnel_port_is_folded_under_it():
    entry = note("rows.neighbour", "no entry", host="b").about("c")
    effects = {unseen("a", "c"), unseen("c", "a", "b"), NODE, HANDSHAKE, entry}
    assert tree([*effects, BLOCKED]) == [(BLOCKED, effects)]


@pytest.mark.parametrize(
    ("cause", "other"),
    [
        pytest.param(BLOCKED, unseen("a", "b"), id="other hosts"),
        pytest.param(BLOCKED, unseen("d", "c"), id="a peer that the rule spares"),
        pytest.param(BLOCKED, error("endpoints.duplicate", "twice", host="c"), id="no effect of anything"),
        pytest.param(VXLAN, unseen("a", "c"), id="another port"),
        pytest.param(warning("tunnel.firewall", "may", host="c"), NODE, id="a warning"),
        pytest.param(
            error("host.silent", "off", host="c"), error("swarm.leader", "none").about("c"), id="quorum"
        ),
    ],
)
def test_a_second_fault_keeps_its_place_and_its_remedy(cause, other):
    assert dict(tree([cause, other])) == {cause: set(), other: set()}


def test_a_relay_that_is_cut_off_explains_the_hosts_behind_it():
    effect = unseen("a", "b")
    assert tree([effect, BLOCKED], {frozenset("ab"): "c"}) == [(BLOCKED, {effect})]


def test_folding_again_keeps_the_effects():
    once = layers.folded([HANDSHAKE, unseen("a", "c")])
    assert tree([*once, BLOCKED]) == [(BLOCKED, {HANDSHAKE, unseen("a", "c")})]


def test_an_effect_is_not_repaired():
    restart = Fault(unseen("c", "a"), (RestartEngine("c", "the gossip"),))
    assert faults.folded([restart]) == (restart,)
    assert faults.folded([restart, Fault(BLOCKED)]) == (Fault(BLOCKED),)


def test_doctor_does_not_wait_for_the_effects_of_a_rule():
    found, clock = [Fault(BLOCKED, moment=0), Fault(NODE, moment=10)], FakeClock()
    assert lasting(found, lambda: found, clock) == tuple(found)
    assert clock.now == clock.started


def test_an_effect_that_outlasts_its_cause_is_reported():
    down, node = Fault(error("tunnel.down", "down", host="c")), Fault(NODE, moment=10)
    assert lasting([down, node], lambda: [node], FakeClock()) == (node,)


@pytest.mark.parametrize(
    ("problem", "checks"),
    [
        (EngineSilent("it hangs"), ["tunnel.firewall"]),
        (Unreachable("off"), ["host.silent", "tunnel.firewall"]),
    ],
)
def test_an_engine_that_hangs_is_an_effect_and_a_dead_host_is_not(problem, checks):
    found = with_silent([Fault(BLOCKED)], NotAsked(("a", "b", "c"), {"a": problem}), control=["c"])
    assert [fault.finding.check for fault in found] == checks


def test_a_cause_on_another_host_stops_a_new_host_that_it_cuts_off():
    (cause,) = layers.folded([BLOCKED, error("pairs.path", "nothing arrives", host="a", peer="c")])
    assert findings_about([cause], ["a"]) == [BLOCKED]


def test_reports_have_one_error_and_one_remedy():
    checkup = Checkup(tuple("abc"), faults.folded(map(Fault, [unseen("a", "c"), NODE, BLOCKED])), 1)
    assert shown(text.checkup(checkup)).splitlines() == [
        "NOT healthy: 3 hosts in 1.0 s: 1 error",
        "ERROR   c: a rule drops udp 51820",
        "        fix: open it",
        "        so:  c: its node is down",
        "             a: does not see c",
    ]
    (finding,) = data.checkup(checkup)["findings"]
    assert [(e["layer"], e["fix"]) for e in finding["effects"]] == [("control plane", "")] * 2


def test_a_proof_names_the_rule_for_the_pairs_that_it_cuts():
    symptom = Cause("vxlan-port", "to c", "VXLAN is lost", "open 4789", pairs=(("a", "c"), ("b", "c")))
    size = Cause("mtu", "c", "large packets are lost", "lower it", pairs=(("c", "a"),))
    first, *rest = with_lower_layers([size, symptom], [VXLAN], {})
    assert (first.check, first.place, first.seen) == ("firewall.input", "c", VXLAN.seen)
    assert (first.pairs, first.effects) == ((("a", "c"),), ("to c: VXLAN is lost",))
    assert rest == [size, replace(symptom, pairs=(("b", "c"),))]


def test_a_relay_that_does_not_forward_explains_only_the_hosts_behind_it():
    relay, behind, own = error("tunnel.relay", "no forwarding", host="c"), unseen("a", "b"), unseen("a", "c")
    assert tree([behind, own, relay], {frozenset("ab"): "c"}) == [(relay, {behind}), (own, set())]
