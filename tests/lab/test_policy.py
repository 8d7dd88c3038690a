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
from tests.lab.bed import CHECKOUT
from tests.lab.counter import run_counter
from tests.lab.host_state import diff_persistent_state
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.policies import (
    find_policy_mismatches,
    make_nsenter_prefix,
    make_python_command,
    start_echo_server,
)
from tests.lab.routed import OUTSIDE, get_container_address, resolve_names
from tests.policy_model import Party

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
FLEET = ("host1", "host2", "host3")
FLEET_OPTIONS = ("-H", ",".join(FLEET))
AGENT, FOLDER = "overweave-routed", "/var/lib/overweave/routed"
ADDRESS_KEYS = ("IPAddress", "GlobalIPv6Address")
PORTS = (("tcp", 81), ("tcp", 82), ("udp", 81), ("udp", 82), ("icmp", 0))
WEB_TO_DB = [{"to": {"label": "role=db"}, "allow": [{"from": {"label": "role=web"}, "ports": ["tcp/81"]}]}]
# Connects to port 81 of some addresses until /run/enough exists. Prints its attempts, and those that passed.
UNAUTHORIZED_CLIENT = """\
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
SEND_DATAGRAM = """\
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
SEND_VLAN_TAGGED = """\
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
    """Yield a routed network with a policy; afterwards, assert that destroying it restores the hosts."""
    with routed.create_routed_bed(tmp_path_factory.mktemp("policy"), (*routed.ENGINES, "28")) as bed:
        routed.serve_outside_names(bed, "host4", FLEET)
        before, kernels = bed.state(), routed.read_kernel_states(bed, FLEET)
        bed.write(bed.inventory.name, bed.wanted() | {"backend": "auto"})
        ran = policies.deploy_policy(bed, WEB_TO_DB, "--ipv6", *FLEET_OPTIONS).ok()
        assert ALL_PAIRS_GREEN in ran.out
        assert "rule 1: label role=db matches no container on overweave" in ran.err
        yield bed
        bed.fab("destroy-overlay", "--yes", *FLEET_OPTIONS).ok()
        assert [one for one in diff_persistent_state(before, bed.state()) if "pid" not in one] == []
        assert routed.read_kernel_states(bed, FLEET) == kernels


@pytest.fixture
def fleet(lab):
    yield lab
    lab.mend()
    for host in lab.hosts:
        lab.do(host.name, "systemctl stop 't-*'; docker ps -aq -f name=^t- | xargs -r docker rm -f")
    for name in FLEET:
        lab.do(name, f"systemctl start {AGENT}")


def deploy_policy(bed, policy):
    return policies.deploy_policy(bed, policy, *FLEET_OPTIONS).ok()


def start_container(bed, host, name, role="", options=""):
    """Start a container on the network, and return its address."""
    label = f"--label role={role}" if role else ""
    swarms.run_idle_container(bed, host, name, f"--network overweave {label} {options}")
    return get_container_address(bed, host, name)


def is_open(bed, host, container, target, *, wanted):
    return wanted != bool(find_policy_mismatches(bed, host, container, [(target, "tcp", 81, wanted)]))


def test_enforced_policy_matches_reference_model(fleet):
    """With published ports and the hosts' own nft. tests/kernel/test_policy.py has many more policies."""
    seeds = range(2)
    random, outside = Random(seeds.start), Party("", fleet.hosts[3].address)
    placed = {f"t-{number}": FLEET[number % 3] for number in range(6)}
    parties, published = {}, []
    for number, (name, host) in enumerate(placed.items()):
        labels = policy_model.random_labels(random)
        words = shlex.join(f"--label={key}={value}" for key, value in labels.items())
        start_container(fleet, host, name, options=f"{words} -p 810{number}:81 -p 810{number}:81/udp")
        start_echo_server(fleet, host, name)
        parties[host, name] = [
            Party(name, get_container_address(fleet, host, name, key), labels) for key in ADDRESS_KEYS
        ]
        published += [(fleet.lab.host(host).address, 8100 + number, parties[host, name][0])]
    containers = [party for its in parties.values() for party in its]
    for host in FLEET:
        gateways = (
            get_container_address(fleet, host, f"t-{FLEET.index(host)}", key)
            for key in ("Gateway", "IPv6Gateway")
        )
        parties[host, ""] = [Party("", gateway, host=host) for gateway in gateways]
    for host in ("host2", "host4"):
        start_echo_server(fleet, host)
    others = {host: [Party("", fleet.hosts[1].address, host="host2"), outside] for host in FLEET}
    # Also without a policy, a host takes no connections at its slice's first address from other slices.
    others["host2"] += parties["host2", ""]
    network = ("10.211.0.0/16", "fd4f:5700::/24")

    for seed in seeds:
        ranges = [outside.address, f"{routed.LAN}.0/24", "10.0.0.0/8"]
        policy = policy_model.random_policy(Random(seed), list(placed), FLEET, ranges)
        deploy_policy(fleet, policy)
        targets = {
            at: [
                (server.address, *port, policy_model.is_allowed(policy, network, client, server, *port))
                for client, server, port in itertools.product(
                    its, containers + (others[at[0]] if at[1] else []), PORTS
                )
                if (":" in client.address) == (":" in server.address) and client != server
            ]
            for at, its in parties.items()
        }
        for host, protocol, (at, port, server) in itertools.product(fleet.hosts, ("tcp", "udp"), published):
            allowed = policy_model.is_allowed(policy, network, Party("", host.address), server, protocol, 81)
            targets.setdefault((host.name, ""), []).append((at, protocol, port, allowed))
        with ThreadPoolExecutor(len(targets)) as pool:
            found = {at: pool.submit(find_policy_mismatches, fleet, *at, its) for at, its in targets.items()}
        mistakes = [f"{at}: {its}" for at, one in found.items() if (its := one.result())]
        assert not mistakes, "\n".join(map(str, (f"seed {seed}", *policy, *containers, *mistakes)))
        for name, host in list(placed.items())[:3]:
            names = resolve_names(fleet, host, "example.org", "t-5", container=name)
            assert names == [[OUTSIDE], [parties["host3", "t-5"][0].address]]


