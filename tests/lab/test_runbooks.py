"""The runbooks of playbooks/ do on real hosts what their docstrings say."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from tests.lab import drill
from tests.lab.bed import OVERWEAVE
from tests.lab.marks import CURRENT
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_drain import FILES
from tests.lab.test_released import extract_release

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

HOSTS = ("-H", "host1,host2,host3")


@pytest.mark.long
def test_deploy_and_verify_runbook_tests_connectivity_twice_and_prints_status(clean):
    ran = clean.fab("runbook.deploy-and-verify", *HOSTS)
    assert ran.status == 0
    assert ran.out.count(ALL_PAIRS_GREEN) == 2
    assert "gossip: whole\n" in ran.out


DOCKERD = "/usr/sbin/dockerd"
OLD_VERSION, NEW_VERSION = "20.10.5+dfsg1", "20.10.6+dfsg1"
UPGRADE_DOCKERD_SCRIPT = (
    f"LC_ALL=C sed s/{OLD_VERSION}/{NEW_VERSION}/g {DOCKERD} > {DOCKERD}.new && chmod 755 {DOCKERD}.new "
    f"&& mv {DOCKERD}.new {DOCKERD}"
)
"""Replaces the running dockerd's binary with one that reports another version, as a package upgrade does."""
RESTORE_DOCKERD_SCRIPT = (
    f"mv {DOCKERD}.kept {DOCKERD}; systemctl reset-failed docker docker.socket; systemctl restart docker"
)


@pytest.mark.long
def test_docker_upgrade_skips_up_to_date_hosts_and_upgrades_consul_host_last(deployed):
    """The fleet looks as if an earlier run had stopped after upgrading host2."""

    def on_all(script):
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(lambda host: deployed.do(host.name, script), deployed.hosts))

    on_all(f"cp -p {DOCKERD} {DOCKERD}.kept")
    deployed.undo.append(lambda: on_all(RESTORE_DOCKERD_SCRIPT))
    deployed.do("host2", f"{UPGRADE_DOCKERD_SCRIPT} && systemctl restart docker")
    before = deployed.pids()
    ran = deployed.fab(
        "runbook.engine-upgrade", "--to", "20.10.6", "--by", UPGRADE_DOCKERD_SCRIPT, *HOSTS, "--yes"
    )
    assert ran.status == 0, ran
    assert ran.out.count(ALL_PAIRS_GREEN) == 2
    done = [
        line.split()[2]
        for line in ran.err.splitlines()
        if "upgrade the engine to 20.10.6 with `LC_ALL=C" in line
    ]
    assert done == ["host3", "host1"]
    kept = [then == now for then, now in zip(before, deployed.pids(), strict=True)]
    assert kept == [False, True, False]
    assert {deployed.at(host.name).version()["Version"] for host in deployed.hosts} == {NEW_VERSION}


@pytest.mark.long
def test_rolling_restart_stops_at_first_failed_validation(deployed):
    before = deployed.pids()
    deployed.drop("host2", "udp", 4789, "host1")
    ran = deployed.fab("runbook.rolling-engine-restart", *HOSTS, "--yes")
    assert ran.status == 1
    assert ran.said == "overweave: not green after host2: the other hosts were not touched"
    after = deployed.pids()
    assert [old == new for old, new in zip(before, after, strict=True)] == [True, False, True]


def test_rolling_restart_requires_confirmation(deployed):
    before = deployed.pids()
    ran = deployed.fab("runbook.rolling-engine-restart", *HOSTS)
    assert ran.status == 2
    assert ran.err.endswith(
        "overweave: Next, on host2: restart the engine. Nobody is there to ask.\n"
        "  -> add --yes to go on without asking\n"
    )
    assert deployed.pids() == before


def test_runbook_of_a_release_maintains_a_host_of_that_release(tmp_path, tmp_path_factory):
    release, own = tmp_path_factory.mktemp("release"), tmp_path_factory.mktemp("user")
    former = extract_release("62237305", release)
    shutil.copytree(release / "playbooks", own / "playbooks")
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop, third = Project(bed, "shop"), bed.hosts[2]
        shop.write(FILES)
        bed.run(*shop.command("up", "--yes", *shop.place(db=3, web=3, seed=3)), **former).ok()
        shop.on(3, "docker exec shop-db-1 sh -c 'echo row > /www/row'")
        client = shop.on(1, "docker inspect -f '{{.Id}} {{.State.StartedAt}}' shop-client-1")
        run = partial(bed.run, program=OVERWEAVE, cwd=own)
        # Only the release's copy has these words.
        assert "ON_ERROR_STOP" in run("runbook.fail-over", "--help").ok().out

        with ThreadPoolExecutor() as pool:
            words = ("runbook.maintain-host", str(third.address), "--move-data", "--run", "touch /patched")
            maintenance = pool.submit(run, *words, *shop.hosts, "--yes", seconds=600)
            # A lab host that reboots stays off.
            wait_for(lambda: maintenance.done() or not third.running, 400, "the reboot")
            assert not third.running, maintenance.result()
            drill.power_on_hosts([third])
        maintenance.result().ok()
        assert shop.list_containers().keys() == {"client@1", "db@3", "web@3"}
        assert shop.on(3, "ls /patched; docker exec shop-db-1 cat /www/row") == "/patched\nrow\n"
        assert shop.on(1, "docker inspect -f '{{.Id}} {{.State.StartedAt}}' shop-client-1") == client
