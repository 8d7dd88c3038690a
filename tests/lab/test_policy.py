"""A network policy with IPv6 on Docker 20.10, 26 and 28. host4 is "the outside", with its resolver."""

from __future__ import annotations

import itertools
import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from random import Random

import pytest
import yaml
from tests import policy_model
from tests.kernel.engine import Container
from tests.lab import policies, routed, swarms
from tests.lab.bed import CHECKOUT, GREEN, NOTHING_TO_DO, differences
from tests.lab.counter import counting
from tests.lab.policies import inside, python, serve, wrong
from tests.lab.routed import OUTSIDE, address, look_up
from tests.policy_model import Party

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
FLEET = ("host1", "host2", "host3")
THREE = ("-H", ",".join(FLEET))
AGENT, FOLDER = "overweave-routed", "/var/lib/overweave/routed"
KEYS = ("IPAddress", "GlobalIPv6Address")
PORTS = (("tcp", 81), ("tcp", 82), ("udp", 81), ("udp", 82), ("icmp", 0))
WEB_TO_DB = [{"to": {"label": "role=db"}, "allow": [{"from": {"label": "role=web"}, "ports": ["tcp/81"]}]}]
# Connects to port 81 of some addresses until /run/enough exists. Prints its attempts, and those that passed.
STRANGER = """\
import os, select, socket, sys
attempts = passed = 0
while not os.path.exists("/run/enough"):
    sockets = [socket.socket() for _ in sys.argv[1:] * 3]
    for sock, address in zip(sockets, sys.argv[1:] * 3):
        sock.setblocking(False)
        sock.connect_ex((address, 81))
    select.select([], [], [], 0.01)
    for sock in select.select([], sockets, [], 0)[1]:
        passed += not sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    attempts += len(sockets)
    for sock in sockets:
        sock.close()
print(attempts, passed)
"""
# Prints whether a datagram reaches its own namespace's port 81 while the given command runs.
LISTENER = """\
import select, socket, subprocess, sys
sock = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
sock.bind(("", 81))
subprocess.run(sys.argv[1:], check=True)
print(bool(select.select([sock], [], [], 1)[0]))
"""
DATAGRAM = """\
import socket, sys
source, target = sys.argv[1:]
family, *_, to = socket.getaddrinfo(target, 81, type=socket.SOCK_DGRAM)[0]
sock = socket.socket(family, socket.SOCK_DGRAM)
sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
sock.setsockopt(socket.IPPROTO_IP, socket.IP_TRANSPARENT, 1)
sock.bind((source, 0))
sock.sendto(b"!", to)
"""
# The same datagram in a broadcast frame with so many tags of VLAN 0, which kernels take for none.
TAGGED = """\
import socket, struct, sys
tags, *ends = sys.argv[1:]
header = struct.pack("!HHIBBxx4s4s", 0x4500, 29, 0, 64, 17, *map(socket.inet_aton, ends))
header = header[:10] + struct.pack("!H", 0xFFFF - sum(struct.unpack("!10H", header)) % 0xFFFF) + header[12:]
sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
sock.bind(("eth0", 0))
ethernet = bytes([255] * 6) + sock.getsockname()[4] + bytes([129, 0, 0, 0]) * int(tags) + bytes([8, 0])
sock.send(ethernet + header + struct.pack("!HHHxx", 9999, 81, 9) + b"!")
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """At the end, the hosts are as they were."""
    with routed.hosts(tmp_path_factory.mktemp("policy"), (*routed.ENGINES, "28")) as bed:
        routed.serve_outside_names(bed, "host4", FLEET)
        before, kernels = bed.state(), routed.kernels(bed, FLEET)
        bed.write(bed.inventory.name, bed.wanted() | {"backend": "auto"})
        ran = policies.deploy(bed, WEB_TO_DB, "--ipv6", *THREE).ok()
        assert GREEN in ran.out
        assert "rule 1: label role=db matches no container on overweave" in ran.err
        yield bed
        bed.fab("destroy-overlay", "--yes", *THREE).ok()
        assert [one for one in differences(before, bed.state()) if "pid" not in one] == []
        assert routed.kernels(bed, FLEET) == kernels


@pytest.fixture
def fleet(lab):
    yield lab
    lab.mend()
    for host in lab.hosts:
        lab.do(host.name, "systemctl stop 't-*'; docker ps -aq -f name=^t- | xargs -r docker rm -f")
    for name in FLEET:
        lab.do(name, f"systemctl start {AGENT}")


def deploy(bed, policy):
    return policies.deploy(bed, policy, *THREE).ok()


def run(bed, host, name, role="", options=""):
    """Returns its address."""
    swarms.run(bed, host, name, f"--network overweave {f'--label role={role}' * bool(role)} {options}")
    return address(bed, host, name)


def is_open(bed, host, container, target, *, wanted):
    return wanted != bool(wrong(bed, host, container, [(target, "tcp", 81, wanted)]))


def test_the_hosts_let_through_what_a_model_of_the_rules_says(fleet):
    """With published ports and the hosts' own nft. tests/kernel/test_policy.py has many more policies."""
    seeds = range(2)
    random, outside = Random(seeds.start), Party("", fleet.hosts[3].address)
    placed = {f"t-{number}": FLEET[number % 3] for number in range(6)}
    parties, published = {}, []
    for number, (name, host) in enumerate(placed.items()):
        labels = policy_model.random_labels(random)
        words = shlex.join(f"--label={key}={value}" for key, value in labels.items())
        run(fleet, host, name, options=f"{words} -p 810{number}:81 -p 810{number}:81/udp")
        serve(fleet, host, name)
        parties[host, name] = [Party(name, address(fleet, host, name, key), labels) for key in KEYS]
        published += [(fleet.lab.host(host).address, 8100 + number, parties[host, name][0])]
    containers = [party for its in parties.values() for party in its]
    for host in FLEET:
        gateways = (address(fleet, host, f"t-{FLEET.index(host)}", key) for key in ("Gateway", "IPv6Gateway"))
        parties[host, ""] = [Party("", gateway, host=host) for gateway in gateways]
    for host in ("host2", "host4"):
        serve(fleet, host)
    others = {host: [Party("", fleet.hosts[1].address, host="host2"), outside] for host in FLEET}
    # Also without a policy, a host takes no connections at its slice's first address from other slices.
    others["host2"] += parties["host2", ""]
    network = ("10.211.0.0/16", "fd4f:5700::/24")

    for seed in seeds:
        ranges = [outside.address, f"{routed.LAN}.0/24", "10.0.0.0/8"]
        policy = policy_model.random_policy(Random(seed), list(placed), FLEET, ranges)
        deploy(fleet, policy)
        targets = {
            at: [
                (server.address, *port, policy_model.allows(policy, network, client, server, *port))
                for client, server, port in itertools.product(
                    its, containers + others[at[0]] * bool(at[1]), PORTS
                )
                if (":" in client.address) == (":" in server.address) and client != server
            ]
            for at, its in parties.items()
        }
        for host, protocol, (at, port, server) in itertools.product(fleet.hosts, ("tcp", "udp"), published):
            allowed = policy_model.allows(policy, network, Party("", host.address), server, protocol, 81)
            targets.setdefault((host.name, ""), []).append((at, protocol, port, allowed))
        with ThreadPoolExecutor(len(targets)) as pool:
            found = {at: pool.submit(wrong, fleet, *at, its) for at, its in targets.items()}
        mistakes = [f"{at}: {its}" for at, one in found.items() if (its := one.result())]
        assert not mistakes, "\n".join(map(str, (f"seed {seed}", *policy, *containers, *mistakes)))
        for name, host in list(placed.items())[:3]:
            names = look_up(fleet, host, "example.org", "t-5", container=name)
            assert names == [[OUTSIDE], [parties["host3", "t-5"][0].address]]


