"""Services are proven and traced: those of the proof itself, and those of users.

Where this machine's kernel has no IPVS, virtual addresses and the routing mesh must be red for that reason.
`scripts/test-vagrant --engine 26 --services` has them green.
"""

from __future__ import annotations

import json
from pathlib import Path
from xml.etree import ElementTree

import pytest
from tests.lab.bed import open_bed
from tests.lab.outcome import load_json_report
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.swarms import await_network_removal

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
HOSTS = ("host1", "host2", "host3")
STACK = """\
version: "3.8"
x-all: &all {image: "bare:1", stop_grace_period: 0s, command: /httpd -f -p 80}
services:
  db:
    <<: *all
    ports: [{published: 8081, target: 80, mode: host}]
    deploy: {endpoint_mode: dnsrr, mode: global, placement: {constraints: [node.hostname!=host3]}}
  web:
    <<: *all
    ports: ["8080:80"]
    deploy: {placement: {constraints: [node.hostname==host2]}}
  worker:
    <<: *all
    command: /sleep 9999
    ports: [{target: 53, protocol: udp, mode: host}]
    deploy: {endpoint_mode: dnsrr, placement: {constraints: [node.hostname==host2]}}
  jobs: {<<: *all, deploy: {replicas: 0}}
"""
BUILD_BARE_IMAGE_SCRIPT = """\
cd "$(mktemp -d)"
docker run --rm --network none {image} cat /bin/busybox > httpd
chmod +x httpd; ln httpd sleep; tar -c . | docker import - bare:1
"""
"""Builds an image without a shell."""
INSPECT_USER_SERVICES = "docker service inspect $(docker service ls -q); docker stack ps -q shop | sort"


@pytest.fixture(scope="module", params=["28", pytest.param("20.10-consul", marks=pytest.mark.long)])
def hosts(request, tmp_path_factory):
    lab = create_fresh_lab(f"v{SLOT}", 3, f"10.96.{200 + SLOT}.0/24", engines=(request.param,))
    with open_bed(lab, tmp_path_factory.mktemp("services")) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"backend": "swarm", "store": {}})
        for host in HOSTS:
            # Without a server, an engine asks public ones for names that it does not know.
            bed.do(host, "echo nameserver 127.0.0.1 > /etc/resolv.conf")
        bed.deploy().ok()
        yield bed


@pytest.fixture
def swarm(hosts):
    yield hosts
    hosts.mend()


@pytest.fixture
def shop(swarm):
    """Deploy a stack whose network is not attachable, and which has no task on host3."""
    if not swarm.do("host1", "docker service ls -qf name=shop"):
        for host in HOSTS[:2]:
            swarm.do(host, BUILD_BARE_IMAGE_SCRIPT.format(image=swarm.wanted()["images"]["probe"]))
        swarm.do("host1", f"docker stack deploy --resolve-image never -c - shop <<'END'\n{STACK}END")
    states = "docker stack ps shop -f desired-state=running --format '{{.CurrentState}}' || :"
    wait_for(lambda: swarm.do("host1", states).count("Running") == 4, 60, "the stack's tasks")
    return swarm


def has_ipvs():
    return Path("/proc/net/ip_vs").exists()


def run_prove_services(bed, *args):
    report = bed.folder / "services.json"
    result = bed.fab("prove-services", *args, "--json", str(report))
    assert result.status in (0, 1), result
    return result, load_json_report(report)


def get_service_results(report, service):
    ways = report["services"][service]["ways"]
    return {way["way"]: [check["ok"] for check in way["checks"].values()] for way in ways}


def get_probe_results(report, host):
    return {kind: check and check["ok"] for kind, check in report["checks"][host].items()}


def expected_probe_results():
    return {"round robin": True, "virtual address": has_ipvs(), "host port": True, "mesh port": has_ipvs()}


def run_with_undo(bed, host, command, undo):
    bed.do(host, command)
    bed.undo.append(lambda: bed.do(host, undo))


def find_container_name(bed, host, service):
    return bed.do(host, f"docker ps -f name={service} --format '{{{{.Names}}}}'").strip()


def test_temporary_swarm_services_answer_by_dns_and_host_port_and_by_vip_if_ipvs_exists(swarm):
    before = swarm.do("host1", "docker service ls -q")
    ran, report = run_prove_services(swarm)
    assert (ran.status, report["green"]) == ((0, True) if has_ipvs() else (1, False)), ran
    assert [get_probe_results(report, host) for host in HOSTS] == [expected_probe_results()] * 3, ran
    assert {its["ok"] for its in report["large_answers"].values()} == {has_ipvs() or None}
    assert ["has no IPVS" in cause for cause in report["causes"]] == ([] if has_ipvs() else [True])
    assert (swarm.do("host1", "docker service ls -q"), swarm.probes()) == (before, [])
    refused = swarm.fab("prove-services", "--network", "blue")
    assert refused.status == 4
    assert "Overweave has no container on the network blue on host1, host2, host3" in refused.said


