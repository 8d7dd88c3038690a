"""Debian's etcd and MariaDB Galera are changed while a client writes; a release's members are taken over."""

from __future__ import annotations

import json
import re
import shlex

import pytest
from tests.lab.cluster_images import ETCD, GALERA
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed
from tests.lab.test_released import extract_release

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

WRITER = """\
n=0
while sleep 0.3; do
  n=$((n + 1)) result=failed
  for member in 1 2 3 1 2 3; do WRITE > /dev/null 2>&1 && result=written && break; done
  echo $result $n
done
"""
"""Like a driver, it takes the next member if one does not answer."""
ETCD_PROJECT = f"""\
x-etcd: &etcd
  image: {ETCD.name}
  restart: unless-stopped
  environment: [VERSION]
  healthcheck: {{test: [CMD, etcdctl, endpoint, health], interval: 2s, retries: 5, start_period: 30s}}
  entrypoint:
    - sh
    - -c
    - >
      exec etcd --name $$0 --data-dir /data/etcd $FLAG --heartbeat-interval 300 --election-timeout 3000
      --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$$0:2379
      --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://$$0:2380
      --initial-cluster etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
services:
  etcd1: {{<<: *etcd, command: etcd1, volumes: ["d1:/data"]}}
  etcd2: {{<<: *etcd, command: etcd2, volumes: ["d2:/data"]}}
  etcd3: {{<<: *etcd, command: etcd3, volumes: ["d3:/data"]}}
  writer: {{image: "{ETCD.name}", command: sleep 1d, stop_signal: KILL}}
volumes: {{d1: , d2: , d3: }}
"""
GALERA_PROJECT = f"""\
x-galera: &galera
  image: {GALERA.name}
  restart: unless-stopped
  stop_grace_period: 1m
  environment: [VERSION]
  healthcheck:
    test: mariadb -Ne "SHOW STATUS LIKE 'wsrep_local_state_comment'" | grep -w Synced
    interval: 2s
    start_period: 5m
  entrypoint:
    - sh
    - -c
    - >
      chmod 777 /data; if [ ! -e /data/db ]; then
      mariadb-install-db --user=nobody --datadir=/data/db --skip-test-db --innodb-log-file-size=8M;
      [ $$0 != db1 ] || first=--wsrep-new-cluster; fi;
      exec mariadbd $$first --user=nobody --datadir=/data/db --skip-grant-tables --skip-name-resolve
      --innodb-log-file-size=8M --binlog-format=ROW --wsrep-on=ON --wsrep-cluster-address=gcomm://db1,db2,db3
      --wsrep-provider=/usr/lib/galera/libgalera_smm.so
      '--wsrep-provider-options=gcache.size=8M;pc.wait_prim_timeout=PT5M'
services:
  db1: {{<<: *galera, command: db1, volumes: ["d1:/data"]}}
  db2: {{<<: *galera, command: db2, volumes: ["d2:/data"]}}
  db3: {{<<: *galera, command: db3, volumes: ["d3:/data"]}}
  writer: {{image: "{GALERA.name}", command: sleep 1d, stop_signal: KILL}}
volumes: {{d1: , d2: , d3: }}
"""
RELEASED = (
    SERVER
    + """\
services:
  one: {<<: *server, volumes: ["one:/www"]}
  two: {<<: *server, volumes: ["two:/www"]}
  member: {<<: *server, image: "member:1", volumes: ["own:/www"], environment: [VERSION]}
volumes: {one: , two: , own: }
"""
)


@pytest.fixture(scope="module", params=["swarm", "routed"])
def fleet(request, tmp_path_factory):
    """Return hosts, and the option that chooses their backend."""
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("clusters")) as bed:
        yield bed, f"--backend={request.param}"


class Writer:
    """A loop in a project's service `writer` on the first host. Its ``command`` writes $n to $member."""

    def __init__(self, project, command):
        self._project = project
        script = f"({WRITER.replace('WRITE', command)}) > /log"
        project.on(1, f"docker exec -d {project.name}-writer-1 sh -c {shlex.quote(script)}")
        self.await_writes()

    def run(self, command):
        return self._project.on(1, f"docker exec {self._project.name}-writer-1 {command}")

    def list_numbers(self, result):
        return re.findall(rf"{result} (\d+)\n", self.run("sh -c 'touch /log; cat /log'"))

    def await_writes(self):
        before = len(self.list_numbers("written"))
        wait_for(lambda: len(self.list_numbers("written")) > before + 3, 60, "further writes")

    def assert_nothing_lost(self, listing):
        """Require that no write has failed, and that the command ``listing`` prints them all."""
        self.await_writes()
        written = self.list_numbers("written")
        print(f"{len(written)} writes so far")
        assert self.list_numbers("failed") == []
        assert {*written} <= {*self.run(listing).split()}