def test_a_new_container_has_no_rights_while_its_agent_is_dead(fleet):
    deploy(fleet, WEB_TO_DB)
    db, web, cache = (
        run(fleet, "host3", "t-db", "db"),
        run(fleet, "host1", "t-web", "web"),
        run(fleet, "host1", "t-old"),
    )
    run(fleet, "host2", "t-stranger")
    serve(fleet, "host3", "t-db")
    serve(fleet, "host4")
    assert is_open(fleet, "host1", "t-web", db, wanted=True)
    for name in ("host1", "host3"):
        fleet.do(name, f"systemctl stop {AGENT}")
    assert is_open(fleet, "host1", "t-web", db, wanted=True)

    fleet.do("host1", "docker rm -f t-web t-old")
    assert (run(fleet, "host1", "t-heir"), run(fleet, "host1", "t-new", "db")) == (web, cache)
    serve(fleet, "host1", "t-new")
    both = [(db, "tcp", 81, False), (fleet.hosts[3].address, "tcp", 81, True)]
    assert wrong(fleet, "host1", "t-heir", both) == []
    assert not is_open(fleet, "host2", "t-stranger", cache, wanted=False)

    # host3 still takes that address for the web's.
    fleet.do("host1", f"systemctl start {AGENT}")
    run(fleet, "host2", "t-web", "web")
    assert is_open(fleet, "host2", "t-web", cache, wanted=True)
    assert not is_open(fleet, "host1", "t-heir", db, wanted=False)


