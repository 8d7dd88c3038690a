"""The rules of `--open-firewall`, as plans."""

from __future__ import annotations

import json
from dataclasses import replace
from ipaddress import ip_address

import pytest
from tests.golden.site import Site, inventory_of
from tests.unit.overlay.preflight.test_firewall_tunnel import ruled
from tests.unit.overlay.tunnel.test_move import moved
from tests.unit.remote.firewall.packets import packet
from tests.unit.remote.firewall.test_captured import captured

from overweave.core.command import Result, query
from overweave.core.findings import Severity
from overweave.overlay.firewall.plans import closing, opening
from overweave.overlay.plan import plan_deployment
from overweave.overlay.preflight.firewall import rules, with_option
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.openings import Openings, Place, question
from overweave.remote.firewall.evaluate import drops, samples
from overweave.remote.firewall.iptables import parse_iptables
from overweave.remote.firewall.rules import Tool, condensed
from overweave.remote.steps import Plan, Stage, make_plan

DROP = "-A INPUT -j DROP"


def asked(facts, on=True, **lines):
    return ruled(facts.with_fleet(replace(facts.fleet, open_firewall=on)), **lines)


def swarm(count=4, **more):
    wanted = inventory_of(count, backend="swarm", **more)
    return Site({key: value for key, value in wanted.items() if key != "store"})


def with_firewall(facts, name, firewall):
    return replace(facts, machines={**facts.machines, name: replace(facts.machines[name], firewall=firewall)})


def recorded(facts, plan):
    opened = {step.host: replace(facts.hosts[step.host], openings=step.wanted) for step in plan.steps}
    return replace(facts, hosts={**facts.hosts, **opened})


def lines(plan):
    return {step.host: str(step) for step in plan.steps}


def test_each_host_that_drops_gets_the_ports_of_its_role_for_the_others_alone():
    facts = asked(swarm().facts(), host1=[DROP], host4=[DROP])
    assert lines(opening(facts)) == {
        "host1": "let iptables pass tcp 2377,7946, udp 4789,7946 from 10.0.0.12/31, 10.0.0.14",
        "host4": "let iptables pass tcp 7946, udp 4789,7946 from 10.0.0.11, 10.0.0.12/31",
    }
    assert plan_deployment(facts, known=()).stages[0].steps == opening(facts).steps


@pytest.mark.parametrize("on", [None, False])
def test_without_the_option_nothing_is_opened_and_the_command_names_it(on):
    facts = asked(swarm().facts(), on, host1=[DROP])
    assert not opening(facts)
    (finding,) = with_option(rules(facts), facts)
    assert finding.severity is Severity.ERROR
    assert finding.fix.startswith("iptables -I INPUT")
    assert "--open-firewall" in finding.fix.partition("#")[2]


@pytest.mark.parametrize(
    "own", [["-A INPUT -s 10.0.0.0/24 -j ACCEPT", DROP], ["-A INPUT -m set --match-set banned src -j DROP"]]
)
def test_a_firewall_that_lets_the_fleet_in_gets_nothing(own):
    assert not opening(asked(swarm().facts(), host1=own))


def test_a_rule_that_can_not_be_judged_is_not_relied_on():
    assert opening(asked(swarm().facts(), host1=["-A INPUT -m set --match-set admins src -j ACCEPT", DROP]))


def test_an_encrypted_network_needs_esp_and_a_closed_output_the_ports_of_the_peers():
    facts = swarm(network={"options": {"encrypted": ""}}).facts()
    assert lines(opening(asked(facts, host4=["-A OUTPUT -j DROP"]))) == {
        "host4": "let iptables pass esp, tcp 2377,7946, udp 4789,7946 to 10.0.0.11, 10.0.0.12/31"
    }


def test_the_tunnel_is_opened_although_the_rules_for_the_hosts_addresses_still_let_the_overlay_in():
    own = ["-A INPUT -s 10.0.0.12/31 -j ACCEPT", DROP]
    assert lines(opening(asked(moved().facts(), host1=own))) == {
        "host1": "let iptables pass all from overweave0"
    }


def test_a_tunnel_needs_only_its_port_and_its_interface():
    assert lines(opening(asked(moved().facts(), host1=[DROP]))) == {
        "host1": "let iptables pass udp 51820 from 10.0.0.12/31; all from overweave0"
    }


