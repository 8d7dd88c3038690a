"""The rules of `--open-firewall`, as plans."""

from __future__ import annotations

import json
from dataclasses import replace
from ipaddress import ip_address

import pytest
from tests.golden.site import Site, inventory_of
from tests.unit.checks.preflight.test_firewall_tunnel import with_iptables_rules
from tests.unit.network.tunnel.test_move import make_moved_site
from tests.unit.remote.firewall.packets import make_packet
from tests.unit.remote.firewall.test_captured import load_captured_firewall

from overweave.checks.preflight.firewall import apply_open_firewall_option, check_firewall_rules
from overweave.core.command import CommandResult, query
from overweave.core.findings import Severity
from overweave.deploy.plan import plan_deployment
from overweave.network.firewall.plans import plan_firewall_closing, plan_firewall_opening
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.installed.openings import Openings, RuleLocation, question
from overweave.remote.firewall.evaluate import find_packet_drops, pick_sample_addresses
from overweave.remote.firewall.iptables import parse_iptables
from overweave.remote.firewall.rules import Tool, condense_table
from overweave.remote.steps import Plan, Stage, make_plan

DROP = "-A INPUT -j DROP"


def with_open_firewall(facts, on=True, **lines):
    """Return the facts with `--open-firewall` set to ``on`` and the given iptables rules on each host."""
    return with_iptables_rules(facts.with_fleet(replace(facts.fleet, open_firewall=on)), **lines)


def make_swarm_site(count=4, **more):
    wanted = inventory_of(count, backend="swarm", **more)
    return Site({key: value for key, value in wanted.items() if key != "store"})


def with_firewall(facts, name, firewall):
    return replace(facts, machines={**facts.machines, name: replace(facts.machines[name], firewall=firewall)})


def record_openings(facts, plan):
    """Return the facts as if the hosts had recorded the plan's openings."""
    opened = {step.host: replace(facts.hosts[step.host], openings=step.wanted) for step in plan.steps}
    return replace(facts, hosts={**facts.hosts, **opened})


def format_steps_by_host(plan):
    return {step.host: str(step) for step in plan.steps}


def test_closed_firewall_opens_only_ports_for_hosts_swarm_role_and_only_to_peers():
    facts = with_open_firewall(make_swarm_site().facts(), host1=[DROP], host4=[DROP])
    assert format_steps_by_host(plan_firewall_opening(facts)) == {
        "host1": "let iptables pass tcp 2377,7946, udp 4789,7946 from 10.0.0.12/31, 10.0.0.14",
        "host4": "let iptables pass tcp 7946, udp 4789,7946 from 10.0.0.11, 10.0.0.12/31",
    }
    guard, opening, *_ = plan_deployment(facts, known=()).stages
    assert (guard.title, opening.steps) == ("guard", plan_firewall_opening(facts).steps)


@pytest.mark.parametrize("on", [None, False])
def test_firewall_is_not_changed_by_default_and_error_suggests_open_firewall_flag(on):
    facts = with_open_firewall(make_swarm_site().facts(), on, host1=[DROP])
    assert not plan_firewall_opening(facts)
    (finding,) = apply_open_firewall_option(check_firewall_rules(facts), facts)
    assert finding.severity is Severity.ERROR
    assert finding.fix.startswith("iptables -I INPUT")
    assert "--open-firewall" in finding.fix.partition("#")[2]


@pytest.mark.parametrize(
    "own", [["-A INPUT -s 10.0.0.0/24 -j ACCEPT", DROP], ["-A INPUT -m set --match-set banned src -j DROP"]]
)
def test_firewall_already_admitting_fleet_gets_no_rules(own):
    assert not plan_firewall_opening(with_open_firewall(make_swarm_site().facts(), host1=own))


def test_ports_are_opened_when_existing_accept_rule_depends_on_unknown_ipset():
    assert plan_firewall_opening(
        with_open_firewall(
            make_swarm_site().facts(), host1=["-A INPUT -m set --match-set admins src -j ACCEPT", DROP]
        )
    )


def test_blocking_output_chain_is_opened_for_esp_and_swarm_ports_of_encrypted_network():
    facts = make_swarm_site(network={"options": {"encrypted": ""}}).facts()
    assert format_steps_by_host(
        plan_firewall_opening(with_open_firewall(facts, host4=["-A OUTPUT -j DROP"]))
    ) == {"host4": "let iptables pass esp, tcp 2377,7946, udp 4789,7946 to 10.0.0.11, 10.0.0.12/31"}


def test_wireguard_interface_gets_accept_rule_even_if_peer_addresses_are_already_allowed():
    host_rules = ["-A INPUT -s 10.0.0.12/31 -j ACCEPT", DROP]
    assert format_steps_by_host(
        plan_firewall_opening(with_open_firewall(make_moved_site().facts(), host1=host_rules))
    ) == {"host1": "let iptables pass all from overweave0"}