def churn(bed, rounds):
    """Strangers keep connecting while databases take the addresses of open containers. Returns their
    attempts, and those that got through."""
    databases = {host: run(bed, host, "t-db", "db") for host in FLEET}
    for host in FLEET:
        run(bed, host, "t-stranger")
        run(bed, host, "t-web", "web")
        bed.do(host, "rm -f /run/enough; docker rm -f t-db")

    def come_and_go(host):
        start = f"docker run -d --name t-db --network overweave --ip {databases[host]}"
        client = FLEET[FLEET.index(host) - 1]
        calls = f"docker exec t-web nc -w 10 {databases[host]} 81 -e true"
        for _ in range(rounds):
            bed.do(host, f"{start} {bed.image} sleep 99; docker rm -f t-db")
            bed.do(host, f"{start} --label role=db {bed.image} httpd -f -p 81")
            wait_for(lambda: bed.lab.host(client).run(("sh", "-c", calls)).ok, 30, "the allowed client")
            bed.do(host, "docker rm -f t-db")

    with ThreadPoolExecutor(6) as pool:
        calling = inside("t-stranger") + python(STRANGER, *databases.values())
        strangers = [
            pool.submit(bed.lab.host(host).run, ("sh", "-c", calling), timeout=1500) for host in FLEET
        ]
        try:
            list(pool.map(come_and_go, FLEET))
        finally:
            for host in FLEET:
                bed.do(host, "touch /run/enough")
    return [
        sum(map(int, column))
        for column in zip(*(one.result().stdout.split() for one in strangers), strict=True)
    ]


@pytest.mark.long
def test_no_stranger_gets_through_while_databases_come_and_go(fleet):
    deploy(fleet, WEB_TO_DB)
    attempts = 0
    while attempts < 50_000:
        more, passed = churn(fleet, 5)
        print(f"{passed} of {more} attempts got through")
        assert passed == 0
        attempts += more
        for host in FLEET:
            fleet.do(host, "docker rm -f t-stranger t-web")


@pytest.mark.long
def test_without_the_gate_strangers_get_through(fleet):
    deploy(fleet, WEB_TO_DB)
    for host in FLEET:
        remove = f"sed -i.whole 's/ + _refilling(\"bridge\", .*//' {FOLDER}/agent.py"
        fleet.do(host, f"{remove}; systemctl restart {AGENT}; nft flush table bridge overweave_policy")
        restore = f"mv {FOLDER}/agent.py.whole {FOLDER}/agent.py; systemctl restart {AGENT}"
        fleet.undo.append(lambda host=host, restore=restore: fleet.do(host, restore))
    attempts, passed = churn(fleet, 3)
    print(f"{passed} of {attempts} attempts got through")
    assert passed > 0