@pytest.mark.parametrize(
    ("name", "place"),
    [
        ("ufw", Place("ufw", "ip")),
        ("firewalld", Place("firewalld", table="public")),
        *(
            (f"firewalld{variant}", Place("firewalld", table="work"))
            for variant in ("-2.3", "-2.3-iptables", "-2.5", "-2.5-iptables")
        ),
    ],
)
def test_rules_go_into_the_firewall_that_manages_the_chain(name, place):
    (step,) = opening(with_firewall(asked(swarm().facts()), "host1", captured(name))).steps
    assert step.wanted.places == {(place, "in")}


def test_what_the_rules_end_is_a_note_and_a_later_rule_of_the_user_stays_an_error():
    facts = asked(swarm().facts(), host1=[DROP])
    assert [(f.check, f.severity) for f in with_option(rules(facts), facts)] == [("firewall.open", "note")]

    facts = recorded(facts, opening(facts))
    assert not opening(facts)
    assert [(f.check, f.severity) for f in with_option(rules(facts), facts)] == [("firewall.input", "error")]


def test_a_drop_before_routing_stays_an_error():
    facts = asked(swarm().facts(), host1=[DROP])
    own = facts.machines["host1"].firewall
    raw = parse_iptables("*raw\n:PREROUTING ACCEPT\n-A PREROUTING -p udp -j DROP\nCOMMIT", Tool.IPTABLES_NFT)
    facts = with_firewall(facts, "host1", replace(own, tables=(*own.tables, *raw)))
    assert {finding.severity for finding in with_option(rules(facts), facts)} == {Severity.ERROR}


def test_only_a_run_on_all_hosts_closes_what_is_not_needed():
    site = swarm()
    site.carry_out(plan_deployment(site.facts()))
    facts = asked(site.facts(), host1=[DROP])
    (step,) = opening(facts).steps
    more = Openings(peers=frozenset({ip_address("10.9.9.9")}), ports=frozenset({Port("tcp", 9790)}))
    facts = recorded(facts, replace_wanted(step, step.wanted | more))

    assert [one.wanted for one in closing(facts, Plan()).steps] == [step.wanted]
    some = facts.with_fleet(facts.fleet.only({"host1", "host2"}))
    assert not closing(some, Plan())
    assert closing(some, Plan(), gone=["10.9.9.9"]).steps[0].wanted.peers == step.wanted.peers


def replace_wanted(step, wanted):
    return make_plan(Stage("firewall", (replace(step, wanted=wanted),)))


@pytest.mark.parametrize(
    "damage",
    [
        {"places": [["nft", "inet", "filter; flush ruleset", "input", "", "in"]]},
        {"places": [["pf", "", "", "", "", "in"]]},
        {"places": 3},
        {"peers": ["web1"]},
        {"ports": [["tcp", "22 accept"]]},
    ],
)
def test_a_record_is_read_back_unless_it_is_damaged(damage):
    def read(text):
        return question.parse([Result(query("x"), 0, text, "")])

    (step,) = opening(asked(swarm().facts(), host1=[DROP])).steps
    assert read(step.wanted.text()) == step.wanted
    assert not read(json.dumps(json.loads(step.wanted.text()) | damage))


def test_rules_for_hundreds_of_hosts_are_judged_as_a_few():
    hosts = [f"10.{number}.0.7" for number in range(200)]
    accepts = [
        f"-A INPUT -s {host}/32 -p {to} -j ACCEPT" for host in hosts for to in ("udp", "tcp --dport 7946")
    ]
    text = "\n".join(("*filter", ":INPUT DROP", "-A INPUT -s 10.5.0.0/16 -j DROP", *accepts, "COMMIT"))
    (table,) = parse_iptables(text, Tool.IPTABLES_NFT)
    short = condensed(table)
    assert short.rules == 3
    assert list(map(str, samples([short], map(ip_address, [*hosts, "10.0.0.8"])))) == [
        "10.0.0.7",
        "10.5.0.7",
        "10.0.0.8",
    ]
    for peer in ("10.0.0.7", "10.5.0.7", "10.199.0.7", "10.0.0.8"):
        for sent in (packet(text, peer=peer) for text in ("udp 4789", "tcp 7946", "tcp 2377")):
            assert [one.rule for one in drops([short], sent)] == [one.rule for one in drops([table], sent)]