def test_tunnel_opens_only_wireguard_port_and_interface():
    assert format_steps_by_host(
        plan_firewall_opening(with_open_firewall(make_moved_site().facts(), host1=[DROP]))
    ) == {"host1": "let iptables pass udp 51820 from 10.0.0.12/31; all from overweave0"}


@pytest.mark.parametrize(
    ("name", "place"),
    [
        ("ufw", RuleLocation("ufw", "ip")),
        ("firewalld", RuleLocation("firewalld", table="public")),
        *(
            (f"firewalld{variant}", RuleLocation("firewalld", table="work"))
            for variant in ("-2.3", "-2.3-iptables", "-2.5", "-2.5-iptables")
        ),
    ],
)
def test_rules_are_added_through_ufw_or_firewalld_when_active(name, place):
    (step,) = plan_firewall_opening(
        with_firewall(with_open_firewall(make_swarm_site().facts()), "host1", load_captured_firewall(name))
    ).steps
    assert step.wanted.places == {(place, "in")}


def test_drop_rule_is_an_error_only_if_it_still_blocks_after_ports_were_opened():
    facts = with_open_firewall(make_swarm_site().facts(), host1=[DROP])
    assert [
        (f.check, f.severity) for f in apply_open_firewall_option(check_firewall_rules(facts), facts)
    ] == [("firewall.open", "note")]

    facts = record_openings(facts, plan_firewall_opening(facts))
    assert not plan_firewall_opening(facts)
    assert [
        (f.check, f.severity) for f in apply_open_firewall_option(check_firewall_rules(facts), facts)
    ] == [("firewall.input", "error")]


def test_prerouting_drop_rule_remains_an_error_even_with_open_firewall_flag():
    facts = with_open_firewall(make_swarm_site().facts(), host1=[DROP])
    firewall = facts.machines["host1"].firewall
    raw = parse_iptables("*raw\n:PREROUTING ACCEPT\n-A PREROUTING -p udp -j DROP\nCOMMIT", Tool.IPTABLES_NFT)
    facts = with_firewall(facts, "host1", replace(firewall, tables=(*firewall.tables, *raw)))
    assert {
        finding.severity for finding in apply_open_firewall_option(check_firewall_rules(facts), facts)
    } == {Severity.ERROR}


def test_unneeded_ports_are_closed_only_when_command_runs_on_all_hosts():
    site = make_swarm_site()
    site.carry_out(plan_deployment(site.facts()))
    facts = with_open_firewall(site.facts(), host1=[DROP])
    (step,) = plan_firewall_opening(facts).steps
    more = Openings(peers=frozenset({ip_address("10.9.9.9")}), ports=frozenset({Port("tcp", 9790)}))
    facts = record_openings(facts, make_openings_plan(step, step.wanted | more))

    assert [one.wanted for one in plan_firewall_closing(facts, Plan()).steps] == [step.wanted]
    some = facts.with_fleet(facts.fleet.only({"host1", "host2"}))
    assert not plan_firewall_closing(some, Plan())
    assert plan_firewall_closing(some, Plan(), gone=["10.9.9.9"]).steps[0].wanted.peers == step.wanted.peers


def make_openings_plan(step, wanted):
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
def test_saved_list_of_opened_ports_round_trips_and_is_ignored_if_corrupt(damage):
    def read(text):
        return question.parse([CommandResult(query("x"), 0, text, "")])

    (step,) = plan_firewall_opening(with_open_firewall(make_swarm_site().facts(), host1=[DROP])).steps
    assert read(step.wanted.text()) == step.wanted
    assert not read(json.dumps(json.loads(step.wanted.text()) | damage))


def test_merging_per_address_iptables_rules_does_not_change_which_packets_are_dropped():
    hosts = [f"10.{number}.0.7" for number in range(200)]
    accepts = [
        f"-A INPUT -s {host}/32 -p {to} -j ACCEPT" for host in hosts for to in ("udp", "tcp --dport 7946")
    ]
    text = "\n".join(("*filter", ":INPUT DROP", "-A INPUT -s 10.5.0.0/16 -j DROP", *accepts, "COMMIT"))
    (table,) = parse_iptables(text, Tool.IPTABLES_NFT)
    short = condense_table(table)
    assert short.rules == 3
    assert list(map(str, pick_sample_addresses([short], map(ip_address, [*hosts, "10.0.0.8"])))) == [
        "10.0.0.7",
        "10.5.0.7",
        "10.0.0.8",
    ]
    for peer in ("10.0.0.7", "10.5.0.7", "10.199.0.7", "10.0.0.8"):
        for sent in (make_packet(text, peer=peer) for text in ("udp 4789", "tcp 7946", "tcp 2377")):
            assert [one.rule for one in find_packet_drops([short], sent)] == [
                one.rule for one in find_packet_drops([table], sent)
            ]