@pytest.mark.long
@pytest.mark.parametrize("host", ["host1", "host3"])
def test_there_is_no_way_around_the_rules_on_one_host(fleet, host):
    """The host may reach the database, so docker-proxy could."""
    web_and_host = [{"from": {"label": "role=web"}}, {"from": {"host": host}}]
    deploy(fleet, [{"to": {"label": "role=db"}, "allow": web_and_host}])
    db, web = run(fleet, host, "t-db", "db", "-p 8181:81"), run(fleet, host, "t-web", "web")
    run(fleet, host, "t-stranger")
    link_local = (
        fleet.do(host, inside("t-db") + "ip -6 -br address show eth0 scope link").split()[2].partition("/")[0]
    )

    def arrives(sender, *words, program=DATAGRAM):
        command = inside(sender) + python(program, *words)
        return fleet.do(host, f"{inside('t-db')}{python(LISTENER)} {command}") == "True\n"

    wait_for(lambda: arrives("t-web", "", db), 30, "the web's datagram")
    broadcast = f"{db.rpartition('.')[0]}.255"
    for target in (db, broadcast, "255.255.255.255", "224.0.0.1", "ff02::1%eth0", f"{link_local}%eth0"):
        assert not arrives("t-stranger", "", target), target
    for forged in (web, address(fleet, host, "t-db", "Gateway")):
        assert not arrives("t-stranger", forged, db), forged
    assert arrives("t-web", 0, web, db, program=TAGGED)
    for tags, target in itertools.product((1, 2), (db, "255.255.255.255")):
        assert not arrives("t-stranger", tags, address(fleet, host, "t-stranger"), target, program=TAGGED), (
            tags
        )

    serve(fleet, host, "t-db")
    assert wrong(fleet, host, "", [("127.0.0.1", "tcp", 8181, True), (db, "tcp", 81, True)]) == []
    own = (
        fleet.lab.host(host).address,
        *(address(fleet, host, "t-db", key) for key in ("Gateway", "IPv6Gateway")),
    )
    assert wrong(fleet, host, "t-stranger", [(at, "tcp", 8181, False) for at in own]) == []


def test_the_policy_outlasts_a_reload_a_flush_and_a_boot_without_the_agent(fleet):
    deploy(fleet, WEB_TO_DB)
    always, host = "--restart always", fleet.lab.host("host3")
    for name, role in (("t-db", "db"), ("t-web", "web"), ("t-stranger", "")):
        run(fleet, "host3", name, role, always)

    def holds(*, for_web=True):
        db = address(fleet, "host3", "t-db")
        assert is_open(fleet, "host3", "t-web", db, wanted=for_web) == for_web
        assert not is_open(fleet, "host3", "t-stranger", db, wanted=False)

    serve(fleet, "host3", "t-db")
    for harm in (
        "iptables-save | iptables-restore",
        "nft flush table inet overweave_policy",
        "nft insert rule inet overweave_policy judge goto exempt",
        "nft flush ruleset",
    ):
        fleet.do("host3", harm)
        wait_for(lambda: not fleet.do("host3", f"sh {FOLDER}/start.sh check").strip(), 30, "the repair")
        holds()

    fleet.do("host3", f"systemctl disable {AGENT}; sync")
    faults.power_off(host, hard=True)
    faults.power_on(host)
    wait_for(
        lambda: fleet.do("host3", "docker ps -q -f name=^t- | wc -l").strip() == "3", 60, "the containers"
    )
    serve(fleet, "host3", "t-db")
    holds(for_web=False)
    deploy(fleet, WEB_TO_DB)
    holds()


