"""A hold lasts while a database loads, and lets a caller go whose other work stands still."""

from __future__ import annotations

import pytest
from tests.lab.cluster_images import REDIS
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_up import load_clients

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

DATABASES = f"""\
services:
  cache:
    image: {REDIS.name}
    environment: [V]
    command: >
      redis-server --dir /data --requirepass lab --save 1 1 --enable-debug-command yes
      --key-load-delay 2000 --loading-process-events-interval-bytes 1024
    healthcheck: {{test: redis-cli -a lab ping, interval: 1s}}
    volumes: ["cache:/data"]
  db:
    image: {clients.IMAGE}
    user: "65534"
    stop_signal: INT
    environment: [V]
    command: >
      sh -ec 'if [ -d /tmp/data ]; then touch /tmp/data/recovery.signal; else initdb --no-sync -U postgres
      /tmp/data; fi; echo host all all all trust > /tmp/data/pg_hba.conf;
      exec postgres -F -D /tmp/data -h 0.0.0.0 -k "" -c "restore_command=mkdir /dev/shm/once && sleep 5;
      false"'
    volumes: ["db:/tmp"]
  reader:
    image: {REDIS.name}
    stop_signal: KILL
    command: sh -c 'while sleep 0.2; do redis-cli --no-auth-warning -h cache -a lab get key:1; done'
  client:
    image: {clients.IMAGE}
    command: sh -c 'while sleep 0.2; do psql -h db -U postgres -Atc "select 1"; done'
volumes: {{cache: , db: }}
"""
ONE_THREAD = f"""\
services:
  cache:
    image: {clients.IMAGE}
    command: sh -c '[ ${{V}} = 1 ] || sleep 40; exec httpd -f -h /etc'
  web:
    image: {clients.IMAGE}
    command:
      - socat
      - -t60
      - TCP-LISTEN:7000,fork,reuseaddr,max-children=1
      - SYSTEM:wget -qO- cache/hostname > /dev/null 2>&1; read line; echo served
  visitor:
    image: {clients.IMAGE}
    command: sh -c 'while sleep 2; do (echo page | socat -t 25 - TCP:web:7000 | grep served || echo failed) &
      done'
"""


@pytest.fixture(scope="module")
def bed(tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("hold-limits")) as bed:
        load_clients(bed)
        yield bed


def test_callers_wait_while_redis_and_postgresql_load(bed):
    def read_answers(since):
        logs = (f"docker logs --since {since} shop-{name}-1 2>&1" for name in ("reader", "client"))
        return set(shop.on(1, "; ".join(logs)).splitlines())

    REDIS.load(*bed.hosts[:2])
    shop = Project(bed, "shop")
    shop.write({"compose.yaml": DATABASES, ".env": "V=1\n"})
    shop.up(*shop.place(cache=2, db=2, reader=1, client=1)).ok()
    shop.on(2, "docker exec shop-cache-1 redis-cli -a lab debug populate 2500 2>&1")
    wait_for(lambda: read_answers("2s") == {"value:1", "1"}, 60, "the first answers")
    began = shop.on(1, "date +%s").strip()
    shop.write({".env": "V=2\n"})
    shop.up().ok()
    wait_for(lambda: {"value:1", "1"} <= read_answers("2s"), 60, "the next answers")
    assert "starting archive recovery" in shop.on(2, "docker logs shop-db-1 2>&1")
    assert [line for line in read_answers(began) if "LOADING" in line or "starting up" in line] == []


def test_caller_with_one_thread_goes_on_without_its_cache(bed):
    blog = Project(bed, "blog")
    blog.write({"compose.yaml": ONE_THREAD, ".env": "V=1\n"})
    blog.up(*blog.place(cache=2, web=1, visitor=1)).ok()
    blog.write({".env": "V=2\n"})
    said = " ".join(blog.up().ok().err.split())
    assert "the calls of blog-web-1 wait no longer" in said
    assert set(blog.on(1, "docker logs --tail 20 blog-visitor-1").split()) == {"served"}
