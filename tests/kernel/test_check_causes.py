"""`check` names the cause of a failed probe, and no setting that the probe does not meet."""

import re

import pytest
from tests.kernel.resolvers import add_engine_resolver
from tests.kernel.routed_fleet import VXLAN_PORT, Fleet
from tests.kernel.test_check_agent import HOSTS
from tests.kernel.test_segments import FRONT

from overweave.agent.check.requests import CheckRequests
from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.model.records import Target
from overweave.agent.model.routed_config import BRIDGE
from overweave.checks.check.causes.search import CauseSearch
from overweave.checks.check.overlays import OverlayPaths
from overweave.checks.check.verdict import iter_probe_findings
from overweave.checks.probing.check_probes import ProbeOutcome

pytestmark = pytest.mark.kernel
DECOYS = """\
ip route add blackhole 198.51.100.0/24; ip rule add to 198.51.100.0/24 prohibit
iptables -A INPUT -p tcp --dport 81 -j DROP; ip link add spare mtu 600 type bridge
"""
NFT = "nft 'add table inet t; add chain inet t c {{ type filter hook input priority 0; %s; }}'"
SMALL_PORT = "ip link set {db.port} mtu 1280"
PEER_FAULTS = (
    ("web", "ip route add blackhole {db.address}", "host1: in web, the route `blackhole {db.address}`"),
    (
        "db",
        "ip rule add to {web.address} prohibit",
        "host2: in db, .*{web.address} prohibit` stops the answer",
    ),
    ("db", "iptables -A INPUT -p tcp -j REJECT --reject-with tcp-reset", "host2: in db, `.*REJECT.* drops"),
    ("db", "ip link set eth0 down", "host2: in db, eth0 is down"),
    ("web", "tc qdisc add dev eth0 root pfifo limit 0", "host1: in web, the pfifo qdisc of eth0"),
    ("host2", f"{SMALL_PORT}; ip link set {BRIDGE} mtu 1450", "host2: {db.port} has MTU 1280"),
    ("host2", "ip link set {db.port} nomaster", "host2: {db.port} is on no bridge"),
    ("host1", NFT % f"udp dport {VXLAN_PORT} drop", f"host1: `udp dport {VXLAN_PORT} drop`"),
    ("host1", "ip xfrm policy add proto udp dir out action block", "host1: the IPsec policy"),
)
EGRESS_FAULTS = (
    ("web", "ip route del default", "host1: in web, the missing default route"),
    ("host1", "sysctl net.ipv4.conf.eth0.forwarding=0", "host1: .*eth0.forwarding = 0"),
    ("host1", "iptables -t raw -A PREROUTING -s {web.address} -j NOTRACK", "host1: `.*(?i:notrack)` hides"),
)
FAULTS = [
    *(("peers.reach peers.size", *fault) for fault in PEER_FAULTS),
    *(("egress.fleet", *fault) for fault in EGRESS_FAULTS),
]


class Agents:
    """The hosts' real `check` programs, reached through pipes in place of ssh."""

    def __init__(self, fleet):
        self.programs = {host.config.local_member.name: host.start_program("check") for host in fleet.hosts}

    def call(self, hosts, request, *values):
        return {host: self.programs[host].call(request, *values) for host in hosts}

    def call_each(self, arguments, request, *values):
        return {host: self.programs[host].call(request, own, *values) for host, own in arguments.items()}

    def probe(self, kind, targets=()):
        """Return one round of host1's probes."""
        settings = {name: ProbeSettings(name, HOSTS, targets) for name in self.programs}
        surveys = self.call_each(settings, CheckRequests.start, "", [kind])
        results = self.programs["host1"].call(CheckRequests.measure, {"host2": surveys["host2"].listing})
        endpoints = tuple(endpoint for survey in surveys.values() for endpoint in survey.listing.endpoints)
        return ProbeOutcome(tuple(results), endpoints)


def start_site(stack, segment):
    """Return a fleet with two containers. Its agents are stopped, so that they repair nothing."""
    fleet = Fleet(stack, segments=(FRONT,)).start_agents()
    fleet.web, fleet.db = fleet.host1.run("web", segment=segment), fleet.host2.run("db", segment=segment)
    add_engine_resolver(fleet.web)
    fleet.db.listen(80)
    for host in fleet.hosts:
        host.stop_agent()
    for namespace in (*fleet.hosts, fleet.web, fleet.db):
        namespace.sh(DECOYS)
    return fleet


