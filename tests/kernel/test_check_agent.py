"""The hosts' part of `check` finds the containers, probes what they use, and names what fails."""

import json
import subprocess

import pytest
from tests.kernel.namespaces import assert_arrives
from tests.kernel.resolvers import RESOLVER, UPSTREAM, add_engine_resolver, await_answer, serve_upstream
from tests.kernel.routed_fleet import MEMBERS, OUTSIDER, RANGES, Fleet
from tests.kernel.test_policy import DB, WEB
from tests.kernel.test_segments import BACK, FRONT

from overweave.agent.check.requests import CheckRequests
from overweave.agent.linux.translations import write_translations
from overweave.agent.model.labels import ANCHOR_PREFIX
from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.model.records import KINDS, Host, Target
from overweave.agent.model.routed_config import POLICY_TABLE
from overweave.agent.monitor.watch import WatchRequestHandler
from overweave.agent.probe.trace_translations import TranslationRequestHandler
from overweave.checks.probing.answers import decode_answer
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.kernel
HOSTS = tuple(Host(one.name, one.address, 22, one.address) for one in MEMBERS)
TARGETS = (Target(OUTSIDER, 443), Target("api.example", 443))
# What an engine does for egress and for a published port.
MASQUERADE = f"iptables -t nat -A POSTROUTING -s {RANGES[0]} -o eth0 -j MASQUERADE"
PUBLISH = """\
sysctl -qw net.ipv4.conf.all.route_localnet=1
iptables -t nat -A POSTROUTING -s 127.0.0.1 -d {0} -j MASQUERADE
for chain in PREROUTING OUTPUT; do iptables -t nat -A $chain -p tcp --dport 8080 -j DNAT --to {0}:80; done
"""


@pytest.fixture
def site(fleet):
    """The fleet with `web` on host1, `db` with a published port on host2, and servers outside."""
    fleet.web = add_engine_resolver(fleet.host1.run("web", WEB))
    fleet.db = add_engine_resolver(fleet.host2.run("db", DB, aliases=["postgres"]))
    fleet.db.listen(80)
    fleet.db.published[8080] = 80
    fleet.host2.sh(PUBLISH.format(fleet.db.address))
    fleet.outsider.sh(f"ip address add {UPSTREAM} dev lo")
    fleet.outsider.listen(443)
    serve_upstream(fleet.outsider, (OUTSIDER, 53))
    for host in fleet.hosts:
        host.sh(MASQUERADE)
    for source, target in ((fleet.web, fleet.db), (fleet.db, fleet.web)):
        await_answer(source, target.name, target.address)
        assert_arrives(source, target, target.address6)
    return fleet


def run_check_round(site, kinds=KINDS):
    """Return the results of one round on both hosts."""
    programs = {host.config.local_member.name: host.start_program("check") for host in site.hosts}
    listings = {
        name: program.call(CheckRequests.start, ProbeSettings(name, HOSTS, TARGETS), "", kinds).listing
        for name, program in programs.items()
    }
    results = []
    for name, program in programs.items():
        others = {other: listing for other, listing in listings.items() if other != name}
        results += program.call(CheckRequests.measure, others)
    return results


def list_problems(results):
    return {
        (result.check, result.source or result.source_host, result.problem)
        for result in results
        if result.problem
    }


def test_healthy_fleet_passes_every_kind_of_probe(site):
    results = run_check_round(site)
    assert list_problems(results) == set()
    checks = ("peers.reach", "names.lookup", "egress.fleet", "egress.names", "egress.target")
    assert {(one.check, one.source or one.source_host) for one in results} == {
        *((check, container) for check in checks for container in ("web", "db")),
        ("ports.local", "host2"),
        ("ports.remote", "host1"),
    }


def test_large_packet_loss_is_distinguished_from_dead_peer(site):
    site.db.sh("iptables -A INPUT -p tcp --syn -j DROP")
    site.web.sh("iptables -A INPUT -m length --length 1000: -j DROP")
    assert list_problems(run_check_round(site, ["peers"])) == {
        ("peers.reach", "web", f"no answer from {site.db.address}:80"),
        ("peers.size", "db", "packets of 1450 bytes are lost, and small ones arrive"),
    }


