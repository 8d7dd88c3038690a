"""Data on several hosts needs the user's word, and a member stops only beside fellows that are well now."""

import re
import shlex
import shutil
from pathlib import Path

import pytest
from tests.lab import drill, variety
from tests.lab.marks import CURRENT
from tests.lab.projects import PLUGIN, SERVER, Project, create_project_bed
from tests.lab.terminal import run_in_terminal
from tests.lab.test_addresses_boot import create_bed
from tests.lab.test_reliance import list_words

from overweave.lab.image import ensure_engine_image
from overweave.lab.waiting import wait_for
from overweave.remote.facts.docker.docker_unit import DROP_IN

pytestmark = pytest.mark.lab

# The server may end while its container runs on. Docker takes 90 s to notice that.
CLUSTER = """\
services:
  db:
    image: IMAGE
    stop_signal: KILL
    environment: [V]
    command: >-
      sh -c '[ $$V != crash ] || exit 3; echo $$V > /data/index.html; httpd -h /data;
      [ $$V = short ] || sleep 1d; sleep 8; false'
    healthcheck: {test: wget -qO- 127.0.0.1}
    volumes: ["data:/data"]
volumes: {data: }
"""
# With a cluster store, each member needs a service of its own.
NAMED_MEMBERS = """\
x-db: &db
  image: IMAGE
  stop_signal: KILL
  command: sh -c 'echo up > /data/index.html; httpd -h /data; sleep 1d'
  healthcheck: {test: wget -qO- 127.0.0.1}
services:
  db1: {<<: *db, volumes: ["db1:/data"]}
  db2: {<<: *db, volumes: ["db2:/data"]}
  db3: {<<: *db, volumes: ["db3:/data"]}
volumes: {db1: , db2: , db3: }
"""
UNRELATED = (
    SERVER
    + """\
services:
  blog: {<<: *server, volumes: ["blog:/www"]}
  wiki: {<<: *server, volumes: ["wiki:/www"]}
  web: {<<: *server, command: sleep 1d, restart: always, environment: [V]}
volumes: {blog: , wiki: }
"""
)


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
            for task in ("restart db", "stop db", "down"):
                alone = bed.run(*task.split(), "-p", "quorum", "-H", f"root@{second.address}", "--yes")
                assert (alone.status, "`--risk-quorum`" in alone.said) == (4, True), alone
        cluster.write({".env": "V=3\n"})
        cluster.up().ok()
        starts = cluster.list_containers()
        assert sorted(starts, key=starts.get) == ["db@3", "db@1", "db@2"]

        cluster.write({".env": "V=short\n"})
        failed = cluster.up()
        assert (failed.status != 0, "after it was ready" in failed.said) == (True, True), failed
        assert {name for name, _ in starts.items() ^ cluster.list_containers().items()} == {"db@1"}

        cluster.write({".env": "V=crash\n"})
        with cluster.expect_restarts("db@1"):
            assert "has exited with code 3" in cluster.up().said
        assert cluster.on(1, "docker exec quorum-db-1 wget -qO- 127.0.0.1") == "3\n"

        with cluster.expect_restarts("db@2"):
            bed.run("restart", "db", "-p", "quorum", "-H", f"root@{second.address}", "--risk-quorum").ok()
        cluster.fab("down", "--yes").ok()

        sites = Project(bed, "sites")
        sites.write({"compose.yaml": UNRELATED, ".env": "V=1\n"})
        sites.up("--monitor", *sites.place(blog=1, wiki=2, web=13)).ok()
        drain_unrelated_database(sites)
        miss_release(sites)


def drain_unrelated_database(sites):
    """Two databases with one image count as a cluster, until the printed option is typed."""
    first, second, _ = sites.bed.hosts
    maintenance = sites.bed.run("runbook.maintain-host", second.address, *sites.hosts, "--dry-run")
    assert "members: [except: [blog, wiki]]" in list_words(maintenance), maintenance
    drain = ("drain", second.address, f"--to={first.address}", "--move-data", "--yes", *sites.hosts)
    (option,) = re.findall("`(--no-members .*?)`", list_words(sites.bed.run(*drain).ok()))
    sites.bed.run(*drain, *shlex.split(option)).ok()
    assert sites.list_containers().keys() == {"blog@1", "wiki@1", "web@1", "web@3"}


def miss_release(sites):
    """A host that returns with an old release is red in a monitor and in `check`, until `up`."""

    def is_reported():
        return 'placement.behind",severity="error"} 1' in sites.on(1, "curl -s 127.0.0.1:9789/metrics")

    drill.power_off_hosts(sites.bed.hosts[2:])
    sites.write({".env": "V=2\n"})
    sites.up("--skip-unreachable").ok()
    assert not is_reported()
    drill.power_on_hosts(sites.bed.hosts[2:])
    wait_for(is_reported, 180, "the monitor's error")
    assert "it serves an old release of web of project sites" in list_words(
        sites.bed.run("check", *sites.hosts)
    )
    sites.up().ok()
    assert sites.on(3, "docker exec sites-web-1 sh -c 'echo $V'") == "2\n"
    wait_for(lambda: not is_reported(), 60, "the end of the monitor's error")


def test_deployment_restarts_the_engines_of_a_cluster_in_turns_and_none_beside_a_dead_server(tmp_path):
    compose = f"{ensure_engine_image('26', print).rootfs}{PLUGIN}"
    with create_bed("etcd", tmp_path, hosts=3) as bed:
        variety.load_image(bed, bed.image, bed.image)
        variety.name_by_address(bed)
        for host in bed.hosts:
            bed.do(host.name, f"mkdir -p {Path(PLUGIN).parent}")
            shutil.copy(compose, f"/proc/{host.pid}/root{PLUGIN}")
        cluster = Project(bed, "quorum")
        cluster.write({"compose.yaml": NAMED_MEMBERS})
        cluster.up("--backend=etcd", *cluster.place(db1=1, db2=2, db3=3)).ok()

        def deploy_after_edits(numbers, *options):
            for number in numbers:
                cluster.on(number, f"echo '# edited' >> {DROP_IN}")
            return bed.run("deploy-overlay", *cluster.hosts, "--yes", *options, seconds=600)

        deploy_after_edits((1, 2, 3)).ok()
        times = "docker inspect -f '{{.State.FinishedAt}} {{.State.StartedAt}}'"
        outages = sorted(cluster.on(n, f"{times} quorum-db{n}-1").split() for n in (1, 2, 3))
        moments = [moment for outage in outages for moment in outage]
        assert (moments, moments[0] > "2") == (sorted(moments), True)

        # One that Docker has yet to check may only be slow, and is waited for.
        status = "docker inspect -f '{{.State.Health.Status}}' quorum-db3-1"
        wait_for(lambda: cluster.on(3, status).strip() == "healthy", 90, "Docker's first check")
        cluster.on(3, "docker exec quorum-db3-1 killall httpd")
        with cluster.expect_restarts():
            refused = deploy_after_edits([2])
            assert (refused.status, "`--risk-quorum`" in refused.said) == (4, True), refused
        with cluster.expect_restarts("db2@2"):
            deploy_after_edits([], "--risk-quorum").ok()
