"""Who talks to whom, the policy that allows just that, and the question before a policy cuts.

On the routed network host1 has Docker 20.10 and host2 has 28; host3 is "the outside".
"""

from __future__ import annotations

import json
import os
import re
import shlex

import pytest
import yaml
from tests.lab import policies, routed, swarms
from tests.lab.marks import on_both
from tests.lab.policies import inside, python, serve, wrong
from tests.lab.routed import address

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
FLEET = ("host1", "host2")
TWO = ("-H", ",".join(FLEET))
POLICY = "/var/lib/overweave/routed/policy.json"
# A busy machine must not outlast what a container's namespace remembers.
REMEMBER = "sysctl -q " + " ".join(
    f"net.netfilter.nf_conntrack_{timeout}=900"
    for timeout in (
        "udp_timeout",
        "udp_timeout_stream",
        "icmp_timeout",
        "tcp_timeout_time_wait",
        "tcp_timeout_close",
    )
)
# Keeps each connection to port 83 open.
KEEPER = """\
import socket
server = socket.create_server(("", 83), family=socket.AF_INET6, dualstack_ipv6=True)
kept = []
while True:
    kept.append(server.accept())
"""
# Opens connections to an address and a port, says so in a file, and keeps them.
HOLDER = """\
import signal, socket, sys
file, target, port, count = sys.argv[1:]
kept = [socket.create_connection((target, int(port))) for _ in range(int(count))]
open(file, "w")
signal.pause()
"""
# Calls an address and a port once from each of some sources.
CROWD = """\
import socket, sys
target, port, *sources = sys.argv[1:]
for source in sources:
    socket.create_connection((target, int(port)), 10, (source, 0)).recv(1)
"""
# Sends a datagram to each of some ports, and waits for no answer.
SENDER = """\
import socket, sys
target, first, last = sys.argv[1:]
with socket.socket(type=socket.SOCK_DGRAM) as sock:
    for port in range(int(first), int(last) + 1):
        sock.sendto(b"!", (target, port))
"""


def clean(bed):
    bed.mend()
    for host in bed.hosts:
        bed.do(host.name, "systemctl stop 't-*'; docker ps -aq -f name=^t- | xargs -r docker rm -f")


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with routed.hosts(tmp_path_factory.mktemp("flows"), ("20.10-consul", "28", "28")) as bed:
        routed.serve_outside_names(bed, "host3", FLEET)
        bed.deploy("--ipv6", *TWO).ok()
        yield bed


@pytest.fixture
def fleet(lab):
    if lab.wanted().get("policy"):
        policies.deploy(lab, [], *TWO).ok()
    yield lab
    clean(lab)


@pytest.fixture
def overlay(deployed):
    yield deployed
    clean(deployed)


def run(bed, host, name, options=""):
    """A container that answers at ports 81 and 82, and keeps connections at 83. Returns its address."""
    swarms.run(bed, host, name, f"--network overweave {options}")
    bed.do(host, inside(name) + REMEMBER)
    bed.do(host, f"systemd-run --quiet --collect --unit t-keeper-{name} {inside(name)}{python(KEEPER)}")
    serve(bed, host, name)
    bed.do(host, f"until {inside(name)}ss -Hltn | grep -q :83; do sleep 0.02; done")
    return address(bed, host, name)


def hold(bed, host, container, target, port=83, count=1):
    unit = f"t-holder-{os.urandom(4).hex()}"
    holder = inside(container) + python(HOLDER, f"/run/{unit}", target, port, count)
    bed.do(host, f"systemd-run --quiet --collect --unit {unit} {holder}")
    wait_for(lambda: bed.lab.host(host).run(("test", "-e", f"/run/{unit}")).ok, 60, "the connections")


def talk(bed, host, container, *targets):
    assert wrong(bed, host, container, [(*target, True) for target in targets]) == []


def report(bed, *options):
    return json.loads(bed.fab("flows", "--json", "-", *options).ok().out)


def ends(flow):
    return flow["client"]["name"], flow["server"]["name"], flow["protocol"], flow["port"]


def counts(flows):
    """Connections and open ones. Only of IPv4: a host still knows the IPv6 of earlier tests' containers."""
    of_ipv4 = (flow for flow in flows if ":" not in flow["server"]["address"])
    return {ends(flow): (flow["connections"], flow["open"]) for flow in of_ipv4}


def cuts(ran):
    steps = (step for stage in json.loads(ran.out)["stages"] for step in stage["steps"])
    return sorted(tuple(cut.values()) for step in steps for cut in step.get("cuts", ()))


