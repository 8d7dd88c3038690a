"""Each case plays with `up`, and with plain Compose on a host of its own. We never end with less data, or
with a site down that Compose leaves up."""

from __future__ import annotations

import json
import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest
from benchmarks.debian_image import DebianImage
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_migrations import SHOP
from tests.lab.test_up import load_clients

from overweave.agent.model.placement import ROOT
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

SQLITE = DebianImage("debian-sqlite:1", ("sqlite3",), ("usr/bin/sqlite3",))
SERVICE = f"x-service: &service {{image: '{clients.IMAGE}', restart: unless-stopped, environment: [V]}}\n"
PLAIN_FOLDER = "/root/plain"


class Ours(Project):
    """Its services are on host1, and a `db` is on host2."""

    number, disk = 1, ROOT

    @property
    def hosts(self):
        return "-H", ",".join(f"root@{host.address}" for host in self.bed.hosts[:2])

    def deploy(self, compose, **variables):
        """Return what the run has said."""
        self.write({"compose.yaml": compose, ".env": "".join(f"{k}={v}\n" for k, v in variables.items())})
        places = self.place(app=1, db=2) if "  db:" in compose else self.place(app=1)
        self.last = self.up(*places)
        return " ".join(self.last.err.split())

    def run_in(self, service, script):
        number = 2 if service == "db" and self.number == 1 else self.number
        return self.on(number, f"docker exec {self.name}-{service}-1 sh -ec {shlex.quote(script)}")

    def fetch(self, port):
        return self.on(self.number, f"curl -fsS -m 5 127.0.0.1:{port} || :").strip()

    def await_page(self, port):
        wait_for(lambda: self.fetch(port), 120, "the site")
        return self.fetch(port)

    def maintain_host(self):
        for words in (("--to", str(self.bed.hosts[1].address)), ("--undo",)):
            self.bed.run("drain", str(self.bed.hosts[0].address), *words, *self.hosts, "--yes").ok()

    def remove(self):
        self.fab("down", "--volumes", "--yes").ok()


class Plain(Ours):
    number, disk = 3, PLAIN_FOLDER

    def compose(self, words):
        return self.on(3, f"cd {PLAIN_FOLDER}/{self.name}; docker compose {words} 2>&1")

    def deploy(self, compose, **variables):
        lines = "".join(f"{name}={value}\n" for name, value in variables.items())
        writing = f"printf %s {shlex.quote(compose)} > compose.yaml; printf %s {shlex.quote(lines)} > .env"
        self.on(3, f"mkdir -p {PLAIN_FOLDER}/{self.name}; cd {PLAIN_FOLDER}/{self.name}; {writing}")
        return self.compose("up -d")

    def maintain_host(self):
        self.compose("restart")

    def remove(self):
        self.compose("down --volumes")


@pytest.fixture(scope="module")
def bed(tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("no-harm")) as bed:
        load_clients(bed)
        SQLITE.load(*bed.hosts)
        for host, path in (("host1", ROOT), ("host3", PLAIN_FOLDER)):
            bed.do(host, f"mkdir -p {path}; mount -t tmpfs -o size=3m none {path}")
        yield bed


@pytest.fixture
def play(bed):
    """Return the function that plays a case in both ways at once, and returns our result and Compose's."""
    ways = Ours(bed, "shop"), Plain(bed, "plain")

    def play_both(case):
        with ThreadPoolExecutor(2) as pool:
            return [*pool.map(case, ways)]

    yield play_both
    play_both(lambda way: way.remove())


def test_migration_of_postgresql_ends(play):
    def migrate(way):
        compose = SHOP.replace("PORTS", 'ports: ["8080:80"]')
        way.deploy(compose, V=1, ROWS=0)
        way.deploy(compose, V=2, ROWS=28)
        query = "select count(*) from pg_tables where tablename ~ '^v2_'"
        return way.await_page(8080), int(way.run_in("db", f'psql -h 127.0.0.1 -U postgres -Atc "{query}"'))

    assert play(migrate) == [("2", 28)] * 2