def test_container_reusing_an_ip_inherits_no_policy_permissions_while_agent_is_stopped(fleet):
    deploy_policy(fleet, WEB_TO_DB)
    db, web, cache = (
        start_container(fleet, "host3", "t-db", "db"),
        start_container(fleet, "host1", "t-web", "web"),
        start_container(fleet, "host1", "t-old"),
    )
    start_container(fleet, "host2", "t-stranger")
    start_echo_server(fleet, "host3", "t-db")
    start_echo_server(fleet, "host4")
    assert is_open(fleet, "host1", "t-web", db, wanted=True)
    for name in ("host1", "host3"):
        fleet.do(name, f"systemctl stop {AGENT}")
    assert is_open(fleet, "host1", "t-web", db, wanted=True)

    fleet.do("host1", "docker rm -f t-web t-old")
    assert (start_container(fleet, "host1", "t-heir"), start_container(fleet, "host1", "t-new", "db")) == (
        web,
        cache,
    )
    start_echo_server(fleet, "host1", "t-new")
    both = [(db, "tcp", 81, False), (fleet.hosts[3].address, "tcp", 81, True)]
    assert find_policy_mismatches(fleet, "host1", "t-heir", both) == []
    assert not is_open(fleet, "host2", "t-stranger", cache, wanted=False)

    # host3 still takes that address for the web's.
    fleet.do("host1", f"systemctl start {AGENT}")
    start_container(fleet, "host2", "t-web", "web")
    assert is_open(fleet, "host2", "t-web", cache, wanted=True)
    assert not is_open(fleet, "host1", "t-heir", db, wanted=False)


def count_leaks_during_churn(bed, rounds):
    """Let unauthorized clients keep connecting while databases take the addresses of unprotected containers.

    Return the number of attempts, and the number that got through.
    """
    databases = {host: start_container(bed, host, "t-db", "db") for host in FLEET}
    for host in FLEET:
        start_container(bed, host, "t-stranger")
        start_container(bed, host, "t-web", "web")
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
        calling = make_nsenter_prefix("t-stranger") + make_python_command(
            UNAUTHORIZED_CLIENT, *databases.values()
        )
        unauthorized_clients = [
            pool.submit(bed.lab.host(host).run, ("sh", "-c", calling), timeout=1500) for host in FLEET
        ]
        try:
            list(pool.map(come_and_go, FLEET))
        finally:
            for host in FLEET:
                bed.do(host, "touch /run/enough")
    return [
        sum(map(int, column))
        for column in zip(*(future.result().stdout.split() for future in unauthorized_clients), strict=True)
    ]