@pytest.mark.parametrize(
    ("file", "text", "problem"),
    [
        ("hosts", "10.211.9.9 db", "its /etc/hosts gives 10.211.9.9 for db"),
        ("resolv.conf", "nameserver 127.0.0.9", f"its resolv.conf lacks Docker's resolver {RESOLVER}"),
        ("resolv.conf", f"nameserver {OUTSIDER}", f"db.overweave resolves to {UPSTREAM}"),
        ("resolv.conf", f"nameserver {RESOLVER}\nsearch corp", "with ndots:1, search domains come first"),
    ],
    ids=["stale entry", "dead resolver", "other resolver", "search domain"],
)
def test_name_check_uses_hosts_file_and_resolv_conf_of_the_container(site, file, text, problem):
    (site.web.root / "run" / file).write_text(text)
    ((check, source, seen),) = list_problems(run_check_round(site, ["names"]))
    assert (check, source) == ("names.lookup", "web")
    assert problem in seen


def test_failed_egress_says_whether_the_host_reaches_the_target(site):
    site.host1.sh("iptables -t mangle -A FORWARD -o eth0 -j DROP")
    site.outsider.sh(f"iptables -A INPUT -s {site.host1.address} -d {UPSTREAM} -j DROP")
    assert list_problems(run_check_round(site, ["egress"])) == {
        ("egress.fleet", "web", f"no answer from {site.host2.address}:22, which its host reaches"),
        ("egress.target", "web", f"no answer from {OUTSIDER}:443, which its host reaches"),
        ("egress.target", "web", f"no answer from {UPSTREAM}:443, which its host can't reach either"),
    }


def start_fake_docker_proxy(namespace, target):
    """Start a process with the command line of a docker-proxy for port 8080."""
    flags = f"-proto tcp -host-ip 0.0.0.0 -host-port 8080 -container-ip {target} -container-port 80"
    words = ("docker-proxy", "-c", "read end", *flags.split())
    with namespace.entered():
        namespace.stack.enter_context(subprocess.Popen(words, executable="bash", stdin=subprocess.PIPE))


def test_published_port_without_nat_rule_passes_only_if_host_runs_docker_proxy(site):
    site.host2.sh("iptables -t nat -F OUTPUT")
    site.host2.listen(8080)
    # As with Docker in Docker, whose proxies are among the host's processes.
    start_fake_docker_proxy(site.db, site.db.address)
    assert list_problems(run_check_round(site, ["ports"])) == {
        ("ports.local", "host2", f"{address}:8080 leads to a program of the host")
        for address in (site.host2.address, "127.0.0.1")
    }
    start_fake_docker_proxy(site.host2, site.db.address)
    assert list_problems(run_check_round(site, ["ports"])) == set()


def test_check_passes_with_enforced_policy_and_fails_once_its_nft_rules_are_deleted(site):
    only_outsider = [{"to": {"range": f"{OUTSIDER}/32"}, "ports": ["tcp/443"]}]
    site.set_policy(
        [{"to": {"label": "role=db"}, "allow": []}, {"from": {"label": "role=web"}, "allow": only_outsider}]
    )
    assert list_problems(run_check_round(site)) == set()
    for host in site.hosts:
        host.stop_agent()
        host.sh(f"nft list tables | sed -n '/ {POLICY_TABLE}$/s/^/delete /p' | nft -f -")
    problems = list_problems(run_check_round(site, ["policy"]))
    assert {check for check, _, _ in problems} == {"policy.forbidden"}
    assert any(source == "web" and f"reaches {site.db.address}:80," in seen for _, source, seen in problems)


def test_rounds_of_a_monitor_find_a_way_between_two_networks_and_keep_probing_it(stack):
    host = Fleet(stack, segments=(FRONT, BACK)).start_agents().host1
    for number, segment in enumerate((None, FRONT, BACK)):
        host.run(f"{ANCHOR_PREFIX}{number}", segment=segment)
    host.stop_agent()
    program = host.start_program("watch", "host1", "/run/no.service", "/run")
    program.call(WatchRequestHandler.start, ProbeSettings("host1", HOSTS[:1]))

    def run_round():
        program.send(WatchRequestHandler.measure, {})
        # The other lines are for the journal.
        answer = next(line for line in program.process.stdout if line.startswith("token answer"))
        return decode_answer(WatchRequestHandler.measure, json.loads(answer.split()[2]))[1]

    assert ("peers", "passed", 3) in run_round().counts
    host.sh("nft flush ruleset; ip xfrm policy flush")
    wait_for(lambda: [one.check for one in run_round().failed] == ["peers.isolation"] * 6, 60, "all six ways")


def test_trace_is_told_what_a_container_translates(fleet):
    client = fleet.host1.run("client")
    table = {"10.0.0.2": {"address": "10.0.0.3", "expires": False}}
    with client.entered():
        write_translations("shop", table, 0)
    program = fleet.host1.start_program("trace_translations")
    assert program.call(TranslationRequestHandler.read, f"/proc/{client.pid}/ns/net") == {"shop": table}
