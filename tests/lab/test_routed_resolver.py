"""The names and routes inside the containers of a routed network with IPv6, on Docker 20.10, 26 and 28, also
while the agent fails. host4 is "the outside", with its resolver."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.lab import policies, routed, swarms
from tests.lab.bed import GREEN
from tests.lab.policies import serve, wrong
from tests.lab.requests_by_name import requesting
from tests.lab.routed import OUTSIDE, address, look_up, resolves

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
FLEET = ("host1", "host2", "host3")
THREE = ("-H", ",".join(FLEET))
AGENT, FOLDER = "overweave-routed", "/var/lib/overweave/routed"
ON = "--network overweave"
POLICY = [{"to": {"label": "role=db"}, "allow": [{"from": {"label": "role=web"}, "ports": ["tcp/81"]}]}]
CAP_SYS_ADMIN = 1 << 21
HOST_SOCKETS = 4


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """Each host also has the network app_default, which gets a container's default route by its name."""
    with routed.hosts(tmp_path_factory.mktemp("resolver"), (*routed.ENGINES, "28")) as bed:
        routed.serve_outside_names(bed, "host4", FLEET)
        assert GREEN in bed.deploy("--ipv6", *THREE).ok().out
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


def find_next(host):
    return FLEET[(FLEET.index(host) + 1) % len(FLEET)]


def run_on_all(work):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(work, FLEET))


def start_server(bed, host, name, options=""):
    """Start a container that answers at ports 81 and 82, and return its address when all hosts know it."""
    swarms.run(bed, host, name, f"{ON} {options}")
    serve(bed, host, name)
    found = address(bed, host, name)
    for other in FLEET:
        resolves(bed, other, name, [found])
    return found


def read_unit(bed, host, key):
    return int(bed.do(host, f"systemctl show --value -p {key} {AGENT}"))


def test_a_container_that_is_connected_later_reaches_the_range_under_the_policy(fleet):
    policies.deploy(fleet, POLICY, *THREE).ok()
    fleet.undo.append(lambda: policies.deploy(fleet, [], *THREE).ok())
    for host in FLEET:
        start_server(fleet, host, f"t-db-{host}", "--label role=db")

    def try_from(host):
        other, strict = find_next(host), "--sysctl net.ipv4.conf.all.rp_filter=1"
        database = [address(fleet, other, f"t-db-{other}", key) for key in ("IPAddress", "GlobalIPv6Address")]
        failed = []
        for role in ("web", "stranger"):
            swarms.run(fleet, host, f"t-{role}", f"--network app_default --label role={role} {strict}")
            fleet.do(host, f"docker network connect overweave t-{role}")
            targets = [
                (one, "tcp", port, (role, port) == ("web", 81)) for one in database for port in (81, 82)
            ]
            failed += wrong(fleet, host, f"t-{role}", targets)
        assert look_up(fleet, host, f"t-db-{other}", container="t-web") == [database[:1]]
        fleet.do(host, "docker network disconnect overweave t-web")
        gone = [[], [OUTSIDE]]
        wait_for(
            lambda: look_up(fleet, host, f"t-db-{other}", "example.org", container="t-web") == gone,
            30,
            "the names to go",
        )
        return failed

    assert run_on_all(try_from) == [[], [], []]