@pytest.mark.long
def test_unauthorized_clients_stay_blocked_during_container_churn(fleet):
    deploy_policy(fleet, WEB_TO_DB)
    attempts = 0
    while attempts < 50_000:
        more, passed = count_leaks_during_churn(fleet, 5)
        print(f"{passed} of {more} attempts got through")
        assert passed == 0
        attempts += more
        for host in FLEET:
            fleet.do(host, "docker rm -f t-stranger t-web")


@pytest.mark.long
def test_unauthorized_clients_reach_new_containers_if_bridge_nft_table_is_disabled(fleet):
    deploy_policy(fleet, WEB_TO_DB)
    for host in FLEET:
        # The ruleset is "inet table + bridge table". With `or`, it is only the first.
        remove = f"sed -i.whole 's/+ _render_table_refill(/or _render_table_refill(/' {FOLDER}/agent.py"
        fleet.do(host, f"{remove}; systemctl restart {AGENT}; nft flush table bridge overweave_policy")
        restore = f"mv {FOLDER}/agent.py.whole {FOLDER}/agent.py; systemctl restart {AGENT}"
        fleet.undo.append(lambda host=host, restore=restore: fleet.do(host, restore))
    attempts, passed = count_leaks_during_churn(fleet, 3)
    print(f"{passed} of {attempts} attempts got through")
    assert passed > 0


@pytest.mark.long
@pytest.mark.parametrize("host", ["host1", "host3"])
def test_policy_blocks_same_host_broadcast_spoofing_vlan_and_proxy_bypass(fleet, host):
    """The host may reach the database, so docker-proxy could."""
    web_and_host = [{"from": {"label": "role=web"}}, {"from": {"host": host}}]
    deploy_policy(fleet, [{"to": {"label": "role=db"}, "allow": web_and_host}])
    db, web = (
        start_container(fleet, host, "t-db", "db", "-p 8181:81"),
        start_container(fleet, host, "t-web", "web"),
    )
    start_container(fleet, host, "t-stranger")
    link_local = (
        fleet.do(host, make_nsenter_prefix("t-db") + "ip -6 -br address show eth0 scope link")
        .split()[2]
        .partition("/")[0]
    )

    def arrives(sender, *words, program=SEND_DATAGRAM):
        command = make_nsenter_prefix(sender) + make_python_command(program, *words)
        return (
            fleet.do(host, f"{make_nsenter_prefix('t-db')}{make_python_command(LISTENER)} {command}")
            == "True\n"
        )

    wait_for(lambda: arrives("t-web", "", db), 30, "the web's datagram")
    broadcast = f"{db.rpartition('.')[0]}.255"
    for target in (db, broadcast, "255.255.255.255", "224.0.0.1", "ff02::1%eth0", f"{link_local}%eth0"):
        assert not arrives("t-stranger", "", target), target
    for forged in (web, get_container_address(fleet, host, "t-db", "Gateway")):
        assert not arrives("t-stranger", forged, db), forged
    assert arrives("t-web", 0, web, db, program=SEND_VLAN_TAGGED)
    for tags, target in itertools.product((1, 2), (db, "255.255.255.255")):
        assert not arrives(
            "t-stranger",
            tags,
            get_container_address(fleet, host, "t-stranger"),
            target,
            program=SEND_VLAN_TAGGED,
        ), tags

    start_echo_server(fleet, host, "t-db")
    assert (
        find_policy_mismatches(fleet, host, "", [("127.0.0.1", "tcp", 8181, True), (db, "tcp", 81, True)])
        == []
    )
    host_addresses = (
        fleet.lab.host(host).address,
        *(get_container_address(fleet, host, "t-db", key) for key in ("Gateway", "IPv6Gateway")),
    )
    assert (
        find_policy_mismatches(
            fleet, host, "t-stranger", [(host_address, "tcp", 8181, False) for host_address in host_addresses]
        )
        == []
    )


