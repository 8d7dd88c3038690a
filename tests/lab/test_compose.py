"""Unchanged Compose projects on three hosts, with the real Compose."""

from __future__ import annotations

import json
import re
import shlex
import signal
from collections import Counter
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import yaml
from tests.lab import drill
from tests.lab.bed import CHECKOUT, OVERWEAVE
from tests.lab.differential import clients
from tests.lab.host_state import diff_full_state
from tests.lab.marks import CURRENT, mark_long
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.pages import parse_page_steps
from tests.lab.routed import read_kernel_states
from tests.lab.swarms import create_swarm_bed, run_idle_container
from tests.lab.test_conformance import assert_nothing_is_left, is_monitor_healthy
from tests.lab.test_forward import connect, fetch_hostname, start_forward

from overweave.core.errors import DeadlineExceeded
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
on_both_backends = pytest.mark.parametrize("backend", ["routed", "swarm"])

HOSTS = ("host1", "host2", "host3")
SECRET = "correct-horse-battery"
SHOP = """\
x-server: &server
  image: IMAGE
  command: httpd -f -h /etc
  stop_signal: KILL
  restart: always
services:
  api: {<<: *server, networks: [default, back], depends_on: [db]}
  db:
    <<: *server
    hostname: db-of-${COMPOSE_PROJECT_NAME}
    environment: {PASSWORD: "${PASSWORD}"}
    volumes: [/data]
    networks: [back]
networks:
  back: {internal: true}
"""
ASK_DATABASE = "timeout 2 wget -qO- http://db/hostname"
STAND_INS = {
    "nginx:alpine": "exec nginx -c /etc/nginx/nginx.conf -g 'daemon off; user root; pid /tmp/pid;'",
    "postgres:17-alpine": "initdb --no-sync -U postgres /tmp/data; echo host all all all trust > "
    "/tmp/data/pg_hba.conf; exec postgres -D /tmp/data -F -h 0.0.0.0 -k /tmp",
}


def save_project(bed, text):
    """Put the project `shop` on this machine and on all hosts, and return its file."""
    (bed.folder / "shop").mkdir(exist_ok=True)
    for name, content in {".env": f"PASSWORD={SECRET}\n", "compose.yaml": text}.items():
        (bed.folder / "shop" / name).write_text(content)
        for host in HOSTS:
            bed.do(host, f"mkdir -p /root/shop; printf %s {shlex.quote(content)} > /root/shop/{name}; sync")
    return str(bed.folder / "shop/compose.yaml")


@contextmanager
def create_shop_bed(backend, folder):
    """Yield new hosts and the project's file. In a swarm, host2 and host3 are workers."""
    with create_swarm_bed(CURRENT, folder) as bed:
        roles = {"swarm": {"managers": 1}} if backend == "swarm" else {}
        bed.write(bed.inventory.name, bed.wanted() | {"backend": backend} | roles)
        yield bed, save_project(bed, SHOP.replace("IMAGE", bed.image))


def run_compose(bed, host, words):
    return bed.do(host, f"cd /root/shop; docker compose {words} 2>&1")


def await_database(bed, host, project="shop"):
    """Wait until a project's API gets an answer from `db`, which must be that project's."""
    command = ("docker", "exec", f"{project}-api-1", *ASK_DATABASE.split())
    answers = []
    try:
        wait_for(
            lambda: answers.append(bed.lab.host(host).run(command)) or answers[-1].ok, 120, "the database"
        )
    except DeadlineExceeded as error:
        states = (bed.do(name, "docker ps -a; journalctl -u overweave-boot -n 30") for name in HOSTS)
        error.also += [f"{project}: {answers[-1].stderr}", *states, bed.fab("doctor").out]
        raise
    assert answers[-1].stdout == f"db-of-{project}\n"


def list_findings(ran):
    return {(finding["check"], finding["severity"]) for finding in json.loads(ran.out)["findings"]}


