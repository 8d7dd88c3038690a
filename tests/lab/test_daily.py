"""`start` and `run` on a swarm: they keep to the running release and its data, and leave nothing behind."""

from __future__ import annotations

import json
import re
import shlex
import signal
import subprocess

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

NOTES = (
    SERVER
    + """\
services:
  db: {<<: *server, volumes: ["/mnt/pg:/www"]}
  migrate:
    build: app
    image: notes-app
    command: sh -c 'cat /version >> /runs/log'
    volumes: ["/run/notes:/runs"]
    stop_grace_period: 1s
  worker:
    <<: *server
    command: sleep 1d
    depends_on: {migrate: {condition: service_completed_successfully}}
"""
)
STAGING = "services: {app: {build: app, image: notes-app, command: sleep 1d, stop_signal: KILL}}"
DOCKERFILE = "FROM IMAGE\nCOPY version /\n"


def type_remedy(project, refused, task):
    """Type the command with this task that a refusal advises."""
    assert refused.status == 4, refused
    words = shlex.split(re.search(f"`overweave {task} ([^`]*)`", refused.said)[1])
    return project.type(task, *["--yes"] * (task != "run"), *words).ok()


def run_job(project, *words):
    return project.type("run", *project.hosts, "migrate", *words)


def list_one_offs(project):
    rows = json.loads(project.fab("ps", "--json").ok().out)["containers"]
    return [row["service"] for row in rows if row["is_one_off"]]


def check_start_after_a_rollback(notes):
    notes.write({"app/version": "bad\n"})
    warned = run_job(notes, "cat", "/version").ok()
    assert (warned.out, "the sources of its image" in warned.err) == ("good\n", True), warned
    notes.up().ok()
    notes.fab("rollback", "--yes").ok()
    notes.write({"app/version": "good\n"})
    for named in (["worker"], []):
        notes.fab("stop", "worker").ok()
        with notes.expect_restarts("worker@2"):
            started = notes.fab("start", *named).ok()
    assert "migrate is not started" in started.err
    type_remedy(notes, notes.fab("start", "migrate"), "run")
    assert notes.on(2, "cat /run/notes/log").split() == ["good", "bad", "good"]


def check_run_beside_another_project(notes):
    staging = Project(notes.bed, "staging")
    staging.write({"compose.yaml": STAGING, "app/Dockerfile": DOCKERFILE, "app/version": "staging\n"})
    staging.up(*staging.place(app=2)).ok()
    assert notes.on(2, "docker run --rm notes-app cat /version") == "staging\n"
    assert run_job(notes, "cat", "/version").ok().out == "good\n"
    # The base loses its name, too, and the lab has no registry.
    base = notes.bed.image
    notes.on(2, f"id=$(docker images -q {base}); docker system prune --all --force; docker tag $id {base}")
    type_remedy(notes, run_job(notes, "true"), "up")
    ran = run_job(notes, "cat", "/version").ok()
    assert (ran.out, "warning" in ran.err) == ("good\n", False), ran


def check_start_without_the_disk(notes):
    notes.on(1, "echo row > /mnt/pg/row")
    notes.fab("stop", "db").ok()
    notes.on(1, "umount /mnt/pg")
    with notes.expect_restarts():
        for refused in (notes.fab("start", "db"), notes.fab("restart", "db"), notes.fab("run", "db")):
            assert (refused.status, "not mounted at /mnt/pg" in refused.said) == (4, True), refused
    notes.on(1, "mount --bind /mnt/disk /mnt/pg")
    notes.fab("start", "db").ok()
    assert notes.on(1, "docker compose exec -T db cat /www/row") == "row\n"
    notes.fab("stop", "db").ok()
    notes.on(1, "umount /mnt/pg")
    for task in ("data", "up"):
        type_remedy(notes, notes.fab("start", "db"), task)
    assert notes.on(1, "docker compose exec -T db ls /www; cat /mnt/disk/row") == "row\n"


def check_cancelled_runs(notes):
    def list_ids():
        return notes.on(2, "docker ps -aqf label=com.docker.compose.oneoff=True")

    for number in (signal.SIGINT, signal.SIGKILL):
        words = notes.command("run", "migrate", "sleep", "1d")
        with notes.bed.start(*words, stdin=subprocess.DEVNULL) as process:
            wait_for(lambda: list_one_offs(notes) == ["migrate"], 60, "the one-off container")
            process.send_signal(number)
        wait_for(lambda: not list_ids(), 30, "its removal")
    notes.on(2, "docker compose run --detach --no-deps migrate sleep 1d")
    assert list_one_offs(notes) == ["migrate"]
    notes.fab("down", "--yes").ok()
    assert list_ids() == ""


def test_daily_commands_keep_to_the_running_release_and_its_data(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        notes = Project(bed, "notes")
        notes.write({"compose.yaml": NOTES, "app/Dockerfile": DOCKERFILE, "app/version": "good\n"})
        notes.on(1, "mkdir /mnt/disk /mnt/pg; mount --bind /mnt/disk /mnt/pg")
        notes.up(*notes.place(db=1, migrate=2, worker=2)).ok()
        check_start_after_a_rollback(notes)
        check_run_beside_another_project(notes)
        check_start_without_the_disk(notes)
        check_cancelled_runs(notes)
