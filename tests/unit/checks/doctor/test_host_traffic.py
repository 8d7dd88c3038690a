"""What keeps a host from forwarding is an error where containers run, and explains the probes that fail."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Interface, IPv4Network, IPv6Interface

import pytest
from tests.unit.checks.check.test_failures import group_failed_probes
from tests.unit.checks.preflight.test_machines import HEALTHY_MACHINE, Site, inventory_of
from tests.unit.remote.facts.answers import answer_queries

from overweave.agent.model.labels import ROUTED_LABEL
from overweave.agent.model.records import Accept, Result
from overweave.checks.check.failures import attach_likely_cause
from overweave.checks.check.verdict import list_proof_findings, replace_guesses
from overweave.checks.doctor.host_traffic import check_host_traffic
from overweave.checks.preflight.forwarding import check_forwarding
from overweave.checks.proof.matrix import Cause, Matrix
from overweave.checks.proof.rules import GUESSING_RULES, RULES, UNEXPLAINED_RULE
from overweave.cli.report.check.check_entries import make_failure_entry
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.findings import Outage, error
from overweave.remote.facts.docker.engine import Container, NetworkFact
from overweave.remote.facts.live import Live
from overweave.remote.facts.net import forwarding
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.facts.net.forwarding import Forwarding, SavedLine
from overweave.remote.facts.net.interfaces import Interface, Interfaces, Route
from overweave.remote.facts.store.records import Records
from overweave.remote.firewall.iptables import parse_iptables
from overweave.remote.firewall.rules import Tool
from overweave.remote.steps import RestartEngine

UPLINKS = (
    Interface("eth0", 1500, (IPv4Interface("10.0.0.11/24"),)),
    Interface("eth1", 1500, (IPv4Interface("10.9.0.11/24"),)),
)
DEFAULT = Route(IPv4Network("0.0.0.0/0"), "eth0", True)
SWARM = Interfaces(
    (*UPLINKS, Interface("docker_gwbridge", 1500, (IPv4Interface("172.18.0.1/16"),))), (DEFAULT,)
)
ROUTED = Interfaces(
    (
        *UPLINKS,
        Interface("ow-bridge", 1450, (IPv4Interface("10.211.0.1/24"),), (IPv6Interface("fd00::1/64"),)),
    ),
    (
        DEFAULT,
        Route(IPv4Network("10.211.0.0/24"), "ow-bridge", routed=True),
        *(Route(IPv4Network(f"10.211.{n}.0/24"), "ow-vxlan", True, routed=True) for n in (1, 2)),
    ),
)
OUTSIDE, BOTH = Outage.FORWARDING, Outage.FORWARDING | Outage.DATA


def make_facts(
    interfaces=SWARM, settings=None, rules="", *, containers=1, daemon=None, accept=(), **firewall
):
    site = Site(inventory_of(2))
    site.boxes["host1"].daemon_json = daemon or {}
    facts = site.facts()
    host = facts.hosts["host1"]
    engine = replace(host.engine, containers=(Container("web", "nginx", True, {}),) * containers)
    text = (
        "*filter\n:FORWARD DROP [0:0]\n:DOCKER-USER - [0:0]\n"
        "-A FORWARD -j DOCKER-USER\n-A FORWARD -j ACCEPT\n"
        + "".join(f"-A DOCKER-USER {rule}\n" for rule in rules.splitlines())
        + "COMMIT\n"
    )
    machine = replace(
        HEALTHY_MACHINE,
        forwarding=settings if isinstance(settings, Forwarding) else Forwarding(settings or {}),
        firewall=Firewall(Tool.IPTABLES_NFT, tuple(parse_iptables(text, Tool.IPTABLES_NFT)), **firewall),
    )
    return replace(
        facts,
        fleet=replace(facts.fleet, check=replace(facts.fleet.check, accept=accept)),
        hosts={"host1": replace(host, engine=engine, interfaces=interfaces)},
        machines={"host1": machine},
    )


def find_faults(*arguments, **options):
    return list(check_host_traffic(Live(make_facts(*arguments, **options), {}, None), None))


@pytest.mark.parametrize(
    ("interfaces", "off", "name", "breaks"),
    [
        (SWARM, "ipv4/ip_forward ipv4/conf/eth0/forwarding", "ipv4.ip_forward", OUTSIDE),
        (SWARM, "ipv4/conf/eth0/forwarding", "ipv4.conf.eth0.forwarding", OUTSIDE),
        (SWARM, "ipv4/conf/docker_gwbridge/forwarding", "ipv4.conf.docker_gwbridge.forwarding", OUTSIDE),
        (ROUTED, "ipv4/ip_forward", "ipv4.ip_forward", BOTH),
        (ROUTED, "ipv4/conf/ow-bridge/forwarding", "ipv4.conf.ow-bridge.forwarding", BOTH),
        (ROUTED, "ipv4/conf/eth0/forwarding", "ipv4.conf.eth0.forwarding", OUTSIDE),
        (ROUTED, "ipv4/conf/ow-vxlan/forwarding", "ipv4.conf.ow-vxlan.forwarding", Outage.DATA),
        (ROUTED, "ipv6/conf/all/forwarding", "ipv6.conf.all.forwarding", Outage.DATA),
    ],
)
def test_disabled_forwarding_is_one_error_that_repair_corrects(interfaces, off, name, breaks):
    (fault,) = find_faults(interfaces, dict.fromkeys(off.split(), 0))
    assert (fault.finding.severity, fault.finding.seen) == ("error", f"net.{name} is 0")
    assert fault.finding.breaks == breaks
    assert [str(step) for step in fault.remedies] == [f"sysctl net.{name}=1"]


def test_disabled_forwarding_only_warns_without_containers_and_before_a_deployment():
    off = {"ipv4/ip_forward": 0}
    assert [fault.finding.severity for fault in find_faults(SWARM, off, containers=0)] == ["warning"]
    assert [finding.severity for finding in check_forwarding(make_facts(SWARM, off))] == ["warning"]


@pytest.mark.parametrize(
    "setting", ["ipv4/conf/eth1/forwarding", "ipv6/conf/all/forwarding", "bridge/bridge-nf-call-iptables"]
)
def test_setting_that_no_packet_meets_is_no_fault(setting):
    assert not find_faults(SWARM, Forwarding({setting: 0}, (SavedLine(setting, "/etc/sysctl.conf", 1),)))


def test_engine_without_docker_proxy_needs_the_bridge_filter():
    (fault,) = find_faults(SWARM, {"bridge/bridge-nf-call-iptables": 0}, daemon={"userland-proxy": False})
    assert [str(step) for step in fault.remedies] == ["sysctl net.bridge.bridge-nf-call-iptables=1"]


@pytest.mark.parametrize(("tracked", "checks"), [(899, []), (900, ["kernel.conntrack"])])
def test_conntrack_table_is_full_at_nine_tenths(tracked, checks):
    faults = find_faults(SWARM, {forwarding.TRACKED: tracked, forwarding.TRACKED_LIMIT: 1000})
    assert [fault.finding.check for fault in faults] == checks


@pytest.mark.parametrize(
    ("interfaces", "rules", "breaks"),
    [
        (SWARM, "-j DROP", OUTSIDE),
        (SWARM, "-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN\n-j DROP", OUTSIDE),
        (SWARM, "-i eth0 -p tcp -m tcp --dport 80 -j DROP", None),
        (SWARM, "-i docker_gwbridge -j DROP", None),
        (SWARM, "-p tcp -m tcp --dport 443 -j RETURN\n-j DROP", None),
        (SWARM, "-m mark --mark 0x1 -j DROP", None),
        (ROUTED, "-j DROP", BOTH),
        (ROUTED, "-i ow-vxlan -j DROP", Outage.DATA),
        (ROUTED, "-s 10.211.1.0/24 -j DROP", None),
    ],
)
def test_only_a_rule_that_drops_everything_is_an_error(interfaces, rules, breaks):
    findings = [fault.finding for fault in find_faults(interfaces, rules=rules)]
    assert [(found.check, found.breaks) for found in findings] == [("firewall.forward", breaks)] * bool(
        breaks
    )
    assert all(f"`iptables -t filter -D DOCKER-USER {rules.splitlines()[-1]}`" in f.fix for f in findings)


def test_host_whose_egress_may_fail_may_drop_everything():
    assert not find_faults(rules="-j DROP", accept=(Accept("egress", ("host1",)),))


def test_flushed_nat_table_is_an_error():
    (fault,) = find_faults(lacks_engine_nat=True)
    assert (fault.finding.check, fault.finding.severity) == ("firewall.engine-chains", "error")


@pytest.mark.parametrize(
    ("bridge", "options", "severity"),
    [
        ("ow-bridge", {}, "warning"),
        ("docker0", {}, "error"),
        ("ow-bridge", {"daemon": {"userland-proxy": False}}, "error"),
        ("ow-bridge", {"rules": "-j DROP"}, "error"),
    ],
)
def test_flushed_nat_table_only_warns_while_the_routed_agent_stands_in(bridge, options, severity):
    facts = make_facts(ROUTED, lacks_engine_nat=True, **options)
    host = facts.hosts["host1"]
    labels = {ROUTED_LABEL: "10.211.0.0/16"} if bridge == "ow-bridge" else {}
    network = NetworkFact("1", "net", "bridge", "local", (), {}, labels=labels)
    web = Container("web", "nginx", True, {}, ("net",))
    host = replace(host, engine=replace(host.engine, containers=(web,), networks=(network,)))
    (fault,) = check_host_traffic(Live(replace(facts, hosts={"host1": host}), {}, None), None)
    assert (fault.finding.check, fault.finding.severity) == ("firewall.engine-chains", severity)


def test_repair_restarts_the_engine_whose_rules_are_gone_and_its_containers():
    facts = make_facts(lacks_engine_nat=True)
    (fault,) = check_host_traffic(Live(facts, {}, Records(frozenset(), {}, (), (), {})), None)
    assert fault.finding.fix.startswith("`overweave repair`")
    assert [(type(step), step.stops) for step in fault.remedies] == [(RestartEngine, ("web",))]


def test_without_a_control_plane_flushed_rules_name_no_repair_that_would_do_nothing():
    (fault,) = find_faults(lacks_engine_nat=True)
    assert (fault.finding.fix.startswith("fix the store first"), fault.remedies) == (True, ())


def test_preflight_advises_a_restart_that_starts_the_containers_again():
    (finding,) = check_forwarding(make_facts(lacks_engine_nat=True))
    assert finding.fix == f"`{RESTART_COMMAND}`"


ETC, LIB, OFF = "/etc/sysctl.d", "/usr/lib/sysctl.d", "net.ipv4.ip_forward = 0"


@pytest.mark.parametrize(
    ("files", "blamed"),
    [
        ({f"{ETC}/60-cis.conf": OFF}, [f"{ETC}/60-cis.conf"]),
        ({f"{ETC}/60-cis.conf": "-net/ipv4/conf/all/forwarding=0"}, [f"{ETC}/60-cis.conf"]),
        ({f"{ETC}/60-cis.conf": OFF, f"{LIB}/99-docker.conf": "net.ipv4.ip_forward=1"}, []),
        ({f"{ETC}/99-docker.conf": "net.ipv4.ip_forward=1", "/etc/sysctl.conf": OFF}, ["/etc/sysctl.conf"]),
        ({f"{ETC}/50-own.conf": "", f"{LIB}/50-own.conf": OFF}, []),
        ({f"{ETC}/1.conf": OFF, f"{ETC}/2.conf": OFF}, [f"{ETC}/1.conf", f"{ETC}/2.conf"]),
    ],
)
def test_file_that_would_turn_forwarding_off_is_a_warning_unless_another_overrules_it(files, blamed):
    listing = "\n".join((*files, *(f"{file}:7:{line}" for file, line in files.items() if line)))
    settings = forwarding.question.parse(answer_queries(forwarding.question.queries, {"sysctl.d": listing}))
    assert [(fault.finding.severity, fault.finding.seen) for fault in find_faults(SWARM, settings)] == [
        ("warning", f"line 7 of {file} sets net.ipv4.ip_forward to 0") for file in blamed
    ]


@pytest.mark.parametrize(
    ("check", "outage"),
    [
        ("peers.reach", Outage.DATA),
        ("names.lookup", Outage.MEMBER),
        ("egress.fleet", Outage.FORWARDING),
        ("ports.remote", Outage.FORWARDING),
    ],
)
def test_any_error_explains_the_failures_that_its_outage_causes(check, outage):
    probe = Result(check, source_host="a", source="web", target_host="b", target="db")
    (failure,) = group_failed_probes(lambda _: True, [probe])
    finding = replace(error("engine.new", "broken", host=failure.hosts[0]), breaks=outage)
    assert attach_likely_cause(failure, [finding]).cause == finding


@pytest.mark.parametrize(
    ("host", "cause"), [("b", "it may follow from engine.new on b: fix that first"), ("c", "unknown")]
)
def test_cause_of_a_failure_is_unknown_only_if_its_hosts_have_no_error(host, cause):
    (failure,) = group_failed_probes(lambda probe: probe.target == "db-b")
    failure = attach_likely_cause(failure, [error("engine.new", "broken", host=host)])
    assert ("cause", cause) in make_failure_entry(failure).lines


@pytest.mark.parametrize("rule", [UNEXPLAINED_RULE, *RULES], ids=lambda rule: rule.name)
def test_no_rule_of_the_proof_is_at_a_loss_beside_an_error_of_its_hosts(rule):
    seen = rule.seen.replace("{largest}", "the cause is unknown")
    cause = Cause(rule.name, "a -> b", seen, rule.fix, pairs=(("a", "b"),))
    proof, known = (
        Matrix("overweave", ("a", "b"), (), {}, causes=(cause,)),
        error("engine.new", "broken", host="b"),
    )
    (finding,) = list_proof_findings(replace_guesses(proof, [known]), [known])
    assert "unknown" not in finding.line
    assert "no rule explains" not in finding.line
    assert replace_guesses(proof, [replace(known, host="c")]) == proof
    left = list_proof_findings(proof, [replace(known, breaks=Outage.DATA)])
    assert bool(left) == (rule.name not in GUESSING_RULES)