def test_a_policy_asks_before_it_cuts_a_connection(fleet):
    db = run(fleet, "host2", "t-db", "--label role=db")
    for name in ("t-web", "t-old"):
        swarms.run(fleet, "host1", name)
        hold(fleet, "host1", name, db, count=2)
    only_web = [{"to": {"label": "role=db"}, "allow": [{"from": {"name": "t-web"}}]}]
    fleet.write(fleet.inventory.name, fleet.wanted() | {"policy": only_web})

    refused = fleet.fab("deploy-overlay", *TWO)
    assert "cuts:\n  t-old (host1) -> t-db (host2) tcp/83: 2 open; by rule 1\nhost" in refused.out.replace(
        "\n\n", "\n"
    )
    assert "The policy cuts 2 open connections. Nobody is there to ask." in refused.said
    assert refused.status == 2
    for host in FLEET:
        fleet.do(host, f"test ! -e {POLICY}")


@pytest.mark.long
def test_a_plan_lists_only_what_the_new_policy_newly_forbids(fleet):
    db = run(fleet, "host2", "t-db", "--label role=db -p 8183:83")
    for name in ("t-web", "t-old"):
        swarms.run(fleet, "host2", name)
    hold(fleet, "host2", "t-old", address(fleet, "host2", "t-db", "GlobalIPv6Address"))
    hold(fleet, "host2", "t-old", db)
    hold(fleet, "host2", "t-web", db)
    hold(fleet, "host3", "", fleet.hosts[1].address, 8183)
    talk(fleet, "host1", "", (db, "tcp", 81))
    outside = fleet.hosts[2].address
    allow = [{"from": {"name": "t-web"}}, {"from": {"range": outside}}]

    def policy(entries):
        return [{"to": {"label": "role=db"}, "allow": entries}]

    def plan(entries):
        return policies.deploy(fleet, policy(entries), "--dry-run", "--json", "-", *TWO).ok()

    assert cuts(plan([{}])) == []
    assert cuts(plan(allow)) == [
        ("host1", "t-db (host2)", "tcp/81", 1, 0, [1]),
        ("t-old (host2)", "t-db (host2)", "tcp/83", 2, 2, [1]),
    ]

    terminal, its_input = os.openpty()
    os.write(terminal, b"n\ny\n")
    for status in (2, 0):
        asked = fleet.fab("deploy-overlay", *TWO, stdin=its_input)
        assert "cuts 2 open connections, and forbids 1 connection that ended lately. [y/N]" in asked.err
        assert (asked.status, fleet.lab.host("host2").run(("test", "-e", POLICY)).ok) == (status, not status)
    os.close(terminal)
    os.close(its_input)

    assert "looking for connections" not in plan(allow).err
    assert cuts(plan(allow[:1])) == [(outside, "t-db (host2)", "tcp/83", 1, 1, [1])]
    fleet.write(fleet.inventory.name, fleet.wanted() | {"policy": policy([*allow, {"ports": "icmp"}])})
    fleet.fab("deploy-overlay", *TWO).ok()


@pytest.mark.long
def test_a_policy_asks_if_the_connections_of_a_host_can_not_be_read(fleet):
    swarms.run(fleet, "host2", "t-db")
    fleet.do("host2", "systemctl stop overweave-routed")
    broken = "/usr/local/bin/python3.8"
    fleet.do("host2", f"printf '#!/bin/sh\\nexit 1\\n' > {broken}; chmod +x {broken}")
    fleet.undo.append(lambda: fleet.do("host2", f"rm {broken}; systemctl start overweave-routed"))
    fleet.write(fleet.inventory.name, fleet.wanted() | {"policy": [{"to": {}, "allow": []}]})

    refused = fleet.fab("deploy-overlay", *TWO)
    assert "the policy may cut unlisted connections of host2: the agent has ended" in refused.out
    assert "may cut unlisted connections of host2. Nobody is there to ask." in refused.said
    suggested = fleet.fab("flows", "--suggest", *TWO)
    assert (suggested.status, "# INCOMPLETE: host2 was not read" in suggested.out) == (1, True)