@pytest.mark.parametrize("count", [4, pytest.param(167, marks=pytest.mark.long)])
def test_the_first_lookup_and_the_first_packet_of_a_container_pass(fleet, count):
    for host in FLEET:
        start_server(fleet, host, f"t-{host}")
    kept = [read_unit(fleet, host, "NFileDescriptorStore") for host in FLEET]
    for host in FLEET:
        other = find_next(host)
        ping = f"docker create --rm --network app_default {fleet.image} ping -4 -c 1 -W 20"
        job = 'docker network connect overweave "$job"; docker start -a "$job"'
        # A ping by name tests both. One by address leaves the agent the least time for the route.
        for target, times in ((f"t-{other}", count), (address(fleet, other, f"t-{other}"), 1 + count // 4)):
            said = fleet.do(
                host, f"for _ in $(seq {times}); do job=$({ping} {target}); {job} 2>&1 || :; done"
            )
            assert said.count("1 packets received") == times, said
    wait_for(
        lambda: [read_unit(fleet, host, "NFileDescriptorStore") for host in FLEET] == kept,
        60,
        "systemd to close the sockets of the containers that have ended",
    )


def test_only_the_networks_containers_see_dotted_names_and_hosts_see_the_others(fleet):
    found = start_server(fleet, "host3", "t-mq", "--hostname mq.shop --network-alias example.com")
    for host in FLEET:
        swarms.run(fleet, host, "t-unrelated", "--network app_default")
        assert look_up(fleet, host, "mq.shop", "example.com", "example.org") == [[found], [found], [OUTSIDE]]
        unrelated = look_up(fleet, host, "t-mq", "t-mq.overweave", "example.com", container="t-unrelated")
        assert unrelated == [[], [], [OUTSIDE]]
        on_the_host = (
            "for name in t-mq t-mq.overweave example.com; do getent ahostsv4 $name | head -n 1; done"
        )
        assert [line.split()[0] for line in fleet.do(host, on_the_host).splitlines()] == [
            found,
            found,
            OUTSIDE,
        ]


def test_answers_leave_out_unhealthy_and_stopping_replicas_unless_none_is_healthy(fleet):
    health = "--health-cmd 'test ! -e /sick' --health-interval 1s --health-retries 1"
    # As process 1, sleep ignores SIGTERM.
    for host in FLEET:
        fleet.do(host, f"docker run -d --name t-api {ON} {health} {fleet.image} sleep 9999")
    first, second, third = (address(fleet, host, "t-api") for host in FLEET)

    def expect(*addresses):
        for host in FLEET:
            resolves(fleet, host, "t-api", addresses)

    expect(first, second, third)
    fleet.do("host1", "docker exec t-api touch /sick")
    expect(second, third)
    fleet.do("host2", "systemd-run --quiet --collect --unit t-stop docker stop -t 600 t-api")
    expect(third)
    fleet.do("host3", "docker exec t-api touch /sick")
    expect(first, second, third)
    fleet.do("host1", "docker exec t-api rm /sick")
    expect(first)


def test_a_restart_or_a_hang_of_the_agent_loses_no_lookup(fleet):
    for host in FLEET:
        start_server(fleet, host, f"t-{host}")
    names = (*(f"tcp/t-{host}:81" for host in FLEET), "example.org")
    with requesting(fleet, {f"t-{host}": host for host in FLEET}, *names) as clients:
        run_on_all(lambda host: fleet.do(host, f"systemctl restart {AGENT}"))
        assert clients.list_failures() == []

    # A killed process takes the one query with it that it is answering, so this is asked after the signal.
    def hang(host):
        fleet.do(host, f"kill -STOP {read_unit(fleet, host, 'MainPID')}")
        return look_up(fleet, host, "example.org", *(f"t-{one}" for one in FLEET))

    wanted = [[OUTSIDE], *([address(fleet, host, f"t-{host}")] for host in FLEET)]
    assert run_on_all(hang) == [wanted] * 3


def test_a_stopped_or_crashing_agent_costs_no_local_or_outside_name(fleet):
    def try_on(host):
        wanted = [[start_server(fleet, host, f"t-{host}")], [OUTSIDE]]
        fleet.do(host, f"systemctl stop {AGENT}")
        assert look_up(fleet, host, f"t-{host}", "example.org") == wanted
        fleet.do(host, f"systemctl start {AGENT}")
        return wanted

    wanted = {host: try_on(host) for host in FLEET}
    for host in FLEET:
        fleet.do(host, f"mv {FOLDER}/agent.py {FOLDER}/whole; systemctl kill -s KILL {AGENT}")
        fleet.undo.append(lambda host=host: fleet.do(host, f"mv {FOLDER}/whole {FOLDER}/agent.py"))
        wait_for(
            lambda host=host: read_unit(fleet, host, "NFileDescriptorStore") <= HOST_SOCKETS,
            30,
            "systemd to close the containers' sockets",
        )
        assert look_up(fleet, host, f"t-{host}", "example.org") == wanted[host]


def test_an_agent_remembers_the_names_of_a_silent_peer_across_its_restart(fleet):
    found = start_server(fleet, "host2", "t-remembered")
    fleet.do("host2", f"systemctl stop {AGENT}")
    fleet.do("host1", f"systemctl restart {AGENT}")
    assert look_up(fleet, "host1", "t-remembered") == [[found]]


def test_the_process_that_reads_packets_cannot_get_cap_sys_admin(fleet):
    for host in FLEET:
        pid = read_unit(fleet, host, "MainPID")
        peers = fleet.do(host, "ss -Hltnp sport = :9791")
        assert (peers.count("pid="), f"pid={pid}," in peers) == (1, True)
        masks = fleet.do(host, f"grep -h ^Cap /proc/{pid}/task/*/status").split()[1::2]
        assert {int(mask, 16) & CAP_SYS_ADMIN for mask in masks} == {0}
