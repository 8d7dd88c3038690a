"""A user of Compose, with hosts named by address and no inventory."""

from __future__ import annotations

import re
import shlex
import time

import pytest
from tests.lab.bed import OVERWEAVE
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.swarms import extract_suggested_commands
from tests.lab.test_proxy import await_status, read_page_files
from tests.lab.traefik import ensure_traefik
from tests.unit.cli.shell.test_compose_options import OPTIONS

from overweave.cli.shell import pointers
from overweave.cli.shell.collection import collect
from overweave.lab.program_image import create_program_image
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

SERVER = """image: IMAGE
    command: sh -c 'echo shop > /etc/index.html; exec httpd -f -h /etc'
    stop_signal: KILL"""
WORKER = """\
services:
  worker: {image: IMAGE, command: sleep 1d, stop_signal: KILL, environment: ["VERSION=${VERSION:-1}"]}
"""
SLOW = """\
services:
  db:
    image: IMAGE
    volumes: ["/root/saves:/marks"]
    command:
      - sh
      - -c
      - trap 'kill $$!; sleep 13; echo saved >> /marks/db; exit' TERM; httpd -f -h /etc & wait
  worker: {image: IMAGE, command: sleep 1d, stop_signal: KILL, depends_on: [db]}
  deaf: {image: IMAGE, command: sleep 1d, stop_grace_period: 1s, profiles: [deaf]}
  mailer:
    image: IMAGE
    profiles: [deaf]
    command: sh -c "trap 'sleep 13; exit' TERM; sleep 1d & wait"
  free:
    image: IMAGE
    volumes: ["/root/marks:/marks"]
    command:
      - sh
      - -c
      - trap 'sleep 2; wget -qO- db/hostname && echo called >> /marks/free; exit' TERM; sleep 1d & wait
"""
"""The database takes no more calls once it is told to stop, and needs more than Docker's 10 s."""


@pytest.fixture(scope="module")
def bed(tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("habits")) as bed:
        yield bed


def type_command(bed, line, **more):
    """Run a command line in a folder that has no project."""
    return bed.run(*shlex.split(line)[1:], program=OVERWEAVE, cwd=bed.folder, **more)


def find_command(ran, task):
    return next(
        command for command in extract_suggested_commands(ran) if command.startswith(f"overweave {task}")
    )


def test_first_start_behind_traefik_takes_one_up_for_each_project(bed):
    edge_file, shop_file, _ = read_page_files()
    create_program_image(bed.hosts[0], ensure_traefik(3), bed.image, "traefik:v3")
    edge, shop = Project(bed, "edge"), Project(bed, "shop")
    edge.write({"compose.yaml": edge_file})
    shop.write({"compose.yaml": shop_file.replace("image: traefik/whoami", SERVER)})

    fix = find_command(edge.type("up", *edge.hosts, "--dry-run").ok(), "up -p edge --fleet-socket proxy")
    assert "proxy" not in bed.do("host1", "docker network ls")
    first = edge.type(*shlex.split(fix)[1:]).ok()
    second = shop.type("up", *shop.hosts, *shop.place(web=23)).ok()
    await_status(bed, "shop", 200)
    assert bed.do("host1", "docker network inspect -f '{{.Scope}}' proxy").strip() == "swarm"
    assert "warning" not in (first.out + first.err + second.out + second.err).lower()
    with edge.expect_restarts():
        assert "nothing to do" in edge.type("up", *edge.hosts).ok().out
    assert "there is no service 'proxy' in shop, but in edge" in shop.type("logs", *shop.hosts, "proxy").said

    # The fix for another project must not deploy this one's files.
    blinded = edge.up("--fleet-socket", "none", "--timeout", "15")
    assert (blinded.status, "shop no longer serves visitors" in blinded.said) == (5, True), blinded
    await_status(bed, "shop", 200)
    # With nothing to go back to, the release stays.
    edge.type("down", *edge.hosts, "--yes").ok()
    edge.up("--fleet-socket", "none", "--timeout", "15")
    fix = find_command(shop.type("up", *shop.hosts), "up -p edge")
    type_command(bed, fix.replace("FILE", "edge") + " -y").ok()
    await_status(bed, "shop", 200)


