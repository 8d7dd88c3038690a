"""The host of a primary is lost, the service is held for its promoted standby, and the host returns."""

from __future__ import annotations

import json
import re
import shlex

import pytest
from tests.lab import drill
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

SHOP = (
    SERVER
    + """\
x-database: &database
  <<: *server
  restart: always
  command: sh -c '[ -e /www/row ] || echo $$ROLE > /www/row; exec httpd -f -h /www'
services:
  primary: {<<: *database, environment: {ROLE: old}, volumes: ["first:/www"], ports: ["8080:80"]}
  standby: {<<: *database, environment: {ROLE: new}, volumes: ["second:/www"]}
  client:
    <<: *server
    restart: always
    environment: [VERSION]
    depends_on: [primary, standby]
    command: >
      sh -c 'while sleep 0.2; do for server in primary standby; do
      timeout 1 wget -qO- $$server/row 2> /dev/null && break; done; done'
volumes: {first: , second: }
"""
)
VISITOR = "while sleep 0.1; do curl -sm 1 http://ADDRESS:8080/row; done > /root/visits"


def list_answers(shop, number):
    """Return what the client on a host has got since its last start."""
    return shop.on(
        number,
        "for id in $(docker ps -qf name=shop-client); do "
        "docker logs --since $(docker inspect -f '{{.State.StartedAt}}' $id) $id; done",
    ).split()


def read_findings(shop):
    report = json.loads(shop.bed.run("check", *shop.hosts, "--json").out)
    return {(found["check"], found["severity"]): found for found in report["findings"]}


def type_remedy(shop, fix, task):
    shop.type(*shlex.split(re.findall(f"`overweave ({task} .*?)`", fix)[0]), *shop.hosts, "--yes").ok()


@pytest.mark.parametrize("backend", ["routed", "swarm"])
def test_no_client_reaches_a_held_primary_until_the_user_starts_it(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop, lost = Project(bed, "shop"), bed.hosts[2]
        shop.write({"compose.yaml": SHOP, ".env": "VERSION=1\n"})
        shop.up(f"--backend={backend}", *shop.place(primary=3, standby=2, client=13)).ok()
        wait_for(lambda: all("old" in list_answers(shop, n) for n in (1, 3)), 30, "the primary's answers")
        shop.on(3, "docker exec shop-primary-1 sh -c 'echo kept > /notes'; sync")
        drill.power_off_hosts([lost])
        assert "has lost" in read_findings(shop)["placement.redundancy", "warning"]["seen"]

        for _ in range(2):
            assert "is held" in shop.fab("stop", "--service=primary", "--skip-unreachable", "--yes").ok().out
        before = len(list_answers(shop, 1))
        shop.on(
            1, f"systemd-run -u visitor sh -c {shlex.quote(VISITOR.replace('ADDRESS', str(lost.address)))}"
        )
        drill.power_on_hosts([lost])
        # The host needs time to start its containers, and the gossip calls its peers each minute.
        returned = bed.do("host1", "date +%s")
        wait_for(lambda: int(bed.do("host1", "date +%s")) > int(returned) + 70, 100, "a minute")
        assert shop.on(3, "docker ps -qf name=shop-primary-1") or backend == "swarm"
        assert "old" not in list_answers(shop, 3)

        type_remedy(shop, read_findings(shop)["placement.held", "warning"]["fix"], "add-host")
        wait_for(lambda: "new" in list_answers(shop, 3), 120, "the return of the host's other service")
        assert shop.on(3, "cat /var/lib/docker/volumes/shop_primary_written_*/_data/notes") == "kept\n"
        assert {*list_answers(shop, 3), *list_answers(shop, 1)[before:]} == {"new"}
        shop.write({".env": "VERSION=2\n"})
        assert "primary is held" in shop.up().ok().out
        assert "primary is held" in shop.fab("start", "--service=primary").said
        assert "may lose its quorum" in shop.fab("restart", "--yes").said
        shop.fab("restart", "--yes", "--risk-quorum").ok()
        assert shop.list_containers().keys() == {"client@1", "client@3", "standby@2"}
        assert not shop.on(1, "cat /root/visits")

        findings = read_findings(shop)
        assert not [found for (_, severity), found in findings.items() if severity == "error"]
        type_remedy(shop, findings["placement.held", "warning"]["fix"], "up")
        wait_for(lambda: "old" in shop.on(1, "cat /root/visits"), 30, "the primary's return")
        assert not [check for check, _ in read_findings(shop) if check.startswith("placement.")]
