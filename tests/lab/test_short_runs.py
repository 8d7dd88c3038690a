"""A first `up` and a take-over fit 40 lines, with their plan, their progress and their verdict."""

from __future__ import annotations

import shlex
import subprocess

import pytest
from benchmarks.stock_image import STOCK
from tests.lab.bed import OVERWEAVE
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_take_over import APPLICATION, COMPOSE, NGINX, ONLY_ON_SERVER, write_on_host
from tests.terminals import run_on_terminal

pytestmark = pytest.mark.lab

MAX_LINES = 40
FILES = {"compose.yaml": COMPOSE, "nginx.conf": NGINX, "app.py": APPLICATION, **ONLY_ON_SERVER}


@pytest.fixture
def shop(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        for host in bed.hosts:
            STOCK.load(host)
        project = Project(bed, "shop")
        project.write(FILES)
        yield project


def type_up(shop, screen, *words):
    """Run `up` as a user does, and return the lines in the pipe, or the rows that stay on the terminal."""
    command = (str(OVERWEAVE), "up", *shop.hosts, *words)
    variables = {"HOME": str(shop.bed.home), "PATH": "/usr/bin:/bin", "LANG": "C.UTF-8"}
    if screen == "terminal":
        lines, _ = run_on_terminal(shlex.join(command), variables, cwd=shop.folder)
    else:
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        ended = subprocess.run((*command, "--yes"), cwd=shop.folder, env=variables, text=True, **streams)
        assert ended.returncode == 0, ended.stdout
        lines = ended.stdout.splitlines()
    print(*lines, sep="\n")
    return lines


@pytest.mark.parametrize("screen", ["pipe", "terminal"])
@pytest.mark.parametrize("is_running", [False, True], ids=["first", "take-over"])
def test_up_on_three_new_hosts_fits_40_lines(shop, is_running, screen):
    if is_running:
        write_on_host(shop.bed, "/opt/shop", FILES)
        shop.on(1, "cd /opt/shop; docker compose up -d --wait")
    lines = type_up(shop, screen, *([] if is_running else shop.place(proxy=1, app=2, db=3)))
    assert len(lines) <= MAX_LINES
    if is_running and screen == "pipe":
        before, _, after = "\n".join(lines).partition("shop answers at")
        assert [part.count("warning: from now on, use Compose in") for part in (before, after)] == [0, 1]
    progress = "\n".join(line for line in lines if line[5:].startswith(" s  "))
    assert ("join the swarm" in progress) == (screen == "pipe")
    (log,) = shop.bed.home.rglob("*-up-*.log")
    for bookkeeping in ("gathering facts", "record the release"):
        assert (bookkeeping in progress, f"# {bookkeeping}" in log.read_text()) == (False, True)