@pytest.mark.long
def test_a_connection_that_stays_allowed_outlasts_each_change(fleet):
    deploy(fleet, [])
    to_counter = {"to": {"name": "counter"}, "allow": [{"from": {}, "ports": "tcp/6379"}]}
    from_all = {"from": {}, "allow": [{"to": {"name": "counter"}}]}
    with counting(fleet, "host3", ("host1", "host3")) as counter:
        since = time.time()
        for policy in ([to_counter], [to_counter, from_all, *WEB_TO_DB], [from_all], []):
            deploy(fleet, policy)
            counter.wait()
        kept = counter.figures(since, of="kept")
        print(kept, counter.figures(since))
        assert (counter.figures(since).lost, kept.unanswered, kept.connections) == (0, 0, 0)


@pytest.mark.long
def test_a_policy_stays_until_the_inventory_takes_it_away_and_a_failed_change_is_rolled_back(fleet):
    deploy(fleet, WEB_TO_DB)
    db = run(fleet, "host1", "t-db", "db")
    serve(fleet, "host1", "t-db")
    assert deploy(fleet, None).out == NOTHING_TO_DO
    state = fleet.state()
    assert "remove the policy" in policies.deploy(fleet, [], "--dry-run", *THREE).ok().out
    assert "host3 would not learn of that" in policies.deploy(fleet, [], "-H", "host1,host2").said

    fleet.do("host3", f"mkdir -p {FOLDER}/policy.json.new/in-the-way")
    assert policies.deploy(fleet, [{"to": {"label": "role=db"}, "allow": [{}]}], *THREE).status
    fleet.do("host3", f"rm -r {FOLDER}/policy.json.new")
    assert not is_open(fleet, "host2", "", db, wanted=False)
    assert differences(state, fleet.state()) == []
    assert "its policy is not the inventory's" in fleet.fab("doctor", *THREE).out

    deploy(fleet, [])
    assert is_open(fleet, "host2", "", db, wanted=True)
    assert "overweave_policy" not in fleet.do("host1", "nft list tables")


@pytest.mark.long
def test_the_three_tiers_of_the_manual(fleet):
    rules, file = map(
        yaml.safe_load, re.findall(r"```yaml\n(.*?)```", (CHECKOUT / "docs/policy.md").read_text(), re.S)[:2]
    )
    deploy(fleet, rules["policy"])
    ports = {"web": 80, "api": 8080, "db": 5432}
    for name, port in ports.items():
        file["services"][name] |= {"image": fleet.image, "command": f"httpd -f -p {port}"}
    for host, service in (("host3", "web"), ("host2", "api"), ("host3", "db")):
        fleet.do(host, f"echo {shlex.quote(yaml.safe_dump(file))} | docker compose -f - up -d {service}")
        fleet.undo.append(
            lambda host=host: fleet.do(host, "docker ps -aq -f name=^shop | xargs -r docker rm -f")
        )

    def reaches(host, *command):
        return "404" in fleet.lab.host(host).run(command).output

    def calls(host, client, server):
        url = f"http://{server}:{ports.get(server, 81)}"
        return reaches(host, "docker", "exec", f"shop-{client}-1", "timeout", "3", "wget", "-O-", url)

    wait_for(lambda: calls("host3", "web", "api") and calls("host2", "api", "db"), 30, "the tiers")
    assert reaches("host4", "curl", "-m", "5", fleet.hosts[2].address)
    assert not any(calls("host3", *pair) for pair in (("web", "db"), ("db", "web"), ("db", "api")))


def test_fake_engine_of_the_kernel_tier_has_only_fields_that_real_engines_have(fleet):
    def list_fields(value, path=""):
        items = value.items() if isinstance(value, dict) else ()
        return {path}.union(*(list_fields(inner, f"{path}/{key}") for key, inner in items))

    with ExitStack() as stack:
        fake = Container(stack, "t-web", ("", ""), {}, [])
        fake.health = "healthy"
    for host in FLEET:
        run(fleet, host, "t-web", options="--health-cmd true")
        with closing(fleet.at(host)) as engine:
            real = engine.containers(filters={"name": "t-web"})[0] | engine.inspect_container("t-web")
        assert list_fields(fake.describe()) <= list_fields(real)