WAL = f"""\
services:
  app:
    image: {SQLITE.name}
    restart: unless-stopped
    stop_signal: KILL
    environment: [V]
    volumes: ["data:/data"]
    command:
      - sh
      - -c
      - |
        cd /data
        if [ $$V = 2 ]; then
          sqlite3 db 'pragma user_version=2' '.shell kill -9 $$PPID'; exit 2
        fi
        sqlite3 db 'pragma journal_mode=wal; create table if not exists users (name)'
        touch "met-$$(sqlite3 db 'pragma user_version')"; exec httpd -f -h /data
volumes: {{data: }}
"""


def test_old_code_meets_no_schema_that_is_only_in_the_write_ahead_log_of_sqlite(play):
    def migrate_and_crash(way):
        folder = f"/var/lib/docker/volumes/{way.name}_data/_data"
        way.deploy(WAL, V=1)
        wait_for(lambda: "met-0" in way.on(way.number, f"ls {folder}"), 30, "the first start")
        said = way.deploy(WAL, V=2)
        wait_for(lambda: "db-wal" in way.on(way.number, f"ls {folder}"), 30, "the migration")
        assert isinstance(way, Plain) or "/data/db-wal is new beside a database" in said, said
        return way.on(way.number, f"cd {folder}; echo met-*").strip()

    assert play(migrate_and_crash) == ["met-0"] * 2


LOOP = f"""{SERVICE}\
services:
  app:
    <<: *service
    ports: ["8083:80"]
    command: sh -c '[ $$V = bad ] && {{ sleep 1; exit 2; }}; echo $$V > /www/index.html;
      exec httpd -f -h /www'
"""


def test_release_that_crashes_in_a_loop_is_undone_and_its_fix_gets_the_port(play):
    def crash_and_fix(way):
        way.deploy(LOOP, V="one")
        way.deploy(LOOP, V="bad")
        after_crash = way.fetch(8083)
        way.deploy(LOOP, V="two")
        return after_crash, way.await_page(8083)

    assert play(crash_and_fix) == [("one", "two"), ("", "two")]


FIRST_RUN = f"""{SERVICE}\
services:
  app:
    <<: *service
    working_dir: /www
    command:
      - sh
      - -c
      - |
        if [ -e large ]; then
          : > orders; mkdir -p spool rel1 log; echo 1 > rel1/x; echo 1 > log/000001; ln -s rel1 current
          rm -r large cgi-bin /var/log/nginx; ln -s rel1 cgi-bin
        fi; exec sleep 1d
"""


def test_files_deletions_links_and_empty_folders_outlast_the_maintenance_of_a_host(play):
    def maintain(way):
        way.deploy(FIRST_RUN, V=1)
        way.run_in("app", "until [ -L cgi-bin ]; do sleep 0.1; done; echo order >> orders")
        way.maintain_host()
        if not isinstance(way, Plain):
            way.fab("data", "--prune", "--yes").ok()
            assert way.on(1, "cat /var/lib/docker/volumes/shop_app_written_*/_data/www/orders") == "order\n"
        return way.run_in("app", "cat orders; find /www /var/log | sort | xargs stat -c '%N %F %a'")

    ours, plain = play(maintain)
    assert (ours, ours.split()[0], "/www/spool directory" in ours) == (plain, "order", True)


TWO_SITES = f"""{SERVICE}\
services:
  app:
    <<: *service
    command: sh -c 'echo $$V > /www/index.html; [ $$V = 1 ] || sleep 25; exec httpd -f -h /www'
  blog: {{<<: *service, environment: [], command: httpd -f -h /etc}}
  proxy:
    image: {clients.IMAGE}
    ports: ["8085:80"]
    depends_on: [app, blog]
    ulimits: {{nofile: 1024}}
    configs: [nginx]
    command: nginx -c /nginx
configs:
  nginx:
    content: |
      daemon off; user root; pid /tmp/pid; error_log stderr crit; events {{ worker_connections 1024; }}
      http {{ access_log off; server {{
        location / {{ proxy_pass http://app; }}
        location /hostname {{ proxy_pass http://blog; }}
      }} }}
"""
VISITORS = """\
import asyncio, json, os
async def visit(path):
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", 8085)
        writer.write(f"GET {path} HTTP/1.0\\r\\n\\r\\n".encode())
        return b" 200 " in await asyncio.wait_for(reader.read(), 90)
    except (OSError, asyncio.TimeoutError):
        return False
async def main():
    shop, blog = [], []
    while not os.path.exists("/run/enough"):
        shop += [asyncio.create_task(visit("/")) for _ in range(20)]
        blog.append(asyncio.create_task(visit("/hostname")))
        await asyncio.sleep(0.5)
    print(json.dumps([[len(own), (await asyncio.gather(*own)).count(False)] for own in (shop, blog)]))
asyncio.run(main())
"""


