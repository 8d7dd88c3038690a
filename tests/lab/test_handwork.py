"""Handwork and accidents that change a container are seen, and the printed remedies work."""

import json
import re
import shlex

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

pytestmark = pytest.mark.lab

MAC = "02:42:ac:11:65:43"
SHOP = (
    SERVER
    + f"""\
services:
  db: {{<<: *server, restart: always, volumes: ["data:/www"], ports: ["8432:80"]}}
  licensed: {{<<: *server, command: httpd -f, mac_address: "{MAC}"}}
  web:
    <<: *server
    command: sh -c 'test -e /state/schema && exec httpd -f -h /www'
    volumes: ["./www:/www:ro", "/srv/state:/state:ro"]
    networks: {{default: {{aliases: [www]}}}}
volumes: {{data: }}
"""
)
HALF_REPLACE = """\
id=$(docker compose ps -q db)
labels=$(docker inspect -f '{{range $k, $v := .Config.Labels}}--label={{$k}}={{$v}} {{end}}' $id)
docker create --name $(printf %.12s $id)_shop-db-1 $labels --label=com.docker.compose.replace=$id \\
  --volumes-from $id $(docker inspect -f {{.Image}} $id) true
"""
"""Leaves what Compose does if it is killed between the creation of a successor and the stop."""
WEB = "$(docker compose ps -q web)"


def ask(shop, task, *words):
    return shop.type(task, *shop.hosts, *words)


def read_text(outcome):
    """Return what a command has printed, in one line."""
    print(outcome.out, outcome.said)
    return " ".join(f"{outcome.out} {outcome.said}".split())


def list_findings(shop, task="doctor"):
    findings = json.loads(ask(shop, task, "--json").out)["findings"]
    return [f for f in findings if f["check"].startswith("placement.") or f["severity"] == "error"]


def cure(shop, severity, words):
    """Expect a finding with these words, and type the first command in its fix."""
    findings = list_findings(shop)
    print(*findings, sep="\n")
    finding = next(found for found in findings if words in found["seen"])
    assert finding["severity"] == severity
    program, task, *rest = shlex.split(command := re.findall("`(.*?)`", finding["fix"])[0])
    if program != "overweave":
        return shop.on(2, command)
    return read_text(ask(shop, task, "--yes", *rest).ok())


def start_shop(bed, backend):
    """Start the shop on host 2. The first attempt fails, and the second must not speak of restarts."""
    shop = Project(bed, "shop")
    shop.write({"compose.yaml": SHOP, "www/index.html": "hello"})
    shop.on(2, "mkdir /srv/state")
    assert shop.up("--backend", backend, *shop.place(db=2, licensed=2, web=2)).status == 5
    shop.on(2, "touch /srv/state/schema")
    with shop.expect_restarts("web@2"):
        second = shop.up().ok()
    assert not re.search("restarted|down for a moment|stopped first", read_text(second))
    assert (list_findings(shop), read_mac(shop)) == ([], MAC)
    return shop


def read_mac(shop):
    return shop.on(2, "docker compose exec -T licensed cat /sys/class/net/eth0/address").strip()


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_recreation_by_hand_is_a_warning_and_a_failed_one_is_mended(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop = start_shop(bed, backend)
        shop.on(2, "docker compose up -d --force-recreate")
        assert "overweave up --force-recreate -p shop db web" in read_text(ask(shop, "repair", "--yes").ok())
        assert [found["check"] for found in list_findings(shop, "check")] == ["placement.unpinned"]
        cure(shop, "warning", "services db, web of project shop have no lasting address")
        assert list_findings(shop) == []

        shop.on(2, "docker compose exec -T db sh -c 'echo row > /www/index.html'; systemctl stop containerd")
        refused = shop.up("--force-recreate", "db")
        assert (refused.status, "containerd does not run" in read_text(refused)) == (5, True)
        # Without containerd, Docker kills the database by itself, and goes on listing it as running.
        shop.on(2, "! docker stop shop-db-1")
        shop.on(2, "systemctl start containerd")
        with shop.expect_restarts("db@2"):
            assert "it is recreated" in cure(shop, "error", "shop-db-1 has no process")
        assert shop.on(2, "docker compose exec -T web wget -qO- http://db").strip() == "row"

        with shop.expect_restarts():
            shop.on(2, HALF_REPLACE)
            assert "it is removed" in cure(shop, "error", "_shop-db-1 is left over")
        assert list_findings(shop) == []


def test_up_mends_a_lost_name_a_deleted_folder_and_a_network_that_was_made_anew(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop = start_shop(bed, "swarm")
        shop.on(2, f"docker network create mine; docker network connect --alias me mine {WEB}")
        shop.on(2, "docker update --restart=no shop-db-1")
        with shop.expect_restarts():
            assert "is also on the network mine" in read_text(shop.up().ok())
            cure(shop, "warning", "has the restart policy no, in place of always")

        shop.on(2, f"for verb in disconnect connect; do docker network $verb shop_default {WEB}; done")
        with shop.expect_restarts("web@2"):
            assert "it is recreated" in cure(shop, "error", "lacks the name web, www on shop_default")
        assert shop.on(2, "docker compose exec -T db wget -qO- http://www").strip() == "hello"
        cure(shop, "warning", "is also on the network mine")

        shop.on(2, "cp -a www new; rm -r www; mv new www")
        cure(shop, "error", "has a folder at /www that was deleted")
        assert list_findings(shop) == []

        # A running container loses the network, and a stopped one keeps its former ID.
        shop.on(2, "docker compose stop web")
        for number in (3, 2, 1):
            shop.on(number, "docker swarm leave --force")
        ask(shop, "deploy-overlay", "--yes").ok()
        assert "it is recreated" in cure(shop, "error", "that its host no longer has")
        assert (list_findings(shop), read_mac(shop)) == ([], MAC)
        assert shop.on(2, "docker compose exec -T db wget -qO- http://web").strip() == "hello"