def test_policy_survives_firewall_reload_flush_and_boot_without_agent(fleet):
    deploy_policy(fleet, WEB_TO_DB)
    always, host = "--restart always", fleet.lab.host("host3")
    for name, role in (("t-db", "db"), ("t-web", "web"), ("t-stranger", "")):
        start_container(fleet, "host3", name, role, always)

    def holds(*, for_web=True):
        db = get_container_address(fleet, "host3", "t-db")
        assert is_open(fleet, "host3", "t-web", db, wanted=for_web) == for_web
        assert not is_open(fleet, "host3", "t-stranger", db, wanted=False)

    start_echo_server(fleet, "host3", "t-db")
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
    start_echo_server(fleet, "host3", "t-db")
    holds(for_web=False)
    deploy_policy(fleet, WEB_TO_DB)
    holds()


@pytest.mark.long
def test_allowed_connection_survives_policy_changes(fleet):
    deploy_policy(fleet, [])
    to_counter = {"to": {"name": "counter"}, "allow": [{"from": {}, "ports": "tcp/6379"}]}
    from_all = {"from": {}, "allow": [{"to": {"name": "counter"}}]}
    with run_counter(fleet, "host3", ("host1", "host3")) as counter:
        since = time.time()
        for policy in ([to_counter], [to_counter, from_all, *WEB_TO_DB], [from_all], []):
            deploy_policy(fleet, policy)
            counter.wait()
        kept = counter.figures(since, of="kept")
        print(kept, counter.figures(since))
        assert (counter.figures(since).lost, kept.unanswered, kept.connections) == (0, 0, 0)


@pytest.mark.long
def test_policy_stays_until_explicitly_removed_and_failed_change_rolls_back(fleet):
    deploy_policy(fleet, WEB_TO_DB)
    db = start_container(fleet, "host1", "t-db", "db")
    start_echo_server(fleet, "host1", "t-db")
    assert deploy_policy(fleet, None).out == NOTHING_TO_DO
    state = fleet.state()
    assert "remove the policy" in policies.deploy_policy(fleet, [], "--dry-run", *FLEET_OPTIONS).ok().out
    assert "host3 would not learn of that" in policies.deploy_policy(fleet, [], "-H", "host1,host2").said

    fleet.do("host3", f"mkdir -p {FOLDER}/policy.json.new/in-the-way")
    assert policies.deploy_policy(fleet, [{"to": {"label": "role=db"}, "allow": [{}]}], *FLEET_OPTIONS).status
    fleet.do("host3", f"rm -r {FOLDER}/policy.json.new")
    assert not is_open(fleet, "host2", "", db, wanted=False)
    assert diff_persistent_state(state, fleet.state()) == []
    assert "its policy is not the inventory's" in fleet.fab("doctor", *FLEET_OPTIONS).out

    deploy_policy(fleet, [])
    assert is_open(fleet, "host2", "", db, wanted=True)
    assert "overweave_policy" not in fleet.do("host1", "nft list tables")


@pytest.mark.long
def test_documented_web_api_db_policy_allows_only_connections_to_the_next_tier(fleet):
    rules, file = map(
        yaml.safe_load, re.findall(r"```yaml\n(.*?)```", (CHECKOUT / "docs/policy.md").read_text(), re.S)[:2]
    )
    deploy_policy(fleet, rules["policy"])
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


def test_fake_container_inspect_data_has_only_fields_that_real_docker_returns(fleet):
    def list_fields(value, path=""):
        items = value.items() if isinstance(value, dict) else ()
        return {path}.union(*(list_fields(inner, f"{path}/{key}") for key, inner in items))

    with ExitStack() as stack:
        fake = Container(stack, "t-web", ("", ""), {}, [])
        fake.health = "healthy"
    for host in FLEET:
        start_container(fleet, host, "t-web", options="--health-cmd true")
        with closing(fleet.at(host)) as engine:
            real = engine.containers(filters={"name": "t-web"})[0] | engine.inspect_container("t-web")
        assert list_fields(fake.describe()) <= list_fields(real)