def list_versions(project, prefix):
    containers = {n: f"{project.name}-{prefix}{n}-1" for n in (1, 2, 3)}
    return [project.on(n, f"docker exec {name} sh -c 'echo -n $VERSION'") for n, name in containers.items()]


def test_members_of_the_release_are_taken_over_with_nothing_recreated(fleet, tmp_path):
    bed, backend = fleet
    former, old = extract_release("350b33e6", tmp_path), Project(bed, "old")
    for host in bed.hosts:
        bed.do(host.name, f"docker tag {bed.image} member:1")
    old.write({"compose.yaml": RELEASED, ".env": "VERSION=1\n"})
    old.up(backend, *old.place(one=1, two=1, member=123), **former).ok()
    with old.expect_restarts():
        old.up().ok()
        assert not json.loads(old.up("--json").ok().out)["changed"]
    record = json.loads(old.on(1, "cat /srv/overweave/.state/old.json"))
    assert record["placement"]["members"] == [["member"], ["one", "two"]]

    findings = json.loads(bed.run("check", *old.hosts, "--json").ok().out)["findings"]
    (crowded,) = (
        found for found in findings if found["check"].startswith(("placement.", "containers.volume"))
    )
    with old.expect_restarts("two@1", "two@2"):
        old.type(*shlex.split(re.findall("`overweave (.*?)`", crowded["fix"])[0]), *old.hosts, "--yes").ok()
    assert "placement." not in bed.run("check", *old.hosts, "--json").ok().out
    old.fab("down", "--yes").ok()


def test_etcd_loses_no_write_in_an_update_a_rollback_and_a_bad_release(fleet):
    bed, backend = fleet
    ETCD.load(*bed.hosts)
    store = Project(bed, "store")
    store.write({"compose.yaml": ETCD_PROJECT, ".env": "VERSION=1\nFLAG=\n"})
    store.up(backend, *store.place(etcd1=1, etcd2=2, etcd3=3, writer=1)).ok()
    writer = Writer(store, "etcdctl --endpoints etcd$member:2379 --command-timeout 3s put key$n $n")
    listing = "etcdctl --endpoints etcd1:2379,etcd2:2379,etcd3:2379 get --prefix key --print-value-only"

    store.write({".env": "VERSION=2\nFLAG=\n"})
    store.up().ok()
    assert list_versions(store, "etcd") == ["2"] * 3
    writer.assert_nothing_lost(listing)
    store.fab("rollback", "--yes").ok()
    assert list_versions(store, "etcd") == ["1"] * 3
    writer.assert_nothing_lost(listing)

    before = store.list_containers()
    store.write({".env": "VERSION=1\nFLAG=--snapshot-cuont=5000\n"})
    failed = store.up()
    assert failed.status
    assert "store is back at release 1" in failed.said
    assert len(before.items() - store.list_containers().items()) == 1
    assert "placement." not in bed.run("check", *store.hosts, "--json").ok().out
    writer.assert_nothing_lost(listing)
    store.fab("down", "--yes").ok()


def test_galera_survives_an_update(fleet):
    bed, backend = fleet
    GALERA.load(*bed.hosts)
    shop = Project(bed, "shop")
    shop.write({"compose.yaml": GALERA_PROJECT, ".env": "VERSION=1\n"})
    shop.up(backend, *shop.place(db1=1, db2=2, db3=3, writer=1)).ok()
    schema = "CREATE DATABASE shop; CREATE TABLE shop.orders (id INT PRIMARY KEY)"
    shop.on(1, f"docker exec shop-db1-1 mariadb -e '{schema}'")
    writer = Writer(shop, 'mariadb -h db$member --connect-timeout 3 -e "REPLACE shop.orders VALUES ($n)"')

    shop.write({".env": "VERSION=2\n"})
    shop.up().ok()
    assert list_versions(shop, "db") == ["2"] * 3
    for number in (1, 2, 3):
        writer.assert_nothing_lost(
            f"mariadb -h db{number} -Ne 'SET wsrep_sync_wait = 1; SELECT id FROM shop.orders'"
        )
    shop.fab("down", "--yes").ok()
