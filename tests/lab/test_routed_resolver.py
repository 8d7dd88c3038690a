"""The names and routes inside the containers of a routed network with IPv6, on Docker 20.10, 26 and 28, also
while the agent fails. host4 is "the outside", with its resolver."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.lab import policies, routed, swarms
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.policies import find_policy_mismatches, start_echo_server
from tests.lab.requests_by_name import run_request_clients
from tests.lab.routed import OUTSIDE, get_container_address, resolve_names, wait_for_records

from overweave.agent.routed.main import STABLE_RUN_FILE
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
FLEET = ("host1", "host2", "host3")
FLEET_ARGS = ("-H", ",".join(FLEET))
AGENT, FOLDER = "overweave-routed", "/var/lib/overweave/routed"
NETWORK_OPTION = "--network overweave"
POLICY = [{"to": {"label": "role=db"}, "allow": [{"from": {"label": "role=web"}, "ports": ["tcp/81"]}]}]
CAP_SYS_ADMIN = 1 << 21
HOST_SOCKETS = 4


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """Deploy a routed network, and create the bridge network app_default on each host.

    Its name sorts first, so it gets a container's default route.
    """
    with routed.create_routed_bed(tmp_path_factory.mktemp("resolver"), (*routed.ENGINES, "28")) as bed:
        routed.serve_outside_names(bed, "host4", FLEET)
        assert ALL_PAIRS_GREEN in bed.deploy("--ipv6", *FLEET_ARGS).ok().out
        for number, host in enumerate(FLEET, 1):
            bed.do(host, f"docker network create --ipv6 --subnet fd00:{number}::/64 app_default")
        yield bed


@pytest.fixture
def fleet(lab):
    yield lab
    lab.mend()
    for host in FLEET:
        lab.do(host, "systemctl stop 't-*'; docker ps -aq -f name=^t- | xargs -r docker rm -f")
        lab.do(host, f"systemctl start {AGENT}")


def find_next_host(host):
    return FLEET[(FLEET.index(host) + 1) % len(FLEET)]


def run_on_all(work):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(work, FLEET))


def start_server(bed, host, name, options=""):
    """Start a container that answers at ports 81 and 82, and return its address when all hosts know it."""
    swarms.run_idle_container(bed, host, name, f"{NETWORK_OPTION} {options}")
    start_echo_server(bed, host, name)
    found = get_container_address(bed, host, name)
    for other in FLEET:
        wait_for_records(bed, other, name, [found])
    return found


def read_agent_unit_property(bed, host, key):
    return int(bed.do(host, f"systemctl show --value -p {key} {AGENT}"))


def test_container_attached_after_start_reaches_only_remote_ports_the_policy_allows(fleet):
    policies.deploy_policy(fleet, POLICY, *FLEET_ARGS).ok()
    fleet.undo.append(lambda: policies.deploy_policy(fleet, [], *FLEET_ARGS).ok())
    for host in FLEET:
        start_server(fleet, host, f"t-db-{host}", "--label role=db")

    def try_from(host):
        other, strict = find_next_host(host), "--sysctl net.ipv4.conf.all.rp_filter=1"
        database = [
            get_container_address(fleet, other, f"t-db-{other}", key)
            for key in ("IPAddress", "GlobalIPv6Address")
        ]
        failed = []
        for role in ("web", "stranger"):
            swarms.run_idle_container(
                fleet, host, f"t-{role}", f"--network app_default --label role={role} {strict}"
            )
            fleet.do(host, f"docker network connect overweave t-{role}")
            targets = [
                (one, "tcp", port, (role, port) == ("web", 81)) for one in database for port in (81, 82)
            ]
            failed += find_policy_mismatches(fleet, host, f"t-{role}", targets)
        assert resolve_names(fleet, host, f"t-db-{other}", container="t-web") == [database[:1]]
        fleet.do(host, "docker network disconnect overweave t-web")
        gone = [[], [OUTSIDE]]
        wait_for(
            lambda: resolve_names(fleet, host, f"t-db-{other}", "example.org", container="t-web") == gone,
            30,
            "the names to go",
        )
        return failed

    assert run_on_all(try_from) == [[], [], []]


@pytest.mark.parametrize("count", [4, pytest.param(167, marks=pytest.mark.long)])
def test_first_lookup_and_packet_of_new_container_succeed(fleet, count):
    for host in FLEET:
        start_server(fleet, host, f"t-{host}")
    stored_fds = [read_agent_unit_property(fleet, host, "NFileDescriptorStore") for host in FLEET]
    for host in FLEET:
        other = find_next_host(host)
        ping = f"docker create --rm --network app_default {fleet.image} ping -4 -c 1 -W 20"
        job = 'docker network connect overweave "$job"; docker start -a "$job"'
        # A ping by name tests both. One by address leaves the agent the least time for the route.
        for target, times in (
            (f"t-{other}", count),
            (get_container_address(fleet, other, f"t-{other}"), 1 + count // 4),
        ):
            output = fleet.do(
                host, f"for _ in $(seq {times}); do job=$({ping} {target}); {job} 2>&1 || :; done"
            )
            assert output.count("1 packets received") == times, output
    wait_for(
        lambda: (
            [read_agent_unit_property(fleet, host, "NFileDescriptorStore") for host in FLEET] == stored_fds
        ),
        60,
        "systemd to close the sockets of the containers that have ended",
    )


def test_containers_on_network_resolve_dotted_aliases_but_hosts_only_container_names(fleet):
    found = start_server(fleet, "host3", "t-mq", "--hostname mq.shop --network-alias example.com")
    for host in FLEET:
        swarms.run_idle_container(fleet, host, "t-unrelated", "--network app_default")
        assert resolve_names(fleet, host, "mq.shop", "example.com", "example.org") == [
            [found],
            [found],
            [OUTSIDE],
        ]
        unrelated = resolve_names(
            fleet, host, "t-mq", "t-mq.overweave", "example.com", container="t-unrelated"
        )
        assert unrelated == [[], [], [OUTSIDE]]
        on_the_host = (
            "for name in t-mq t-mq.overweave example.com; do getent ahostsv4 $name | head -n 1; done"
        )
        assert [line.split()[0] for line in fleet.do(host, on_the_host).splitlines()] == [
            found,
            found,
            OUTSIDE,
        ]


@pytest.mark.long
def test_dns_omits_unhealthy_and_stopping_replicas_unless_none_is_healthy(fleet):
    health = "--health-cmd 'test ! -e /sick' --health-interval 1s --health-retries 1"
    # As process 1, sleep ignores SIGTERM.
    for host in FLEET:
        fleet.do(host, f"docker run -d --name t-api {NETWORK_OPTION} {health} {fleet.image} sleep 9999")
    first, second, third = (get_container_address(fleet, host, "t-api") for host in FLEET)

    def expect(*addresses):
        for host in FLEET:
            wait_for_records(fleet, host, "t-api", addresses)

    expect(first, second, third)
    fleet.do("host1", "docker exec t-api touch /sick")
    expect(second, third)
    fleet.do("host2", "systemd-run --quiet --collect --unit t-stop docker stop -t 600 t-api")
    expect(third)
    fleet.do("host3", "docker exec t-api touch /sick")
    expect(first, second, third)
    fleet.do("host1", "docker exec t-api rm /sick")
    expect(first)


def test_no_dns_lookup_fails_while_agent_restarts_or_hangs(fleet):
    for host in FLEET:
        start_server(fleet, host, f"t-{host}")
    names = (*(f"tcp/t-{host}:81" for host in FLEET), "example.org")
    with run_request_clients(fleet, {f"t-{host}": host for host in FLEET}, *names) as clients:
        run_on_all(lambda host: fleet.do(host, f"systemctl restart {AGENT}"))
        assert clients.list_failures() == []

    # A killed process takes the one query with it that it is answering, so this is asked after the signal.
    def hang(host):
        # An agent that fails in its first second counts as a crash loop, which drops the waiting queries.
        wait_for(lambda: fleet.do(host, f"ls {STABLE_RUN_FILE} || :"), 30, "the agent's first second to pass")
        fleet.do(host, f"kill -STOP {read_agent_unit_property(fleet, host, 'MainPID')}")
        return resolve_names(fleet, host, "example.org", *(f"t-{one}" for one in FLEET))

    wanted = [[OUTSIDE], *([get_container_address(fleet, host, f"t-{host}")] for host in FLEET)]
    assert run_on_all(hang) == [wanted] * 3


@pytest.mark.long
def test_local_and_external_names_resolve_while_agent_is_down(fleet):
    def try_on(host):
        wanted = [[start_server(fleet, host, f"t-{host}")], [OUTSIDE]]
        fleet.do(host, f"systemctl stop {AGENT}")
        assert resolve_names(fleet, host, f"t-{host}", "example.org") == wanted
        fleet.do(host, f"systemctl start {AGENT}")
        return wanted

    wanted = {host: try_on(host) for host in FLEET}
    for host in FLEET:
        fleet.do(host, f"mv {FOLDER}/agent.py {FOLDER}/whole; systemctl kill -s KILL {AGENT}")
        fleet.undo.append(lambda host=host: fleet.do(host, f"mv {FOLDER}/whole {FOLDER}/agent.py"))
        wait_for(
            lambda host=host: read_agent_unit_property(fleet, host, "NFileDescriptorStore") <= HOST_SOCKETS,
            30,
            "systemd to close the containers' sockets",
        )
        assert resolve_names(fleet, host, f"t-{host}", "example.org") == wanted[host]


def test_restarted_agent_still_resolves_containers_of_an_unreachable_peer(fleet):
    found = start_server(fleet, "host2", "t-remembered")
    fleet.do("host2", f"systemctl stop {AGENT}")
    fleet.do("host1", f"systemctl restart {AGENT}")
    assert resolve_names(fleet, "host1", "t-remembered") == [[found]]


def test_network_facing_agent_process_lacks_cap_sys_admin(fleet):
    for host in FLEET:
        pid = read_agent_unit_property(fleet, host, "MainPID")
        holders = re.findall(r"pid=(\d+)", fleet.do(host, "ss -Hltnp sport = :9791"))
        assert str(pid) in holders
        # A command that the agent is just starting holds the socket, too, and may be gone by now.
        threads = " ".join(f"/proc/{holder}/task/*/status" for holder in holders)
        masks = fleet.do(host, f"grep -hs ^Cap {threads} || :").split()[1::2]
        assert {int(mask, 16) & CAP_SYS_ADMIN for mask in masks} == {0}
