"""Rules that drop the tunnel's own port."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.overlay.tunnel.test_move import change, moved, to_move
from tests.unit.remote.firewall.test_captured import captured

from overweave.core.findings import Severity
from overweave.overlay.preflight import firewall, tunnel
from overweave.overlay.preflight.firewall_tunnel import tunnel_port
from overweave.remote.facts.fleet import Survey
from overweave.remote.firewall.iptables import parse_iptables
from overweave.remote.firewall.rules import Tool

from .test_machines import CLEAN

DROP = "-A INPUT -p udp -m udp --dport 51820 -j DROP"
REPLIES = "-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"
NAMES = ("host1", "host2", "host3")


def ruled(facts, **rules):
    def machine(lines):
        text = "\n".join(("*filter", ":INPUT ACCEPT", ":FORWARD ACCEPT", ":OUTPUT ACCEPT", *lines, "COMMIT"))
        tables = tuple(parse_iptables(text, Tool.IPTABLES_NFT))
        return replace(CLEAN, firewall=replace(CLEAN.firewall, tables=tables))

    return replace(facts, machines={name: machine(rules.get(name, ())) for name in facts.fleet.names})


def surveyed(*callable_hosts):
    reached = {(a, b): f"10.0.0.1{b[-1]}:51820" for a in NAMES for b in callable_hosts if a != b}
    return replace(to_move().facts(), survey=Survey(reached))


def behind_a_router():
    """Nobody can call host3."""
    site = moved()
    for name in NAMES:
        entries = [
            replace(e, endpoint="", begins=False) if e.host == "host3" else replace(e, begins=True)
            for e in site.boxes[name].tunnel.entries
        ]
        change(site, name, peers="".join(entry.text() for entry in entries))
    return site.facts()


def found(facts):
    return [(finding.host, finding.severity) for finding in tunnel_port(facts)]


@pytest.mark.parametrize("host", NAMES)
@pytest.mark.parametrize(
    "facts", [lambda: moved().facts(), behind_a_router, lambda: surveyed("host1", "host2")]
)
def test_a_rule_that_drops_replies_too_is_one_error_of_its_host(facts, host):
    (finding,) = tunnel_port(ruled(facts(), **{host: [DROP]}))
    assert (finding.check, finding.severity, finding.host) == ("tunnel.firewall", Severity.ERROR, host)
    assert f"`{DROP}`, table filter (iptables), drops the tunnel's udp 51820 from host" in finding.seen
    assert "iptables -I INPUT -p udp --dport 51820 -j ACCEPT" in finding.fix


def test_rules_for_both_directions_are_one_error():
    (finding,) = tunnel_port(ruled(moved().facts(), host2=[DROP, DROP.replace("INPUT", "OUTPUT")]))
    assert "-I INPUT" in finding.fix
    assert "-I OUTPUT" in finding.fix


def test_a_rule_for_one_peer_names_that_peer():
    (finding,) = tunnel_port(ruled(moved().facts(), host2=["-A INPUT -s 10.0.0.13/32 -j DROP"]))
    assert finding.seen.endswith("udp 51820 from host3")


def test_a_host_that_calls_all_others_needs_only_their_replies():
    assert found(ruled(behind_a_router(), host3=[REPLIES, DROP])) == []
    assert found(ruled(surveyed("host1", "host2"), host3=[REPLIES, DROP])) == []


def test_a_host_that_cannot_call_a_peer_needs_its_calls():
    assert found(ruled(behind_a_router(), host1=[REPLIES, DROP])) == [("host1", Severity.ERROR)]


def test_a_host_that_is_called_and_could_call_gets_a_warning():
    assert found(ruled(moved().facts(), host2=[REPLIES, DROP])) == [("host2", Severity.WARNING)]


def test_rules_that_explain_a_survey_are_its_only_errors():
    facts = ruled(surveyed(), **dict.fromkeys(NAMES, (REPLIES, DROP)))
    assert found(facts) == [(name, Severity.ERROR) for name in NAMES]
    assert list(tunnel.reachability(facts)) == []
    assert [finding.check for finding in tunnel.reachability(ruled(surveyed()))] == ["tunnel.ways"]


def test_a_rule_of_the_only_possible_relay_explains_the_pairs_behind_it():
    facts = ruled(surveyed(), host1=[DROP])
    assert (found(facts), list(tunnel.reachability(facts))) == ([("host1", Severity.ERROR)], [])


def of_relays(facts):
    return [finding for finding in firewall.rules(facts) if finding.check == "firewall.relay"]


def test_only_a_relay_has_to_forward():
    facts = surveyed("host1")
    machines = dict.fromkeys(NAMES, replace(CLEAN, firewall=captured("firewalld-2.5")))
    (finding,) = of_relays(replace(facts, machines=machines))
    assert (finding.host, finding.severity) == ("host1", Severity.ERROR)
    assert finding.seen.endswith("forwards in the tunnel for host2, host3")
    assert "--permanent --zone=trusted --change-interface=overweave0" in finding.fix


def test_in_the_engines_table_only_what_comes_before_our_own_rule_counts():
    own, drop = "-A FORWARD -i overweave0 -o overweave0 -j ACCEPT", "-A FORWARD -j DROP"
    counts = [len(of_relays(ruled(surveyed("host1"), host1=r))) for r in ([drop], [own, drop], [drop, own])]
    assert counts == [0, 0, 1]
