"""Rules that drop the tunnel's own port."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.network.tunnel.test_move import make_moved_site, make_unmoved_site, update_tunnel
from tests.unit.remote.firewall.test_captured import load_captured_firewall

from overweave.checks.preflight import firewall, tunnel
from overweave.checks.preflight.firewall_tunnel import check_tunnel_firewall
from overweave.core.findings import Severity
from overweave.remote.facts.fleet import TunnelSurvey
from overweave.remote.firewall.iptables import parse_iptables
from overweave.remote.firewall.rules import Tool

from .test_machines import HEALTHY_MACHINE

DROP = "-A INPUT -p udp -m udp --dport 51820 -j DROP"
REPLIES = "-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"
NAMES = ("host1", "host2", "host3")


def with_iptables_rules(facts, **rules):
    def machine(lines):
        text = "\n".join(("*filter", ":INPUT ACCEPT", ":FORWARD ACCEPT", ":OUTPUT ACCEPT", *lines, "COMMIT"))
        tables = tuple(parse_iptables(text, Tool.IPTABLES_NFT))
        return replace(HEALTHY_MACHINE, firewall=replace(HEALTHY_MACHINE.firewall, tables=tables))

    return replace(facts, machines={name: machine(rules.get(name, ())) for name in facts.fleet.names})


def make_survey_facts(*reachable_hosts):
    reached = {(a, b): f"10.0.0.1{b[-1]}:51820" for a in NAMES for b in reachable_hosts if a != b}
    return replace(make_unmoved_site().facts(), survey=TunnelSurvey(reached))


def behind_a_router():
    """Return the facts of a fleet in which no peer can initiate a connection to host3."""
    site = make_moved_site()
    for name in NAMES:
        entries = [
            replace(e, endpoint="", begins=False) if e.host == "host3" else replace(e, begins=True)
            for e in site.boxes[name].tunnel.entries
        ]
        update_tunnel(site, name, peers="".join(entry.text() for entry in entries))
    return site.facts()


def list_port_findings(facts):
    return [(finding.host, finding.severity) for finding in check_tunnel_firewall(facts)]


@pytest.mark.parametrize("host", NAMES)
@pytest.mark.parametrize(
    "facts", [lambda: make_moved_site().facts(), behind_a_router, lambda: make_survey_facts("host1", "host2")]
)
def test_rule_dropping_wireguard_port_gives_one_error_for_host_that_has_the_rule(facts, host):
    (finding,) = check_tunnel_firewall(with_iptables_rules(facts(), **{host: [DROP]}))
    assert (finding.check, finding.severity, finding.host) == ("tunnel.firewall", Severity.ERROR, host)
    assert f"`{DROP}`, table filter (iptables), drops the tunnel's udp 51820 from host" in finding.seen
    assert "iptables -I INPUT -p udp --dport 51820 -j ACCEPT" in finding.fix


def test_input_and_output_drops_merge_into_single_finding():
    (finding,) = check_tunnel_firewall(
        with_iptables_rules(make_moved_site().facts(), host2=[DROP, DROP.replace("INPUT", "OUTPUT")])
    )
    assert "-I INPUT" in finding.fix
    assert "-I OUTPUT" in finding.fix


def test_rule_dropping_one_source_address_is_reported_with_name_of_blocked_peer():
    (finding,) = check_tunnel_firewall(
        with_iptables_rules(make_moved_site().facts(), host2=["-A INPUT -s 10.0.0.13/32 -j DROP"])
    )
    assert finding.seen.endswith("udp 51820 from host3")


def test_host_initiating_all_handshakes_needs_no_open_inbound_port():
    assert list_port_findings(with_iptables_rules(behind_a_router(), host3=[REPLIES, DROP])) == []
    assert (
        list_port_findings(with_iptables_rules(make_survey_facts("host1", "host2"), host3=[REPLIES, DROP]))
        == []
    )


def test_closed_inbound_port_is_error_when_peer_is_behind_nat():
    assert list_port_findings(with_iptables_rules(behind_a_router(), host1=[REPLIES, DROP])) == [
        ("host1", Severity.ERROR)
    ]


def test_closed_inbound_wireguard_port_only_warns_if_host_can_start_handshakes_itself():
    assert list_port_findings(with_iptables_rules(make_moved_site().facts(), host2=[REPLIES, DROP])) == [
        ("host2", Severity.WARNING)
    ]


def test_generic_peer_unreachable_error_is_omitted_when_firewall_rules_explain_it():
    facts = with_iptables_rules(make_survey_facts(), **dict.fromkeys(NAMES, (REPLIES, DROP)))
    assert list_port_findings(facts) == [(name, Severity.ERROR) for name in NAMES]
    assert list(tunnel.check_tunnel_reachability(facts)) == []
    assert [
        finding.check
        for finding in tunnel.check_tunnel_reachability(with_iptables_rules(make_survey_facts()))
    ] == ["tunnel.ways"]


def test_unreachable_wireguard_peers_are_blamed_on_drop_rule_of_host_that_could_relay():
    facts = with_iptables_rules(make_survey_facts(), host1=[DROP])
    assert (list_port_findings(facts), list(tunnel.check_tunnel_reachability(facts))) == (
        [("host1", Severity.ERROR)],
        [],
    )


def list_relay_findings(facts):
    return [finding for finding in firewall.check_firewall_rules(facts) if finding.check == "firewall.relay"]


def test_blocked_forwarding_is_reported_only_on_host_that_relays_wireguard_traffic():
    facts = make_survey_facts("host1")
    machines = dict.fromkeys(
        NAMES, replace(HEALTHY_MACHINE, firewall=load_captured_firewall("firewalld-2.5"))
    )
    (finding,) = list_relay_findings(replace(facts, machines=machines))
    assert (finding.host, finding.severity) == ("host1", Severity.ERROR)
    assert finding.seen.endswith("forwards in the tunnel for host2, host3")
    assert "--permanent --zone=trusted --change-interface=overweave0" in finding.fix


def test_forward_drop_rule_is_reported_only_if_it_precedes_tunnel_accept_rule():
    own, drop = "-A FORWARD -i overweave0 -o overweave0 -j ACCEPT", "-A FORWARD -j DROP"
    counts = [
        len(list_relay_findings(with_iptables_rules(make_survey_facts("host1"), host1=r)))
        for r in ([drop], [own, drop], [drop, own])
    ]
    assert counts == [0, 0, 1]