def test_reachability_of_user_service_is_verified_from_every_host_without_side_effects(shop):
    before = shop.do("host1", INSPECT_USER_SERVICES)
    ran, report = run_prove_services(shop, "--service", "shop_db")
    assert (ran.status, report["green"], report["passed"]) == (0, True, 12), ran
    port = report["services"]["shop_db"]["ways"][-1]
    assert (port["keeps_address"], port["seen_as"]["host3"]) == (True, [shop.lab.host("host3").address])
    assert (shop.do("host1", INSPECT_USER_SERVICES), shop.probes()) == (before, [])
    table = shop.do(
        "host2", "cat /proc/$(docker inspect -f {{.State.Pid}} $(docker ps -qf name=shop_db))/net/snmp"
    )
    names, values = (line.split() for line in table.splitlines() if line.startswith("Tcp:"))
    counts = dict(zip(names, values, strict=True))
    assert counts["InSegs"] != "0"
    # If it served as the client, it has both ends of the connections to the engine's DNS.
    assert counts["PassiveOpens"] == counts["ActiveOpens"], "no call became a connection"


@pytest.mark.long
def test_service_check_reports_untested_paths_and_does_not_count_them_as_success(shop):
    ran, report = run_prove_services(shop, "--all", "--get", "8080/httpd")
    named = {kind: [True] * 3 for kind in ("name", "tasks name", "each task")}
    assert get_service_results(report, "shop_worker") == named | {"host port": [None] * 3}, ran
    assert get_service_results(report, "shop_web") == named | {
        "virtual address": [has_ipvs()] * 3,
        "mesh port": [has_ipvs()] * 3,
        "large answer": [has_ipvs() or None] * 3,
    }
    assert ["has no IPVS" in cause for cause in report["causes"]] == ([] if has_ipvs() else [True])
    assert "not checked it has no task that runs" in ran.out
    outside = ("--service", "shop_db", "-H", "host1")
    ran, report = run_prove_services(shop, *outside)
    assert (ran.status, report["green"], report["red"]) == (1, False, 0), ran
    assert "tasks run on host2, outside these hosts" in ran.out
    ran, report = run_prove_services(shop, *outside, "--allow-unchecked")
    assert (ran.status, report["green"]) == (0, False)
    assert run_prove_services(shop, "--service", "shop_jobs", "--allow-unchecked")[0].status == 1, (
        "nothing was proven"
    )


@pytest.mark.long
def test_service_check_rejects_unknown_service_name_and_invalid_http_get_option(shop):
    for args, message in (
        (("--service", "shop_wb"), "did you mean shop_web"),
        (("--service", ","), "--service needs names"),
        (("--all", "--get", "large"), "no port with a path"),
        (
            ("--all", "--get", "8081/large"),
            "none of these services publishes TCP 8081 through the routing mesh",
        ),
    ):
        ran = shop.fab("prove-services", *args)
        assert (ran.status, message in ran.said) == (2, True), ran


@pytest.mark.long
@pytest.mark.parametrize(
    ("rule", "way"),
    [
        ("DOCKER-USER -p tcp -m conntrack --ctorigdstport 8081 --ctdir ORIGINAL -j DROP", "host port"),
        ("INPUT -p udp -m udp --dport 4789 -j DROP", "each task"),
    ],
)
def test_blocking_firewall_rule_is_reported_with_working_fix(shop, rule, way):
    run_with_undo(shop, "host2", f"iptables -I {rule}", f"iptables -F {rule.split()[0]}")
    ran, report = run_prove_services(shop, "--service", "shop_db")
    assert [kind for kind, oks in get_service_results(report, "shop_db").items() if not all(oks)] == [way], (
        ran
    )
    (cause,) = report["causes"]
    assert cause.startswith(f"on host2, `-A {rule}`")
    shop.do("host2", cause.split("`")[-2])
    run_prove_services(shop, "--service", "shop_db")[0].ok()


@pytest.mark.long
def test_service_check_fails_on_unscheduled_task_and_published_port_without_listener(swarm):
    create = (
        "docker service create -d --no-resolve-image --name deaf --replicas 4 --stop-grace-period 0s "
        f"-p mode=host,published=8082,target=80 {swarm.wanted()['images']['probe']} httpd -f -p 127.0.0.1:80"
    )
    run_with_undo(swarm, "host1", create, "docker service rm deaf")
    wait_for(lambda: "3/4" in swarm.do("host1", "docker service ls -f name=deaf"), 60, "its tasks")
    ran, report = run_prove_services(swarm, "--service", "deaf", "--allow-unchecked")
    assert (ran.status, get_service_results(report, "deaf")) == (1, {"host port": [False] * 3})
    assert "3 of 4 tasks run: no suitable node" in ran.out
    assert "let its program listen there at 0.0.0.0" in report["causes"][0]


