"""The host of a database dies, the database fails over, and the host returns, while a client calls."""

from __future__ import annotations

import json
import re
import shlex

import pytest
from tests.lab import drill
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.agent.model.shared_containers import API_SOCKET
from overweave.lab import faults
from overweave.lab.waiting import wait_for
from overweave.remote.facts.installed import fence

pytestmark = [pytest.mark.lab, pytest.mark.long]

SHOP = (
    SERVER
    + """\
services:
  db: {<<: *server, volumes: ["data:/www"], restart: always}
  web: {<<: *server, command: httpd -f, environment: [VERSION], restart: always}
  client:
    <<: *server
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    command: >
      sh -c 'while sleep 0.2; do for server in $$(nslookup -type=a db. | sed -n "3,\\$$s/^Address: //p"); do
      wget -qT 1 -O- $$server/row 2> /dev/null; done; done'
volumes: {data: }
"""
)


LIST_DATABASES = f"""\
id=$(docker inspect -f '{{{{.Id}}}}' shop-client-1)
for group in $(find /sys/fs/cgroup -path "*$id*" -name cgroup.procs); do echo $$ > $group; done
curl -sm 5 --unix-socket {API_SOCKET} http://docker/containers/json | grep -o /shop-db-1 || :
"""
"""The socket knows its caller by the control group."""


@pytest.mark.parametrize("fault", ["power loss", "partition"])
@pytest.mark.parametrize("backend", ["routed", "swarm"])
def test_no_request_reaches_the_old_database_after_a_fail_over(tmp_path, backend, fault):
    """After a power loss the runbook does it, and after a partition the commands that `up` prints."""
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop, lost = Project(bed, "shop"), bed.hosts[2]
        arguments = (str(lost.address), "db", str(bed.hosts[1].address), "backup", "--restore=cat > /www/row")
        runbook = ("runbook.fail-over", *arguments, *shop.hosts, "--yes")

        def list_answers():
            return shop.on(1, "docker logs shop-client-1").split()

        shop.write({"compose.yaml": SHOP, ".env": "VERSION=1\n", "backup": "restored\n"})
        shop.up(f"--backend={backend}", "--fleet-socket=client", *shop.place(db=3, web=23)).ok()
        shop.on(3, "docker exec shop-db-1 sh -c 'echo old > /www/row'")
        wait_for(lambda: "old" in list_answers() and shop.on(1, LIST_DATABASES), 30, "an answer")
        assert "the host answers" in shop.type(*runbook).said
        if fault == "partition":
            lost.run(("iptables", "-w", "-I", "INPUT", "-i", "eth0", "-j", "DROP"))
            faults.cut_off_peers(lost, *(str(host.address) for host in bed.hosts[:2]))
        else:
            drill.power_off_hosts([lost])

        shop.write({".env": "VERSION=2\n"})
        skipping = shop.up("--skip-unreachable")
        assert (skipping.status, "db of project shop runs nowhere" in skipping.out) == (1, True), skipping
        assert shop.on(2, "docker exec shop-web-1 sh -c 'echo $VERSION'") == "2\n"
        if fault == "partition":
            assert "--start-empty db" in shop.up("--skip-unreachable", *shop.place(db=2)).said
            said = shop.up("--skip-unreachable", *shop.place(db=2), "--leave-data").ok().err
            shop.on(2, "docker exec shop-db-1 sh -c 'echo restored > /www/row'")
        else:
            assert "--from-step return" in shop.type(*runbook).ok().err
            assert "has failed over to" in shop.type(*runbook).said
        before = len(list_answers())

        if fault == "partition":
            if backend == "swarm":
                shop.on(2, "systemctl restart nftables docker")
            lost.run(("iptables", "-w", "-D", "INPUT", "-i", "eth0", "-j", "DROP"))
            faults.clear_faults(lost)
        else:
            drill.power_on_hosts([lost])
        # The host needs time to start its containers, and the gossip calls its peers each minute.
        wait_for(lambda: len(list_answers()) > before + 350, 200, "answers for 70 s")
        assert {*list_answers()[before:]} == {"restored"}
        assert shop.on(3, "docker ps -qf name=shop-db-1") or (backend, fault) == ("swarm", "power loss")
        assert len(shop.on(1, LIST_DATABASES).split()) == 1

        if fault == "partition":
            bed.run(*shlex.split(re.findall("`overweave (add-host .*?)`", said)[0]), "--yes").ok()
            assert "placement.behind" in bed.run("check", *shop.hosts, "--json").out
            shop.up().ok()
        else:
            project = {"file": "compose.yaml", "place": {"db": str(lost.address)}}
            stale = {"hosts": [str(host.address) for host in bed.hosts], "compose": [project]}
            shop.write({"stale.yml": json.dumps(stale)})
            shop.type(*runbook, "--inventory=stale.yml", "--from-step=return").ok()
        assert "placement.behind" not in bed.run("check", *shop.hosts, "--json").ok().out
        assert shop.list_containers().keys() == {"client@1", "db@2", "web@2", "web@3"}
        assert shop.on(3, "docker exec shop-web-1 sh -c 'echo $VERSION'") == "2\n"
        assert shop.on(3, "cat /var/lib/docker/volumes/shop_data/_data/row") == "old\n"
        assert {*list_answers()[before:]} == {"restored"}
        shop.on(
            1, f"! (iptables-save; ip xfrm policy) | grep -e FENCE -e port.7946 && test ! -e {fence.FOLDER}"
        )
