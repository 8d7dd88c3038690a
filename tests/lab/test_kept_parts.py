"""Changes of a project whose services run from different snapshots, with real versions of Compose."""

from __future__ import annotations

import json

import pytest
from tests.lab import drill
from tests.lab.projects import SERVER, Project, create_project_bed

pytestmark = pytest.mark.lab

SHOP = (
    SERVER
    + """\
services:
  db:
    build: db
    stop_signal: KILL
    environment: {PASSWORD: "${PASSWORD:?}"}
    ports: ["8080:80"]
    volumes: ["data:/www", "./seed:/seed:ro"]
  web: {<<: *server, environment: [VERSION], volumes: ["uploads:/www"], depends_on: [worker]}
  worker:
    <<: *server
    env_file: worker.env
    environment: {VERSION: "${VERSION}", PRICE: "5$$"}
    secrets: [token]
    volumes: ["uploads:/www", "./conf:/conf:ro"]
volumes: {data: , uploads: }
secrets: {token: {file: token}}
"""
)
FILES = {
    "compose.yaml": SHOP,
    ".env": "VERSION=1\nPASSWORD=correct-horse\n",
    "worker.env": "QUEUE=mail\n",
    "token": "token",
    "conf/a": "settings",
    "seed/a": "seed",
    # Like a database's stock image, it listens only after its set-up, which would undo an earlier restore.
    "db/Dockerfile": "FROM IMAGE\nEXPOSE 80\n"
    "CMD [ -e /www/ready ] || { sleep 4; rm -f /www/row; touch /www/ready; }; exec httpd -f -h /www\n",
}
READ_WORKER = (
    "docker exec shop-worker-1 sh -c 'echo $VERSION $QUEUE $PRICE; cat /run/secrets/token /conf/a /www/a'"
)
WORKER = "1 mail 5$\ntokensettingsupload"


@pytest.mark.parametrize("engine", ["26", "28"])
def test_parts_are_drained_rolled_back_and_failed_over_with_their_own_versions(tmp_path, engine):
    with create_project_bed(engine, tmp_path) as bed:
        shop = Project(bed, "shop")
        first, second, third = (str(host.address) for host in bed.hosts)
        shop.write(FILES)
        shop.up("--backend=swarm", *shop.place(db=3, web=1)).ok()
        shop.on(1, "docker exec shop-web-1 sh -c 'printf upload > /www/a'")
        shop.write({".env": "VERSION=2\nPASSWORD=correct-horse\n"})
        with shop.expect_restarts("web@1"):
            shop.up("web", "--no-deps").ok()

        with shop.expect_restarts():
            bed.run("drain", first, "--to", second, "--move-data", "--dry-run", *shop.hosts).ok()
        bed.run("drain", first, "--to", second, "--move-data", "--yes", *shop.hosts).ok()
        assert shop.list_containers().keys() == {"db@3", "web@2", "worker@2"}
        assert (shop.on(2, READ_WORKER), shop.on(2, "docker exec shop-web-1 sh -c 'echo $VERSION'")) == (
            WORKER,
            "2\n",
        )
        with shop.expect_restarts():
            # The host's own Compose has the definitions that run.
            shop.on(2, "docker compose up -d --no-deps worker")
        with shop.expect_restarts("web@2"):
            shop.fab("rollback", "--yes").ok()
        (listed,) = json.loads(shop.fab("releases", "--json").ok().out)["projects"]
        assert [(r["is_rolled_back"], r["unusable"]) for r in listed["releases"]] == [
            (False, None),
            (True, None),
        ]

        drill.power_off_hosts(bed.hosts[2:])
        shop.write({"backup": "restored"})
        arguments = (third, "db", second, "backup", "--restore=cat > /www/row", *shop.hosts, "--yes")
        elsewhere = bed.run("runbook.fail-over", *arguments[:3], str(shop.folder / "backup"), *arguments[4:])
        assert (elsewhere.status, "check out that release" in elsewhere.said) == (4, True), elsewhere
        shop.type("runbook.fail-over", *arguments, "--dry-run").ok()
        shop.type("runbook.fail-over", *arguments).ok()
        assert shop.on(
            2, "curl -s 127.0.0.1:8080/row; docker exec shop-db-1 sh -c 'cat /seed/a; echo $PASSWORD'"
        ) == ("restoredseedcorrect-horse\n")
        assert shop.on(2, "docker exec shop-web-1 sh -c 'echo $VERSION'") == "1\n"
        bed.run("drain", first, "--undo", "--move-data", "--skip-unreachable", "--yes", *shop.hosts).ok()
        assert shop.on(1, READ_WORKER) == WORKER
