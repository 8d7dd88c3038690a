"""The rule for projects on hosts without a monitor, where nobody has watched what happened."""

import json
import re
import shlex

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed, use_containerd_store

from overweave.agent.project.health.crashes import EXIT_MESSAGE
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

SHOP = (
    SERVER
    + """\
services:
  db: {<<: *server, volumes: ["data:/www"]}
  worker:
    <<: *server
    restart: unless-stopped
    environment: [VERSION]
    command: sh -c 'until [ -e /job ]; do sleep 1; done; sleep 8; echo bad job; exit 3'
volumes: {data: }
"""
)
DISPLACE_EVENTS = "curl -sXPOST --unix-socket /run/docker.sock 'http://d/images/%s/tag?repo=busy&n=[1-300]'"


def ask(shop, task, *words):
    return shop.type(task, *shop.hosts, *words)


def cure_only_error(shop):
    """Type the first command in the fix of the only error, and return that finding."""
    (finding,) = (
        f for f in json.loads(ask(shop, "doctor", "--json").out)["findings"] if f["severity"] == "error"
    )
    program, task, *words = shlex.split(command := re.findall("`(.*?)`", finding["fix"])[0])
    if program == "overweave":
        ask(shop, task, "--yes", *words).ok()
    else:
        shop.on(2, command)
    ask(shop, "status").ok()
    return finding


def test_forgotten_crashes_a_lost_network_and_a_second_database_are_red_and_their_fixes_work(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop = Project(bed, "shop")
        for version in (1, 2):
            shop.write({"compose.yaml": SHOP, ".env": f"VERSION={version}"})
            shop.up(*shop.place(db=2, worker=2)).ok()
        worker = shop.on(2, "docker compose ps -q worker").strip()
        shop.on(2, f"docker exec {worker} touch /job")
        restarts = f"docker inspect -f '{{{{.RestartCount}}}}' {worker}"
        wait_for(lambda: int(shop.on(2, restarts)) >= 3, 120, "three crashes")
        shop.on(2, DISPLACE_EVENTS % bed.image)
        assert int(shop.on(2, f"journalctl -u containerd | grep {worker} | grep -c '{EXIT_MESSAGE}'")) >= 3
        assert re.search(r"\d+ restarts, KEEPS CRASHING", ask(shop, "ps").ok().out)
        repaired = ask(shop, "repair")
        print(repaired.out)
        assert (repaired.status, "log: bad job" in repaired.out) == (1, True)
        loop = cure_only_error(shop)
        assert "exited with code 3" in loop["seen"]
        assert "since release 2: `overweave rollback -p shop`" in loop["fix"]

        shop.on(2, "docker network disconnect shop_default $(docker compose ps -q worker)")
        assert "is not on its network shop_default" in cure_only_error(shop)["seen"]

        shop.on(2, "docker compose up -d --no-recreate --scale db=2 db")
        assert "shop-db-2 can write to shop_data" in cure_only_error(shop)["seen"]


LEAKING = """\
x-leaking: &leaking
  image: IMAGE
  stop_signal: KILL
  secrets: [password, {source: key, target: /etc/key.pem}]
  command: sh -c 'until [ -e /crash ]; do sleep 0.2; done; cat /run/secrets/password /etc/key.pem; exit 3'
services:
  looping: {<<: *leaking, restart: always}
  ended: *leaking
  unhealthy:
    <<: *leaking
    command: sleep 9999
    healthcheck:
      test: "[ ! -e /crash ] || { printf %4090s; cat /run/secrets/password; exit 1; }"
      interval: 1s
      retries: 1
secrets: {password: {environment: DB_PASSWORD}, key: {environment: SIGNING}}
"""


def test_no_report_has_a_secret_also_once_the_host_has_the_variables_of_another_release(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        use_containerd_store(bed, "host2")
        shop = Project(bed, "shop")
        shop.write({"compose.yaml": LEAKING, ".env": 'SIGNING="leak \\"one\\"\\nleak\\\\two\nleak three"\n'})
        shop.up(
            "--no-monitor",
            *shop.place(looping=12, ended=12, unhealthy=12),
            environment={"DB_PASSWORD": "leak$'4\"\\ü #\n"},
        ).ok()
        for number in (1, 2):
            shop.on(number, "for id in $(docker compose ps -q); do docker exec $id touch /crash; done")
            shop.on(number, "sed -i s/leak/next/g .env")

        def list_logs():
            findings = json.loads(ask(shop, "check", "--json").out)["findings"]
            return [finding["log"] for finding in findings if finding.get("log")]

        wait_for(lambda: len(list_logs()) == 6, 120, "a finding for each container")
        lines = {line for log in list_logs() for line in log}
        assert lines == {"[redacted]", "health check: [redacted]..."}
        for task in ("check", "status", "doctor"):
            report = ask(shop, task)
            assert "[redacted]" in report.out
            assert "leak" not in report.out + report.err
        # The guard has a chain of that name.
        logs = "".join(path.read_text() for path in bed.home.rglob("*.log")).replace("no_leak", "")
        assert logs
        assert [line for line in logs.splitlines() if "leak" in line] == []


SILENT = """\
services:
  silent:
    image: IMAGE
    logging: {driver: none}
    command: sh -c 'until [ -e /crash ]; do sleep 0.2; done; exit 3'
"""


def test_error_of_docker_is_not_shown_as_a_log_or_with_a_secret(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop = Project(bed, "shop")
        shop.write({"compose.yaml": SILENT})
        shop.up(*shop.place(silent=1)).ok()
        shop.on(1, "docker exec -d shop-silent-1 touch /crash; docker wait shop-silent-1")
        findings = json.loads(ask(shop, "check", "--json").out)["findings"]
        (ended,) = (finding for finding in findings if "exited with code 3" in finding["seen"])
        assert not ended.get("log")

        shop.on(
            1,
            """sed -i '/exit 3/s/command.*/command: ["serve leak1"]/' compose.yaml; """
            "docker compose create silent",
        )
        for report in (ask(shop, "start", "silent", "--yes"), ask(shop, "check")):
            assert 'exec: "serve [redacted]"' in " ".join((report.out + report.err).split())
            assert "leak" not in report.out + report.err