@pytest.mark.long
def test_with_the_suggested_policy_what_talked_still_talks_and_the_rest_does_not(fleet):
    def compose(project, service):
        labels = {"project": project, "service": service}
        return shlex.join(f"--label=com.docker.compose.{key}={value}" for key, value in labels.items())

    placed = {"t-web": "host1", "t-api": "host2", "t-db": "host2", "t-odd": "host1"}
    at = {
        "t-web": run(fleet, "host1", "t-web", compose("no", "1.10") + " -p 8181:81"),
        "t-api": run(fleet, "host2", "t-api", compose("shop", "null") + " -p 8182:82"),
        "t-db": run(fleet, "host2", "t-db"),
        "t-odd": run(fleet, "host1", "t-odd", compose("x}\npolicy: [] #", "é: ' \"")),
    }
    db6 = address(fleet, "host2", "t-db", "GlobalIPv6Address")
    host1, host2, outside = (host.address for host in fleet.hosts)
    serve(fleet, "host3")
    talked = {
        ("host1", "t-web"): [(at["t-api"], "tcp", 81), (at["t-api"], "icmp", 0), (outside, "udp", 82)],
        ("host2", "t-api"): [(db6, "tcp", 82), (host1, "tcp", 8181)],
        ("host2", "t-db"): [(host2, "tcp", 8182)],
        ("host1", "t-odd"): [(at["t-db"], "udp", 81), (at["t-db"], "udp", 82)],
        ("host1", ""): [(at["t-db"], "tcp", 81)],
        ("host3", ""): [(host1, "tcp", 8181)],
    }
    routed.look_up(fleet, "host1", "example.org", "t-db", container="t-web")
    # Last come IPv6 and docker-proxy, which only the host remembers.
    for where, targets in sorted(talked.items(), key=lambda item: item[0][0] == "host2"):
        talk(fleet, *where, *targets)

    suggested = fleet.fab("flows", "--suggest", "--seconds", "0.1", *TWO).ok().out
    assert "It was watched for 0.1 s" in suggested
    assert '- to: {project: "no", service: "1.10"}' in suggested
    assert "udp/81-82" in suggested
    assert "53" not in "".join(line for line in suggested.splitlines() if "ports:" in line)
    fleet.write(fleet.inventory.name, {k: v for k, v in fleet.wanted().items() if k != "policy"})
    fleet.inventory.write_text(fleet.inventory.read_text() + suggested)
    assert "cuts" not in fleet.fab("deploy-overlay", *TWO).ok().out
    fleet.fab("check", *TWO).ok()
    assert report(fleet, *TWO)["dropped"] == []

    ports = (("tcp", 81), ("tcp", 82), ("udp", 81), ("udp", 82), ("icmp", 0))
    # A rule holds for both families, and a port behind docker-proxy is open to anybody.
    talked["host2", "t-api"].append((at["t-db"], "tcp", 82))
    for (host, name), targets in talked.items():
        servers = [its for other, its in at.items() if other != name and host != "host3"]
        others = [(server, *port) for server in servers + [outside] * (name in placed) for port in ports]
        allowed = {*targets, (at["t-api"], "tcp", 82)}
        assert wrong(fleet, host, name, [(*one, one in allowed) for one in {*targets, *others}]) == [], name

    after = report(fleet, *TWO)
    rules = yaml.safe_load(suggested)["policy"]
    dropped = {ends(flow): flow["denial"] for flow in after["dropped"]}
    of_db = 1 + [rule.get("to") for rule in rules].index({"name": "t-db"})
    assert dropped["t-web", "t-db", "tcp", 81] == {"direction": "to", "rules": [1, of_db]}
    assert dropped["t-web", "t-db", "icmp", 0] == {"direction": "to", "rules": [1, of_db]}
    assert dropped["t-odd", outside, "udp", 82] == {"direction": "from", "rules": [2]}
    assert dropped.keys().isdisjoint(counts(after["flows"]))
    assert [flow for flow in after["flows"] if flow["denial"]] == []
    assert wrong(fleet, "host1", "t-web", [(db6, "udp", 81, False), (db6, "icmp", 0, False)]) == []
    of_ipv6 = {ends(flow) for flow in report(fleet, *TWO)["dropped"] if flow["server"]["address"] == db6}
    assert of_ipv6 == {("t-web", "t-db", "udp", 81), ("t-web", "t-db", "icmp", 0)}


@pytest.mark.long
def test_a_container_does_not_get_the_flows_of_the_last_owner_of_its_address(fleet):
    db = run(fleet, "host2", "t-db")
    gone = run(fleet, "host1", "t-gone")
    talk(fleet, "host1", "t-gone", (db, "tcp", 81))
    fleet.do("host1", "systemctl stop t-t-gone t-keeper-t-gone; docker rm -f t-gone")
    assert run(fleet, "host1", "t-heir") == gone
    found = report(fleet, "--suggest", *TWO)
    assert counts(found["flows"]) == {(gone, "t-db", "tcp", 81): (1, 0)}
    assert len(yaml.safe_load(found["suggestion"])["policy"]) == 2
    assert f"no container has that address: {gone} -> t-db (host2) tcp/81" in found["suggestion"]


