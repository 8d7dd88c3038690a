"""What plans, results and `check` say of holds, and how the inventory declines them."""

from __future__ import annotations

import json

import pytest
from tests.lab.blog import StandInBlog
from tests.lab.marks import CURRENT
from tests.lab.projects import create_project_bed

pytestmark = pytest.mark.lab
TABLE = "ip overweave.holds.blog"
LEAVE_HOLD = f"""nft -f - <<'END'
table {TABLE} {{
  set held {{ type ipv4_addr . inet_service; flags timeout; elements = {{ ADDRESS . 80 TIMEOUT }}; }}
  chain arrivals {{
    type filter hook prerouting priority -300;
    tcp flags & (syn | ack) == syn ip daddr . tcp dport @held drop
  }}
}}
END"""


@pytest.fixture
def blog(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        (blog := StandInBlog(bed)).start("--backend=swarm")
        yield blog


def run_with_report(blog, *words):
    """Return the words that a task prints, and its JSON report."""
    outcome = blog.run(*words, "--json", "-")
    return " ".join(outcome.err.split()), json.loads(outcome.out)


def read_words(outcome):
    return " ".join(outcome.out.split())


def test_runs_say_who_waits_and_for_how_long_unless_the_inventory_declines(blog):
    blog.write_release(2, migration="sleep 3")
    said = read_words(blog.run("up", "--yes").ok())
    assert "stopped first: wordpress (" in said
    assert "callers wait for wordpress, up to 55 s" in said
    assert "blog: held the callers of wordpress for " in said

    blog.write_release(3, migration="exit 3")
    said, report = run_with_report(blog, "up", "--yes")
    assert (report["exit_code"], "blog: held the callers of wordpress for " in said) == (5, True)
    assert [(hold["service"], hold["answered"]) for hold in report["holds"]] == [("wordpress", True)]

    assert "callers wait for db, nginx, wordpress" in read_words(blog.run("restart", "--dry-run").ok())
    assert "blog: held the callers of db for " in read_words(blog.run("restart", "db").ok())
    drain = blog.run("drain", str(blog.bed.hosts[2].address), "--move-data", "--dry-run").ok()
    assert "callers wait for db, up to" in read_words(drain)

    blog.write_release(2, migration="sleep 3")
    hosts, project = blog.hosts[1].split(","), {"file": "compose.yaml", "holds": {"except": ["db"]}}
    blog.write({"fleet.yml": json.dumps({"hosts": hosts, "compose": [project]})})
    blog.type("up", "--yes", "--inventory=fleet.yml").ok()
    (blog.folder / "fleet.yml").unlink()
    (planned,) = run_with_report(blog, "restart", "db", "--dry-run")[1]["placements"]
    gap = {"service": "db", "calls": "", "why": "the inventory says so"}
    assert planned["holds"] == {"services": [], "gaps": [gap]}
    assert run_with_report(blog, "restart", "db")[1]["holds"] == []


def test_hold_that_stayed_is_found_and_goes_with_repair_down_and_the_fleet(blog):
    def leave_hold(timeout):
        blog.on(2, LEAVE_HOLD.replace("ADDRESS", str(blog.bed.hosts[1].address)).replace("TIMEOUT", timeout))

    def list_findings(task):
        return {(f["check"], f["severity"]) for f in run_with_report(blog, task)[1]["findings"]}

    before = {task: list_findings(task) for task in ("check", "doctor", "preflight")}
    leave_hold("")
    for task, former in before.items():
        assert list_findings(task) - former == (
            {("addresses.hold", "error")} if task != "preflight" else set()
        )
    blog.run("repair").ok()
    assert TABLE not in blog.on(2, "nft list tables")

    leave_hold("timeout 50s")
    assert ("addresses.hold", "warning") in list_findings("check")
    blog.run("status").ok()
    for task in ("down", "destroy-overlay"):
        leave_hold("timeout 1s")
        blog.run(task, "--yes").ok()
        assert TABLE not in blog.on(2, "nft list tables")
