"""A release that migrates before it listens is never stopped half-way, and one that is dead is undone."""

from __future__ import annotations

import pytest
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_up import load_clients

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

SHOP = f"""\
services:
  db:
    image: {clients.IMAGE}
    user: "65534"
    stop_signal: INT
    command: >
      sh -ec '[ -d /tmp/data ] || initdb --no-sync -U postgres /tmp/data;
      echo host all all all trust > /tmp/data/pg_hba.conf; exec postgres -F -D /tmp/data -h 0.0.0.0 -k ""'
    healthcheck: {{test: psql -h 127.0.0.1 -U postgres -l, interval: 1s, retries: 60}}
    volumes: ["data:/tmp"]
  app:
    image: {clients.IMAGE}
    restart: unless-stopped
    environment: {{PGHOST: db, PGUSER: postgres, V: "${{V}}", ROWS: "${{ROWS}}"}}
    command:
      - sh
      - -c
      - |
        case $$V in dead) exec sleep 1d;; crashing) sleep 1; exit 2;; esac
        for n in $$(seq $$ROWS); do psql -c "create table v$${{V}}_$$n ()"; sleep 1; done
        echo $$V > /www/index.html; exec httpd -f -h /www
    healthcheck: {{test: wget -qO- 127.0.0.1, interval: 1s, retries: 2}}
    depends_on: {{db: {{condition: service_healthy}}}}
    PORTS
volumes: {{data: }}
"""


class Shop(Project):
    def release(self, version, *words, rows=0, has_port=True):
        """Deploy a version that first makes so many tables. With a port, it stops first."""
        compose = SHOP.replace("PORTS", 'ports: ["8080:80"]' * has_port)
        self.write({"compose.yaml": compose, ".env": f"V={version}\nROWS={rows}\n"})
        return self.up(*words)

    def count_tables(self, version):
        query = f"select count(*) from pg_tables where tablename ~ '^v{version}_'"
        return int(self.on(2, f'docker exec shop-db-1 psql -h 127.0.0.1 -U postgres -Atc "{query}"'))

    def list_versions(self):
        apps = "$(docker ps -qf label=com.docker.compose.service=app)"
        return sorted(self.on(1, f"for id in {apps}; do docker exec $id sh -c 'echo $V'; done").split())


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("migrations")) as bed:
        load_clients(bed)
        shop = Shop(bed, "shop")
        shop.release(1, *shop.place(app=1, db=2), "--start-empty=db").ok()
        yield shop


def test_migration_outlasts_its_health_check_and_a_dead_release_is_undone(shop):
    shop.release(1).ok()
    for version in ("dead", "crashing"):
        failed = shop.release(version)
        assert (failed.status, "shop is back at release" in failed.said) == (5, True), failed
        assert shop.list_versions() == ["1"]
    shop.release(2, rows=28).ok()
    assert (shop.count_tables(2), shop.list_versions()) == (28, ["2"])


@pytest.mark.parametrize(("version", "has_port"), [(3, True), (4, False)], ids=["stop-first", "start-first"])
def test_migration_runs_on_after_the_timeout_and_the_same_command_ends_the_release(shop, version, has_port):
    if not has_port:
        shop.release(1, has_port=False).ok()
    failed = shop.release(version, "--wait-timeout=6", rows=20, has_port=has_port)
    assert "app stays at the new version, because it is still at work" in " ".join(failed.said.split()), (
        failed
    )
    wait_for(lambda: shop.count_tables(version) == 20, 90, "the end of the migration")
    shop.release(version, rows=20, has_port=has_port).ok()
    assert shop.list_versions() == [str(version)]