def test_jobs_that_end_between_two_readings_are_named(fleet):
    db = run(fleet, "host2", "t-db")
    job = "docker run --rm --name t-job$port --network overweave"
    job += f' {fleet.image} sh -c "sleep 1; nc -w 1 {db} $port"'
    loop = f"while :; do for port in 81 82; do {job}; done; done"
    fleet.do(
        "host1", f"echo {shlex.quote(loop)} > /run/jobs; systemd-run --collect --unit t-jobs sh /run/jobs"
    )
    seen = counts(report(fleet, "--seconds", "25", *TWO)["flows"])
    assert {(client, port) for client, _, _, port in seen if client.startswith("t-")} == {
        ("t-job81", 81),
        ("t-job82", 82),
    }


@pytest.mark.long
def test_many_outside_clients_become_one_flow_unless_a_policy_tells_them_apart(fleet):
    run(fleet, "host2", "t-web", "-p 8181:81")
    sources = [f"{routed.LAN}.{number}" for number in range(128, 168)]
    for verb, its in (("add", lambda work: work()), ("delete", fleet.undo.append)):
        script = "; ".join(f"ip address {verb} {source}/32 dev eth0" for source in sources)
        its(lambda script=script: fleet.do("host3", script))
    fleet.do("host3", python(CROWD, fleet.hosts[1].address, 8181, *sources))
    assert counts(report(fleet, *TWO)["flows"]) == {(f"{routed.LAN}.128/26", "t-web", "tcp", 81): (40, 0)}

    but_one = {"range": f"{routed.LAN}.0/24", "except": sources[20]}
    policy = [{"to": {}, "allow": [{"from": but_one}]}]
    planned = policies.deploy(fleet, policy, "--dry-run", "--json", "-", *TWO).ok()
    assert cuts(planned) == [(sources[20], "t-web (host2)", "tcp/81", 1, 0, [1])]


@pytest.mark.long
def test_datagrams_without_an_answer_count_if_they_arrive_and_a_host_has_a_limit(fleet):
    logs = run(fleet, "host2", "t-logs")
    run(fleet, "host1", "t-app")
    gateway = address(fleet, "host1", "t-app", "Gateway")
    talk(fleet, "host1", "t-app", (logs, "tcp", 81))
    for target in (logs, gateway, f"{logs.rpartition('.')[0]}.99"):
        fleet.do("host1", inside("t-app") + python(SENDER, target, 514, 514))
    assert counts(report(fleet, *TWO)["flows"]) == {
        ("t-app", "t-logs", "tcp", 81): (1, 0),
        ("t-app", "t-logs", "udp", 514): (1, 1),
        ("t-app", "host1", "udp", 514): (1, 1),
    }

    fleet.do("host1", inside("t-app") + python(SENDER, fleet.hosts[2].address, 10_001, 15_100))
    ran = fleet.fab("flows", *TWO)
    assert ran.status == 1
    assert re.search(r"host1 was not read in full: it has 10\d more flows than the 5000 busiest", ran.out)


@pytest.mark.long
@on_both
def test_on_an_overlay_each_connection_counts_once_and_probes_do_not(overlay):
    db, web = run(overlay, "host2", "t-db"), run(overlay, "host1", "t-web", "-p 8183:83")
    run(overlay, "host2", "t-job")
    serve(overlay, "host3")
    overlay.fab("check")
    assert report(overlay)["flows"] == []

    hold(overlay, "host1", "t-web", db, count=3)
    hold(overlay, "host2", "t-job", db, count=2)
    hold(overlay, "host3", "", overlay.hosts[0].address, 8183)
    talk(overlay, "host2", "t-job", (web, "udp", 81), (overlay.hosts[2].address, "tcp", 82))
    assert counts(report(overlay)["flows"]) == {
        ("t-web", "t-db", "tcp", 83): (3, 3),
        ("t-job", "t-db", "tcp", 83): (2, 2),
        ("host3", "t-web", "tcp", 83): (1, 1),
        ("t-job", "t-web", "udp", 81): (1, 1),
        ("t-job", "host3", "tcp", 82): (1, 0),
    }
    lines = [line.split() for line in overlay.fab("flows").ok().out.splitlines()]
    assert ["t-web", "(host1)", "t-db", "(host2)", "tcp/83", "3", "3"] in lines
    missing = overlay.fab("flows", "--network", "bridge")
    assert (missing.status, "no network bridge that spans" in missing.said) == (4, True)