@pytest.mark.long
def test_service_check_marks_host_as_untested_if_its_probe_container_cannot_start(shop):
    absent = shop.write("absent.yml", shop.wanted() | {"images": {"probe": "localhost:1/absent:1"}})
    ran = shop.fab("prove-services", "--service", "shop_db", "--json", "-", inventory=absent)
    assert (ran.status, get_service_results(json.loads(ran.out), "shop_db")["each task"]) == (
        1,
        [True, True, None],
    )
    assert "no client started there" in ran.out


@pytest.mark.long
def test_packet_trace_to_swarm_service_reaches_a_replica_or_explains_why_not(shop):
    client, picture = find_container_name(shop, "host1", "shop_db"), shop.folder / "way.svg"
    report = json.loads(shop.fab("trace", client, "shop_db", "--json", "-").ok().out)
    assert (report["calls"]["ok"], report["there"]["hops"][-1]["host"]) == (True, "host2")
    for source in (client, find_container_name(shop, "host2", "shop_web")):
        report = json.loads(
            shop.fab("trace", source, "shop_web", "--capture", "--svg", str(picture), "--json", "-").out
        )
        kinds = ", ".join(hop["kind"] for hop in report["there"]["hops"])
        assert kinds.startswith("container, name, interface, veth, bridge, veth, interface, virtual address")
        assert (report["ok"], report["there"]["arrives"], report["back"]["arrives"]) == (
            has_ipvs(),
            True,
            True,
        )
        assert has_ipvs() or report["broken"]["problems"][0]["seen"].endswith("has no IPVS")
        assert "virtual address" in "".join(ElementTree.parse(picture).getroot().itertext())
    assert "no task of shop_jobs runs" in shop.fab("trace", client, "shop_jobs").out
    assert "the services are shop_db, shop_jobs" in shop.fab("trace", client, "shop").said
    apart = shop.fab("trace", f"host3:{find_container_name(shop, 'host3', 'overweave')}", "shop_db")
    assert (apart.status, "no overlay network in common" in apart.out) == (1, True)
    shop.drop("host2", "udp", 4789, "host1")
    report = json.loads(shop.fab("trace", client, "shop_db", "--json", "-").out)
    assert (report["calls"]["ok"], report["broken"]["kind"]) == (False, "underlay")


@pytest.mark.long
def test_prove_services_skips_drained_manager(shop):
    update = "docker node update --availability {} host1"
    run_with_undo(shop, "host1", update.format("drain"), update.format("active"))
    wait_for(lambda: not find_container_name(shop, "host1", "shop_db"), 60, "the end of its task")
    ran, report = run_prove_services(shop)
    assert [get_probe_results(report, host) for host in HOSTS] == [
        dict.fromkeys(expected_probe_results()),
        expected_probe_results(),
        expected_probe_results(),
    ]
    assert (ran.status, report["green"]) == (1, False)
    assert f"its node is ready, drain; `{update.format('active')}` on host1" in report["left_out"]["host1"]
    ran, report = run_prove_services(shop, "--service", "shop_db")
    found = get_service_results(report, "shop_db")
    assert (ran.status, found["each task"], found["host port"]) == (1, [None, True, True], [True] * 3), ran


@pytest.mark.long
def test_missing_ingress_is_reported_and_renamed_ingress_is_accepted(swarm):
    """moby#33420, moby#40184"""
    swarm.do("host1", "docker service ls -q | xargs -r docker service rm")
    # An engine keeps the old network if a task is still on it, and then refuses one with the same subnet.
    tasks = "docker ps -aqf label=com.docker.swarm.task"
    wait_for(lambda: not any(swarm.do(host, tasks) for host in HOSTS), 60, "the end of all tasks")
    wait_for(
        lambda: swarm.do("host1", "yes | docker network rm ingress >&2 && echo gone || :"), 60, "no ingress"
    )
    await_network_removal(swarm, "ingress")
    ran, report = run_prove_services(swarm)
    assert ran.status == 1
    assert [get_probe_results(report, host) for host in HOSTS] == [
        expected_probe_results() | {"mesh port": False}
    ] * 3
    assert report["causes"][0].startswith("the swarm has no ingress network")
    swarm.do("host1", report["causes"][0].split("`")[1] + "-other")
    ran, report = run_prove_services(swarm)
    assert get_probe_results(report, "host1") == expected_probe_results()
    assert "no ingress" not in ran.out
