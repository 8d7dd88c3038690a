"""Data on several hosts needs the user's word, and a member stops only beside fellows that are well now."""

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_access import run_in_terminal

pytestmark = pytest.mark.lab

# The server may end while its container runs on. Docker takes 90 s to notice that.
CLUSTER = """\
services:
  db:
    image: IMAGE
    stop_signal: KILL
    environment: [V]
    command: sh -c 'echo $$V > /data/index.html; httpd -h /data; [ $$V = short ] || sleep 1d; sleep 8; false'
    healthcheck: {test: wget -qO- 127.0.0.1}
    volumes: ["data:/data"]
volumes: {data: }
"""


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_cluster_is_asked_about_grows_and_loses_no_second_member(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        cluster, (_, second, _) = Project(bed, "quorum"), bed.hosts
        cluster.write({"compose.yaml": CLUSTER, ".env": "V=1\n"})
        first_start = (f"--backend={backend}", *cluster.place(db=12))
        refused = cluster.up(*first_start)
        assert (refused.status, "`--members db`" in refused.said) == (4, True), refused
        answers = [("[c/s/Neither]", "c"), ("[y/N]", "n")]
        status, shown = run_in_terminal(
            bed, *cluster.command("up", *first_start), answers=answers, inventory=None
        )
        assert (status, "members of one cluster in quorum: db" in shown) == (0, True), shown

        assert "starts it empty only on" in cluster.up(*cluster.place(db=123)).said
        cluster.write({".env": "V=2\n"})
        cluster.up(*cluster.place(db=123), "--start-empty=db").ok()

        cluster.on(3, "docker exec quorum-db-1 killall httpd")
        assert "unhealthy" not in cluster.on(3, "docker ps")
        with cluster.expect_restarts():
            for task in ("restart", "stop"):
                alone = bed.run(task, "db", "-p", "quorum", "-H", f"root@{second.address}", "--yes")
                assert (alone.status, "`--risk-quorum`" in alone.said) == (4, True), alone
        cluster.write({".env": "V=3\n"})
        cluster.up().ok()
        starts = cluster.list_containers()
        assert sorted(starts, key=starts.get) == ["db@3", "db@1", "db@2"]

        cluster.write({".env": "V=short\n"})
        failed = cluster.up()
        assert (failed.status != 0, "after it was ready" in failed.said) == (True, True), failed
        assert {name for name, _ in starts.items() ^ cluster.list_containers().items()} == {"db@1"}

        with cluster.expect_restarts("db@2"):
            bed.run("restart", "db", "-p", "quorum", "-H", f"root@{second.address}", "--risk-quorum").ok()