def test_printed_commands_work_when_typed_and_habits_do(bed):
    jobs = Project(bed, "jobs")
    jobs.write({"compose.yaml": WORKER, "two.env": "VERSION=2"})
    start = f"overweave {shlex.join(jobs.hosts)} -f jobs/compose.yaml -p night"
    type_command(bed, f"{start} up -d -y").ok()
    type_command(bed, f"{start} --env-file jobs/two.env up -y").ok()
    assert "VERSION=2" in type_command(bed, f"{start} exec worker env").ok().out
    type_command(bed, f"{start} rollback 1 -y").ok()
    assert "VERSION=1" in type_command(bed, f"{start} exec worker env").ok().out
    assert "takes one release" in type_command(bed, f"{start} rollback 1 --to 2").said

    log = bed.folder / "log"
    with (
        log.open("w") as file,
        bed.start("logs", *jobs.hosts, "-p", "night", "-f", "-v", stdout=file, stderr=file) as follower,
    ):
        # Compose says nothing while it follows a silent container.
        wait_for(
            lambda: (
                bed.do("host1", "docker exec night-worker-1 sh -c 'echo tick > /proc/1/fd/1'")
                or "| tick" in log.read_text()
            ),
            60,
            "a line of the log",
        )
        type_command(bed, f"{start} stop -t 5 worker").ok()
        wait_for(lambda: "exited with code" in log.read_text(), 60, "the last line")
        follower.terminate()
    assert re.search(r"(?m)^[\d.]+  worker-1 exited with code", log.read_text()), log.read_text()

    assert (
        "Exited"
        in type_command(bed, find_command(type_command(bed, f"{start} exec worker env"), "ps")).ok().out
    )
    type_command(bed, f"{start} down -y").ok()
    type_command(bed, find_command(type_command(bed, f"{start} start worker"), "up")).ok()
    assert "VERSION=1" in type_command(bed, f"{start} exec worker env").ok().out


def test_services_stop_in_the_order_and_with_the_time_of_compose(bed):
    slow = Project(bed, "slow")
    slow.write({"compose.yaml": SLOW})
    slow.up(*slow.place(db=1, worker=2, free=2)).ok()

    def count_saves():
        return slow.on(1, "cat /root/saves/db").count("saved")

    assert "killed" not in slow.fab("stop", "-t", "60", "--yes").ok().err
    assert (count_saves(), slow.on(2, "cat /root/marks/free").split()) == (1, ["called"])
    slow.up("--profile=deaf", *slow.place(deaf=1, mailer=1)).ok()
    began = time.monotonic()
    slow.up("--profile=deaf", "--force-recreate", "--timeout=600", "db", "deaf", "mailer").ok()
    kills = "docker events --since 0 --until 0s -f event=kill -f label=com.docker.compose.service=mailer"
    assert re.findall(r"signal=(\d+)", slow.on(1, kills)) == ["15"]
    assert (count_saves(), time.monotonic() - began < 300) == (2, True)
    for words in (("restart", "-t1"), ("up", "--yes", "--force-recreate", "-t1")):
        assert "db had not stopped after 1 s, and was killed" in slow.fab(*words, "db").ok().err
    slow.fab("stop", "-t0", "deaf").ok()
    slow.fab("down", "--timeout=60", "--yes").ok()
    assert (count_saves(), slow.on(2, "cat /root/marks/free").split()) == (3, ["called"] * 2)


def test_second_project_joins_the_saved_inventory(bed):
    first, second = Project(bed, "first"), Project(bed, "second")
    for project in (first, second):
        project.write({"compose.yaml": WORKER})
    assert "next: `overweave ps`" in first.type("up", *first.hosts, "--save-inventory").ok().err
    assert "added second to" in first.type("up", "-f", "../second", "--save-inventory").ok().err
    listed = first.type("ps").ok().out
    assert ("first/worker" in listed, "second/worker" in listed) == (True, True)


def test_each_command_and_flag_of_compose_works_or_has_a_pointer(bed):
    tasks = {context.name: context for context in collect(bed.folder).to_contexts()}
    commands = re.findall(r"(?m)^  ([a-z]+)  ", bed.do("host1", "docker compose --help"))
    assert {*commands} - {*tasks, *pointers.COMMANDS} == set()
    unknown = []
    for task in sorted({*commands} & {*tasks}):
        flags = re.findall(
            r"(?m)^ {2,6}(?:(-\w), )?(--[\w-]+)", bed.do("host1", f"docker compose {task} --help")
        )
        known = {flag for entry in OPTIONS[task] for flag in entry.split()[0].split("|")}
        unknown += [(task, flag) for pair in flags for flag in filter(None, pair) if flag not in known]
    assert unknown == []