def test_hold_takes_no_other_site_of_the_same_nginx_down(play):
    def release_under_visits(way):
        way.deploy(TWO_SITES, V=1)
        wait_for(lambda: way.fetch(8085) == "1", 30, "the shop")
        with ThreadPoolExecutor(1) as pool:
            script = f"ulimit -n 8192; python3 -c {shlex.quote(VISITORS)}"
            visits = pool.submit(way.on, way.number, script)
            try:
                said = way.deploy(TWO_SITES, V=2)
                wait_for(lambda: way.fetch(8085) == "2", 90, "the new shop")
            finally:
                way.on(way.number, "touch /run/enough")
        shop, (calls, failures) = json.loads(visits.result())
        print(way.name, "calls and failures of the shop:", shop, "of the blog:", calls, failures)
        assert isinstance(way, Plain) or "only 250 calls of shop-proxy-1 could wait" in said, said
        return calls > 40, failures

    assert play(release_under_visits) == [(True, 0)] * 2


SEALED = f"""{SERVICE}\
services:
  app:
    <<: *service
    ports: ["8082:80"]
    configs: [{{source: page, target: /www/cgi-bin/index.cgi, mode: 0o755}}]
    healthcheck: {{test: wget -qO- 127.0.0.1, interval: 1s, retries: 2}}
  pusher:
    <<: *service
    environment: []
    command: sh -c 'while :; do timeout 2 wget -qO- "http://app/?configure"; sleep 1; done'
  reader: {{<<: *service, command: sleep 1d, depends_on: {{app: {{condition: CONDITION}}}}}}
configs:
  page:
    content: |
      #!/bin/sh
      [ "$$QUERY_STRING" = configure ] && touch /tmp/unsealed
      [ -e /tmp/unsealed ] || printf 'Status: 503 Sealed\\r\\n'
      printf 'Content-Type: text/plain\\r\\n\\r\\n%s' $$V
"""


def test_service_that_needs_a_call_to_become_ready_gets_it(play):
    def release(way):
        way.deploy(SEALED.replace("CONDITION", "service_started"), V=1)
        wait_for(lambda: way.fetch(8082) == "1", 30, "the first call")
        # Only `up` waits for its health in any case, and gives it no further time if another service does.
        way.deploy(SEALED.replace("CONDITION", f"service_{'started' if way.number == 3 else 'healthy'}"), V=2)
        assert isinstance(way, Plain) or way.last.ok()
        return way.await_page(8082)

    assert play(release) == ["2"] * 2


SLOW_STOP = f"""{SERVICE}\
services:
  app:
    <<: *service
    stop_signal: TERM
    ports: ["8087:80"]
    volumes: ["data:/data"]
    command:
      - sh
      - -c
      - |
        [ $$V = bad ] && exit 2
        echo $$V > /www/index.html; httpd -h /www; rm -f /data/stopping
        trap 'touch /data/stopping; sleep 3; exit' TERM; sleep 1d & wait
    deploy: {{update_config: {{failure_action: rollback}}}}
volumes: {{data: }}
"""


def test_disk_that_fills_during_the_stop_leaves_no_service_down(play):
    def release_on_filling_disk(way, version):
        marker = f"/var/lib/docker/volumes/{way.name}_data/_data/stopping"
        wait = f"timeout 90 sh -c 'until [ -e {marker} ]; do sleep 0.1; done'"
        fill = f"{wait}; cat /dev/zero > {way.disk}/filler"
        with ThreadPoolExecutor(1) as pool:
            filled = pool.submit(way.on, way.number, f"{fill} 2> /dev/null || :")
            way.deploy(SLOW_STOP, V=version)
        filled.result()
        page = way.await_page(8087) if version != "bad" else way.fetch(8087)
        way.on(way.number, f"rm {way.disk}/filler")
        return page

    def release_twice(way):
        way.deploy(SLOW_STOP, V="one")
        return [release_on_filling_disk(way, version) for version in ("two", "bad")]

    assert play(release_twice) == [["two", "two"], ["two", ""]]
