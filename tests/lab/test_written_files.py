"""A service without a volume keeps what it has written, and a scheduler never runs twice."""

from __future__ import annotations

import json

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed, use_containerd_store

pytestmark = pytest.mark.lab

SHOP = (
    SERVER
    + """\
x-site: &site
  <<: *server
  command: sh -c 'mkdir -p /var/empty/folder /tmp; echo $$$$ > /tmp/scratch; exec httpd -f -h /etc'
  init: true
  volumes: ["./app.conf:/app/app.conf:ro"]
  configs: [{source: banner, target: /app/banner}]
  healthcheck: {test: wget -qO- 127.0.0.1/hostname, interval: 1s, retries: 30}
services: {app: *site, web: *site}
configs: {banner: {content: "${BANNER}"}}
"""
)
WRITE = """docker exec shop-app-1 sh -ec '
head -c 3000000 /dev/urandom > /app/notes.sqlite; chown 1000:1000 /app/notes.sqlite
chmod 640 /app/notes.sqlite; mkdir -p /var/db; echo linked > /tmp/first; ln /tmp/first /var/db/second
rm /bin/vi; echo odd > "/var/db/$(printf "\\377")"'"""
DESCRIBE = "md5sum app/notes.sqlite; stat -c %u:%g:%a app/notes.sqlite; cat var/db/*"
BEAT = (
    SERVER
    + """\
services:
  beat:
    <<: *server
    deploy: {update_config: {order: stop-first}}
    healthcheck: {test: "true", interval: 1s}
  web: {<<: *server}
"""
)
EVENTS = """docker events --since 0 --until "$(date +%s.%N)" --format '{{.TimeNano}} {{.Action}}' \
-f label=com.docker.compose.service=beat -f event=start -f event=die"""


def run_in(shop, number, service, script):
    container = f"$(docker ps -qf label=com.docker.compose.service={service})"
    return shop.on(number, f"docker exec -w / {container} sh -c '{script}'")


def list_ids(shop):
    return {name: start[-64:] for name, start in shop.list_containers().items()}


def list_rescued(shop):
    return [
        r for r in json.loads(shop.fab("data", "--json", "-").ok().out)["data"] if r["state"] == "rescued"
    ]


def discard_rescues(shop):
    words = [f"--discard={row['host']}:{row['path']}" for row in list_rescued(shop)]
    assert words
    shop.fab("data", "--prune", *words, "--yes").ok()


@pytest.mark.parametrize(("backend", "store"), [("swarm", "classic"), ("routed", "containerd")])
def test_written_files_outlast_an_edit_a_mending_a_spread_and_a_drain(tmp_path, backend, store):
    with create_project_bed(CURRENT, tmp_path) as bed:
        use_containerd_store(bed, *["host1"] * (store == "containerd"))
        shop, first = Project(bed, "shop"), str(bed.hosts[0].address)
        shop.write({"compose.yaml": SHOP, "app.conf": "one", ".env": "BANNER=old"})
        shop.up(f"--backend={backend}").ok()
        shop.on(1, WRITE)
        written, before = run_in(shop, 1, "app", DESCRIBE), list_ids(shop)

        shop.write({"app.conf": "two"})
        said = " ".join(shop.up().ok().out.split())
        assert "stopped first: app (it keeps what it has written, such as /app/notes.sqlite)" in said
        assert "updated without downtime: web" in said
        assert {name for name, _ in before.items() - list_ids(shop).items()} == {"web@1"}
        assert run_in(shop, 1, "app", f"{DESCRIBE}; cat app/app.conf") == f"{written}two"

        # Neither a restart nor Compose brings a new inline config, or a lost network.
        shop.write({".env": "BANNER=new"})
        shop.on(1, "docker network disconnect shop_default shop-app-1")
        shop.up().ok()
        assert run_in(shop, 1, "app", f"{DESCRIBE}; cat app/banner") == f"{written}new"

        shop.up("--spread").ok()
        assert list_ids(shop).keys() == {"app@1", "web@2"}
        discard_rescues(shop)

        bed.run("drain", first, *shop.hosts, "--yes").ok()
        (row,) = list_rescued(shop)
        assert (row["host"], row["services"]) == (first, ["app"])
        assert shop.on(1, f"cd {row['path']}; {DESCRIBE}; ls app") == f"{written}notes.sqlite\n"

        run_in(shop, 3, "app", "echo newer > app/notes.sqlite")
        bed.run("drain", first, "--undo", *shop.hosts, "--yes").ok()
        assert run_in(shop, 1, "app", f"{DESCRIBE}; [ ! -L bin/vi -a ! -e bin/vi ]") == written
        (row,) = (row for row in list_rescued(shop) if row["host"] != first)
        assert shop.on(3, f"cat {row['path']}/app/notes.sqlite") == "newer\n"
        assert "may be the only copy of what app had written" in " ".join(shop.fab("data").ok().out.split())
        shop.fab("data", "--prune", "--yes").ok()
        assert len(list_rescued(shop)) == 2
        discard_rescues(shop)
        assert not any(shop.on(number, "docker volume ls -qf name=shop_") for number in (1, 2, 3))


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_scheduler_stops_before_it_starts_on_another_host(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop, third = Project(bed, "shop"), str(bed.hosts[2].address)
        shop.write({"compose.yaml": BEAT.replace("/www", "/etc")})
        shop.up(f"--backend={backend}").ok()
        actions = {}

        def note_events():
            """An engine remembers only its last events."""
            actions.update(line.split() for n in (1, 2, 3) for line in shop.on(n, EVENTS).splitlines())

        note_events()
        shop.up("--spread").ok()
        note_events()
        assert "stopped first: beat" in shop.up(*shop.place(beat=3)).ok().out
        for words in ((), ("--undo",)):
            note_events()
            bed.run("drain", third, *words, *shop.hosts, "--yes").ok()
        note_events()
        assert [action for _, action in sorted(actions.items())] == ["start", "die"] * 4 + ["start"]