def find_cause(site, checks, targets=()):
    agents = Agents(site)
    probed = agents.probe(checks.partition(".")[0], targets)
    (failed,) = (result for result in probed.results if result.problem and result.check in checks.split())
    cause = CauseSearch(agents, [failed], probed, OverlayPaths()).find_cause(failed)
    return f"{cause.host}: {cause.seen}" if cause else ""


@pytest.mark.parametrize(
    ("segment", "checks", "place", "script", "cause"),
    [
        # CI gives each fault to one of the two data paths.
        pytest.param(segment, *fault, id=f"{name}: {fault[2]}", marks=[pytest.mark.long] * ((n + turn) % 2))
        for n, fault in enumerate(FAULTS)
        for turn, (name, segment) in enumerate((("main", None), ("project", FRONT)))
    ],
)
def test_cause_is_what_the_probe_meets(stack, segment, checks, place, script, cause):
    site = start_site(stack, segment)
    getattr(site, place).sh(script.format_map(vars(site)))
    assert re.match(cause.format_map(vars(site)), find_cause(site, checks))


def test_smaller_mtu_that_a_router_reports_is_no_failure_in_either_ip_version(stack):
    """The bridge takes the MTU of its port, so its host tells the sender, whose kernel adapts."""
    site = start_site(stack, None)
    site.host2.sh(SMALL_PORT.format_map(vars(site)))
    assert not [result for result in Agents(site).probe("peers").results if result.problem]
    assert site.web.sh("ip route show cache; ip -6 route show cache").count("mtu 1280") == 2


def test_strict_reverse_path_filter_is_named_where_it_drops_the_probe(stack):
    site = start_site(stack, None)
    site.host2.sh(f"ip link set spare up; ip route add {site.web.address} dev spare")
    site.host2.sh("sysctl net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.ow-vxlan.rp_filter=1")
    assert find_cause(site, "peers.reach").startswith("host2: the strict rp_filter of ow-vxlan")


def test_closed_input_is_named_for_a_call_of_the_clients_own_host(stack):
    site = start_site(stack, None)
    site.host1.listen(8080)
    site.host1.sh("iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -i eth0 -j ACCEPT")
    site.host1.sh("iptables -P INPUT DROP")
    cause = find_cause(site, "egress.target", (Target(HOSTS[0].address, 8080),))
    assert re.match("host1: at the input hook, .*policy.* drops tcp 8080", cause), cause


def test_loss_between_the_hosts_is_blamed_on_neither(stack):
    site = start_site(stack, FRONT)
    site.outsider.sh("bridge link set dev host2 state 0")
    assert find_cause(site, "peers.reach") == ""


@pytest.mark.parametrize("segment", [None, FRONT], ids=["main", "project"])
def test_lost_masquerade_fails_although_the_other_host_can_answer(stack, segment):
    site = start_site(stack, segment)
    for host in site.hosts:
        host.sh("nft flush ruleset")
    assert re.match("host1: .*missing its MASQUERADE rule", find_cause(site, "egress.fleet"))
    site.host1.sh("iptables -t nat -A POSTROUTING -o eth0 -j MASQUERADE; ip xfrm policy flush")
    assert [result.problem for result in Agents(site).probe("egress").results] == [""]


def test_query_that_misses_the_resolver_is_blamed_on_its_nat_rule(stack):
    site = start_site(stack, FRONT)
    site.web.sh("nft flush ruleset")
    assert re.match("host1: in web, .*missing the NAT rule", find_cause(site, "names.lookup"))


def test_nearly_full_conntrack_table_is_an_error(stack):
    site = start_site(stack, None)
    assert not [result for result in Agents(site).probe("peers").results if result.problem]
    # The real limit belongs to the whole machine.
    site.host1.sh("echo 1 > /run/max; mount --bind /run/max /proc/sys/net/netfilter/nf_conntrack_max")
    (full,) = (result for result in Agents(site).probe("peers").results if result.problem)
    (finding,) = iter_probe_findings(ProbeOutcome((full._replace(state="failed"),)), {})
    assert (finding.check, finding.severity, finding.host) == ("kernel.conntrack", "error", "host1")