def test_tutorial_runs_as_written(tmp_path):
    page = (CHECKOUT / "docs/tutorial.md").read_text()
    project, inventory = re.findall(r"^```yaml\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    with create_swarm_bed(CURRENT, tmp_path) as bed:
        (bed.folder / "shop").mkdir()
        (bed.folder / "shop/compose.yaml").write_text(project)
        bed.write(
            "fleet.yml", yaml.safe_load(inventory) | {key: bed.wanted()[key] for key in ("ssh", "hosts")}
        )
        for host in bed.hosts:
            assert host.run(("docker", "load"), stdin=clients.ensure_archive().read_bytes(), timeout=600).ok
            for image, script in STAND_INS.items():
                create = f"docker create --user {65534 if 'postgres' in image else 0} {clients.IMAGE}"
                bed.do(
                    host.name,
                    f"id=$({create} sh -ec {shlex.quote(script)}); docker commit $id {image}; docker rm $id",
                )
        for step in parse_page_steps(page):
            run_tutorial_step(bed, step)
        assert [bed.do(host, "find /srv -name overweave; docker volume ls -q") for host in HOSTS] == [""] * 3
        assert_nothing_is_left(bed, HOSTS)


def run_tutorial_step(bed, step):
    """Run a command of the page. Its output must have what the page shows, where `…` is any text."""
    pattern = ".*".join(re.escape(" ".join(part.split())) for part in "\n".join(step.output).split("…"))
    command = step.command.replace("//host1", f"//{bed.hosts[0].address}")
    outputs = []

    def matches():
        if step.host:
            outputs.append(
                bed.do(
                    step.host,
                    f"exec 2>&1; {command.replace('curl -s', 'set +e; curl -sm 5')}; true",
                )
            )
        else:
            ran = bed.run(
                "-c",
                re.sub("^overweave", str(OVERWEAVE), command),
                program=Path("/bin/sh"),
                cwd=bed.folder,
                environment={"OVERWEAVE_PROGRESS": ""},
            )
            is_refused = any(line.startswith("overweave: ") for line in step.output)
            assert bool(ran.status) == ("doctor" in command or is_refused), ran
            outputs.append(ran.out + ran.said * is_refused)
        return re.search(pattern, " ".join(outputs[-1].split()))

    with suppress(DeadlineExceeded):
        # A person types more slowly than a database starts.
        wait_for(matches, 60 if command.startswith("curl") else 0, command)
        return
    pytest.fail(f"{command}\n{outputs[-1]}")


@pytest.mark.parametrize("backend", ["routed", *mark_long("swarm")])
def test_running_project_moves_to_the_fleet_and_its_networks_last_until_removed(backend, tmp_path):
    with create_shop_bed(backend, tmp_path) as (bed, file):
        run_compose(bed, "host1", "up -d")
        bed.do("host1", "docker exec shop-db-1 touch /data/order")
        before, started = bed.state(), "docker inspect -f '{{.State.StartedAt}}' shop-db-1"
        assert "network shop_back is a local bridge here" in bed.deploy("--compose", file).said
        assert diff_full_state(before, bed.state()) == []

        start = bed.do("host1", started)
        ran = bed.deploy("--compose", file, "--replace-network", "--json", "-", "--verbose").ok()
        assert {name: proof["green"] for name, proof in json.loads(ran.out)["proofs"].items()} == {
            "shop_back": True,
            "shop_default": True,
        }
        logs = [path.read_text() for path in bed.home.rglob("*.log")]
        assert logs
        assert SECRET not in "".join((ran.out, ran.err, *logs))
        assert "warning" not in run_compose(bed, "host1", "up -d") + run_compose(
            bed, "host2", "up -d --no-deps api"
        )
        await_database(bed, "host2")
        assert bed.do("host1", f"{started}; docker exec shop-db-1 ls /data") == f"{start}order\n"
        assert bed.deploy().out == NOTHING_TO_DO
        assert NOTHING_TO_DO in bed.deploy("--compose", file).out
        bed.fab("trace", "host2:shop-api-1", "db").ok()
        with start_forward(bed, "db:80", "--network", "shop_back") as (_, forward):
            assert fetch_hostname(connect(forward)) == "db-of-shop"

        # Without --no-deps, and then without the anchor.
        run_compose(bed, "host3", "up -d api")
        assert ("containers.volume", "warning") in list_findings(bed.fab("check", "--json").ok())
        run_compose(bed, "host3", "down -v; docker network prune -f; docker network inspect shop_back")
        bed.do("host3", "docker rm -f overweave-anchor-shop_back-host3; docker network prune -f")
        wait_for(lambda: "shop_back" not in bed.do("host3", "docker network ls"), 30, "the network's end")
        run_compose(bed, "host3", "up -d --no-deps api")
        red = bed.fab("check", "--json")
        assert (red.status, ("network.local", "error") in list_findings(red)) == (1, True), red
        assert "overweave apply-networks --replace" in red.out
        bed.fab("apply-networks", "--replace", "--yes").ok()
        await_database(bed, "host3")

        # Before the power loss, after which Docker may hold a network: see test_stale_attachments.py.
        assert "docker compose -p shop down" in bed.fab("apply-networks", "--remove", "shop", "--yes").said
        for host in HOSTS:
            run_compose(bed, host, "down -v")
        bed.fab("apply-networks", "--remove", "shop_back", "--yes").ok()
        assert bed.do("host1", "docker network ls -f name=shop --format '{{.Name}}'") == "shop_default\n"
        bed.fab("apply-networks", "--compose", file, "--yes").ok()
        run_compose(bed, "host1", "up -d")
        run_compose(bed, "host3", "up -d --no-deps api")

        assert "shop-api-1" in bed.fab("remove-host", "host3", "--yes").said
        run_compose(bed, "host3", "down")
        bed.fab("remove-host", "host3", "--yes").ok()
        assert_nothing_is_left(bed, ["host3"])
        bed.fab("add-host", "host3", "--yes").ok()
        run_compose(bed, "host3", "up -d --no-deps api; sync")
        drill.power_off_hosts(bed.hosts[2:])
        drill.power_on_hosts(bed.hosts[2:])
        await_database(bed, "host3")

        for host in HOSTS:
            run_compose(bed, host, "down -v")
        bed.fab("destroy-overlay", "--yes").ok()
        assert_nothing_is_left(bed, HOSTS)
        assert "ow-" not in "".join(read_kernel_states(bed, HOSTS).values())


@pytest.mark.parametrize("backend", ["routed", *mark_long("swarm")])
def test_interrupted_move_rolls_back_and_encrypted_project_fails_closed(backend, tmp_path):
    with create_shop_bed(backend, tmp_path) as (bed, file):
        bed.deploy("--encrypt", "--monitor").ok()
        run_compose(bed, "host1", "up -d")
        networks = "docker network ls | cut -c 13- | xargs; docker ps -aq; echo /sys/class/net/ow-*"
        before = [bed.do(host, networks) for host in HOSTS]
        move = ("apply-networks", "--yes", "--replace", "--compose", file)
        assert bed.broken_off("run container overweave-anchor-shop", signal.SIGINT, *move).status
        wait_for(lambda: [bed.do(host, networks) for host in HOSTS] == before, 60, "the former networks")
        await_database(bed, "host1")

        bed.fab(*move).ok()
        run_compose(bed, "host2", "up -d --no-deps api")
        await_database(bed, "host2")
        wait_for(lambda: all(map(is_monitor_healthy, bed.hosts)), 90, "healthy monitors")
        address = bed.do(
            "host1", "docker inspect -f '{{.NetworkSettings.Networks.shop_back.IPAddress}}' shop-db-1"
        )
        count = "type filter hook postrouting priority 999; oifname eth0 udp dport { 4789, 8472 } counter"
        bed.do("host2", f"nft 'table ip watch {{ chain c {{ {count}; }}; }}'; ip link delete overweave0")
        bed.do("host2", f"! docker exec shop-api-1 ping -c 2 -w 2 {address}")
        assert "counter packets 0 " in bed.do("host2", "nft list table ip watch")
        bed.fab("repair", "--yes").ok()
        await_database(bed, "host2")


@pytest.mark.long
@on_both_backends
def test_project_keeps_running_while_the_fleet_enters_and_leaves_the_tunnel(backend, tmp_path):
    with create_shop_bed(backend, tmp_path) as (bed, file):
        bed.deploy("--compose", file).ok()
        run_compose(bed, "host1", "up -d db")
        run_compose(bed, "host2", "up -d --no-deps api")
        assert "green on shop_back" in bed.deploy("--encrypt", "--batch", "100%").ok().out
        await_database(bed, "host2")
        assert "shop-db-1" in bed.fab("flows").ok().out
        bed.fab("leave-tunnel", "--yes", "--batch", "100%").ok()
        drill.power_off_hosts(bed.hosts[2:])
        wait_for(lambda: not bed.fab("remove-host", "host3", "--dead", "--yes").status, 90, "the removal")
        bed.fab("check", "-H", "host1,host2").ok()


def assert_proof_names_duplicate_address(bed):
    """Give a container on host2 the address of host1's anchor, and let it win the race of ARP replies."""
    inspect = "docker inspect -f '{{.NetworkSettings.Networks.shop_back.%s}}' %s"
    address = bed.do("host1", inspect % ("IPAddress", "overweave-anchor-shop_back-host1")).strip()
    run_idle_container(bed, "host2", "twin", f"--network shop_back --ip {address}")
    mac = bed.do("host2", inspect % ("MacAddress", "twin")).strip()
    in_anchor = "nsenter -n -t $(docker inspect -f '{{.State.Pid}}' overweave-anchor-shop_back-%s) ip neigh"
    bed.do("host2", f"{in_anchor % 'host2'} replace {address} lladdr {mac} dev eth0")
    report = bed.fab("validate-overlay", "--network", "shop_back", "--json", "-").out
    assert (
        f"{address} is the address of overweave-anchor-shop_back-host1 on host1 and twin on host2" in report
    )
    bed.do("host2", "docker rm -f twin")
    for host in HOSTS:
        bed.do(host, f"{in_anchor % host} flush dev eth0 nud all")


def test_check_and_monitor_report_faults_of_routed_project_networks(tmp_path):
    with create_shop_bed("routed", tmp_path) as (bed, file):
        bed.deploy("--compose", file, "--monitor").ok()
        assert "with the mode direct" in bed.deploy("--mode", "direct", "--replace-network").said
        subnet = bed.do("host1", "docker network inspect -f '{{(index .IPAM.Config 0).Subnet}}' shop_back")
        for host in HOSTS[:2]:
            run_idle_container(bed, host, "twin", f"--network shop_back --ip {subnet.split('.0/')[0]}.5")
        assert "is the address of twin on host1 and twin on host2" in bed.fab("doctor").out
        bed.do("host2", "docker rm -f twin")
        assert_proof_names_duplicate_address(bed)

        wait_for(lambda: all(map(is_monitor_healthy, bed.hosts)), 90, "healthy monitors")
        bed.do("host2", "tc qdisc add dev ow-vx1 root pfifo limit 0")
        wait_for(lambda: not is_monitor_healthy(bed.hosts[1]), 90, "a red monitor")
        bed.do("host2", "tc qdisc delete dev ow-vx1 root")

        bed.do("host2", "systemctl stop overweave-routed; nft flush ruleset; ip xfrm policy flush")
        assert "reaches network shop_back" in bed.fab("check", "--json").out


@pytest.mark.long
@on_both_backends
def test_no_connection_reaches_the_database_of_another_project(backend, tmp_path):
    with create_shop_bed(backend, tmp_path) as (bed, file):
        projects = ("shop", "staging")
        bed.write(
            bed.inventory.name, bed.wanted() | {"compose": [file, {"file": file, "project": "staging"}]}
        )
        bed.deploy().ok()
        # Each API shares its host with the wrong database.
        places = {"shop": ("host1", "host2"), "staging": ("host2", "host1")}
        loop = f"while :; do {ASK_DATABASE.replace('timeout 2 ', '')} || sleep 0.1; done >> /answers"
        save_project(
            bed, SHOP.replace("IMAGE", bed.image).replace("depends_on: [db]", f'command: [sh, -c, "{loop}"]')
        )
        for project, (api, db) in places.items():
            run_compose(bed, db, f"-p {project} up -d db")
            run_compose(bed, api, f"-p {project} up -d api; sync")

        def count_answers(project):
            return Counter(bed.do(places[project][0], f"docker exec {project}-api-1 cat /answers").split())

        def await_more_answers():
            for project in projects:
                await_database(bed, places[project][0], project)
                wanted = count_answers(project).total() + 1250
                wait_for(lambda: count_answers(project).total() > wanted, 300, "more answers")  # noqa: B023

        await_more_answers()
        for project, (_, db) in places.items():
            run_compose(bed, db, f"-p {project} up -d --force-recreate db")
        await_more_answers()
        bed.do("host2", "systemctl try-restart overweave-routed || :; systemctl restart docker")
        await_more_answers()
        drill.power_off_hosts(bed.hosts[1:2])
        drill.power_on_hosts(bed.hosts[1:2])
        await_more_answers()
        answers = {project: count_answers(project) for project in projects}
        print(answers)
        assert [set(seen) for seen in answers.values()] == [{f"db-of-{project}"} for project in projects]
        assert sum(seen.total() for seen in answers.values()) >= 10_000
