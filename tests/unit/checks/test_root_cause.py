"""Sorting findings from the lowest layer up, and grouping effects under their cause."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest
from tests.contract.fakes import FakeClock
from tests.golden.large_fleet import render_reports

import overweave
from overweave.checks.doctor.persistence import keep_persistent_faults
from overweave.checks.doctor.silent import add_silent_host_faults
from overweave.checks.proof.diagnose import attribute_to_lower_layers
from overweave.checks.proof.matrix import Cause
from overweave.cli.report import data, findings_text
from overweave.core.errors import EngineSilent, Unreachable
from overweave.core.findings import Outage, error, note, warning
from overweave.core.not_asked import UnreachableHosts
from overweave.deploy.plan import downgrade_other_host_errors
from overweave.fleet import fault as faults
from overweave.fleet import layers
from overweave.fleet.fault import Checkup, Fault
from overweave.remote.steps import RestartEngine

TUNNEL_BLOCKED = error("tunnel.firewall", "a rule drops udp 51820", fix="open it", host="c").about("ab")
VXLAN_BLOCKED = replace(
    error("firewall.input", "a rule drops udp 4789", host="c").about("a"), breaks=Outage.DATA
)
NODE_DOWN = error("swarm.node", "its node is down", fix="restart docker", host="c")
NO_HANDSHAKE = error("tunnel.handshake", "no handshake", host="a").about("c")


def make_gossip_error(host, *others):
    return error("swarm.gossip", f"does not see {', '.join(others)}", fix="open 7946", host=host).about(
        others
    )


def group_by_cause(findings, relays=layers.NO_RELAYS):
    return [(cause, set(cause.effects)) for cause in layers.fold_effects(findings, relays)]


def test_errors_sort_from_lowest_layer_up_and_before_warnings():
    checks = "resources.disk engine.unit route.bridge firewall.forward tunnel.key swarm.ingress vxlan.left"
    ordered = [
        *(error(check, "") for check in (*checks.split(), "endpoints.aliases")),
        warning("kernel.links", ""),
    ]
    assert layers.fold_effects(reversed(ordered)) == ordered
    assert [layers.get_check_layer(one.check) for one in ordered[:-1]] == list(layers.Layer)


def test_every_check_maps_to_a_network_layer_and_cause_tables_name_only_real_checks():
    folder = Path(overweave.__file__).parent
    source = "".join(
        path.read_text()
        for part in ("preflight/*", "doctor/*", "routed/*")
        for path in folder.glob(f"**/{part}.py")
    )
    checks = set(re.findall(r'\b(?:error|warning|note|Finding)\(\s*"([a-z.-]+)"', source))
    listed = {check for names in layers.CHECKS_BY_LAYER.values() for check in names.split()}
    assert {check for check in checks if not {check, check.partition(".")[0]} & listed} == set()
    assert [
        check
        for check in (*layers.OUTAGES_CAUSED_BY_CHECK, *layers.OUTAGES_EXPLAINING_CHECK)
        if f'"{check}' not in source
    ] == []


def test_blocked_tunnel_port_is_root_cause_of_dependent_findings():
    entry = note("rows.neighbour", "no entry", host="b").about("c")
    effects = {make_gossip_error("a", "c"), make_gossip_error("c", "a", "b"), NODE_DOWN, NO_HANDSHAKE, entry}
    assert group_by_cause([*effects, TUNNEL_BLOCKED]) == [(TUNNEL_BLOCKED, effects)]


@pytest.mark.parametrize(
    ("cause", "other"),
    [
        pytest.param(TUNNEL_BLOCKED, make_gossip_error("a", "b"), id="other hosts"),
        pytest.param(TUNNEL_BLOCKED, make_gossip_error("d", "c"), id="a peer that the rule spares"),
        pytest.param(
            TUNNEL_BLOCKED, error("endpoints.duplicate", "twice", host="c"), id="no effect of anything"
        ),
        pytest.param(VXLAN_BLOCKED, make_gossip_error("a", "c"), id="another port"),
        pytest.param(warning("tunnel.firewall", "may", host="c"), NODE_DOWN, id="a warning"),
        pytest.param(
            error("host.silent", "off", host="c"), error("swarm.leader", "none").about("c"), id="quorum"
        ),
    ],
)
def test_unrelated_problem_is_not_grouped_as_consequence_of_another_problem(cause, other):
    assert dict(group_by_cause([cause, other])) == {cause: set(), other: set()}


def test_blocked_wireguard_port_on_relay_host_is_root_cause_for_hosts_it_connects():
    effect = make_gossip_error("a", "b")
    assert group_by_cause([effect, TUNNEL_BLOCKED], {frozenset("ab"): "c"}) == [(TUNNEL_BLOCKED, {effect})]


def test_grouping_problems_by_root_cause_again_keeps_already_grouped_consequences():
    once = layers.fold_effects([NO_HANDSHAKE, make_gossip_error("a", "c")])
    assert group_by_cause([*once, TUNNEL_BLOCKED]) == [
        (TUNNEL_BLOCKED, {NO_HANDSHAKE, make_gossip_error("a", "c")})
    ]


def test_problem_that_only_follows_from_another_problem_gets_no_repair_step():
    restart = Fault(make_gossip_error("c", "a"), (RestartEngine("c", "the gossip"),))
    assert faults.fold_fault_effects([restart]) == (restart,)
    assert faults.fold_fault_effects([restart, Fault(TUNNEL_BLOCKED)]) == (Fault(TUNNEL_BLOCKED),)


def test_doctor_skips_recheck_delay_for_problems_caused_by_a_firewall_rule():
    found, clock = [Fault(TUNNEL_BLOCKED, moment=0), Fault(NODE_DOWN, moment=10)], FakeClock()
    assert keep_persistent_faults(found, lambda: found, clock) == tuple(found)
    assert clock.now == clock.started


def test_problem_that_persists_after_its_presumed_cause_clears_is_still_reported():
    down, node = Fault(error("tunnel.down", "down", host="c")), Fault(NODE_DOWN, moment=10)
    assert keep_persistent_faults([down, node], lambda: [node], FakeClock()) == (node,)


@pytest.mark.parametrize(
    ("problem", "checks"),
    [
        (EngineSilent("it hangs"), ["tunnel.firewall"]),
        (Unreachable("off"), ["host.silent", "tunnel.firewall"]),
    ],
)
def test_firewall_fault_explains_hung_engine_but_not_dead_host(problem, checks):
    found = add_silent_host_faults(
        [Fault(TUNNEL_BLOCKED)], UnreachableHosts(("a", "b", "c"), {"a": problem}), control_plane=["c"]
    )
    assert [fault.finding.check for fault in found] == checks


def test_error_on_existing_host_is_not_downgraded_if_it_affects_the_host_being_added():
    (cause,) = layers.fold_effects(
        [TUNNEL_BLOCKED, error("pairs.path", "nothing arrives", host="a", peer="c")]
    )
    assert downgrade_other_host_errors([cause], ["a"]) == [TUNNEL_BLOCKED]


def test_reports_show_single_error_and_fix_per_root_cause():
    checkup = Checkup(
        tuple("abc"),
        faults.fold_fault_effects(map(Fault, [make_gossip_error("a", "c"), NODE_DOWN, TUNNEL_BLOCKED])),
        1,
    )
    assert render_reports(findings_text.render_checkup(checkup)).splitlines() == [
        "NOT healthy: 3 hosts in 1.0 s: 1 error",
        "ERROR   c: a rule drops udp 51820",
        "        fix: open it",
        "        so:  c: its node is down",
        "             a: does not see c",
    ]
    (finding,) = data.checkup_to_json(checkup)["findings"]
    assert [(e["layer"], e["fix"]) for e in finding["effects"]] == [("control plane", "")] * 2


def test_connectivity_failures_are_blamed_on_firewall_rule_only_for_host_pairs_it_blocks():
    symptom = Cause("vxlan-port", "to c", "VXLAN is lost", "open 4789", pairs=(("a", "c"), ("b", "c")))
    size = Cause("mtu", "c", "large packets are lost", "lower it", pairs=(("c", "a"),))
    first, *rest = attribute_to_lower_layers([size, symptom], [VXLAN_BLOCKED], {})
    assert (first.check, first.place, first.seen) == ("firewall.input", "c", VXLAN_BLOCKED.seen)
    assert (first.pairs, first.effects) == ((("a", "c"),), ("to c: VXLAN is lost",))
    assert rest == [size, replace(symptom, pairs=(("b", "c"),))]


def test_relay_host_without_ip_forwarding_is_blamed_only_for_host_pairs_it_relays():
    relay, relayed, direct = (
        error("tunnel.relay", "no forwarding", host="c"),
        make_gossip_error("a", "b"),
        make_gossip_error("a", "c"),
    )
    assert group_by_cause([relayed, direct, relay], {frozenset("ab"): "c"}) == [
        (relay, {relayed}),
        (direct, set()),
    ]
