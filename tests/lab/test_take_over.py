"""The page "Take over a running project", and the release before an adoption, with the real Compose."""

from __future__ import annotations

import json
import shlex
from itertools import pairwise

import pytest
from benchmarks import stock_image
from tests.lab import variety
from tests.lab.marks import CURRENT
from tests.lab.pages import ANY_LINES, DOCS, parse_page_steps
from tests.lab.projects import SERVER, Project
from tests.lab.swarms import create_swarm_bed
from tests.lab.test_released import extract_release

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

PAGE_ADDRESSES = ("10.0.0.11", "10.0.0.12")
PASSWORD = "only-on-the-server"
COMPOSE = """\
x-service: &service {image: "stock:1", restart: unless-stopped, stop_grace_period: 3s}
services:
  proxy:
    <<: *service
    command: [nginx, -c, /conf/nginx.conf, -g, daemon off;]
    volumes: ["./nginx.conf:/conf/nginx.conf:ro"]
    depends_on: [app]
  app:
    <<: *service
    command: gunicorn --bind :8000 --threads 4 app:application
    environment: {PGHOST: db, PGUSER: postgres, PGCONNECT_TIMEOUT: 2, PGPASSWORD: "${PASSWORD}", VERSION: 1}
    volumes: ["./app.py:/app.py:ro"]
    healthcheck: {test: "wget -qO- 127.0.0.1:8000", interval: 1s, retries: 3, start_period: 60s}
    depends_on: {db: {condition: service_healthy}}
  db:
    <<: *service
    command: >
      sh -ec '[ -d /tmp/data ] || { echo $$POSTGRES_PASSWORD > /tmp/word;
      initdb --no-sync -U postgres --pwfile /tmp/word /tmp/data; };
      printf "host all all 127.0.0.1/32 trust\\\\nhost all all all md5\\\\n" > /tmp/data/pg_hba.conf;
      exec postgres -F -D /tmp/data -h 0.0.0.0 -k ""'
    environment: {POSTGRES_PASSWORD: "${PASSWORD}"}
    user: nobody
    stop_signal: INT
    volumes: ["data:/tmp"]
    healthcheck: {test: psql -h 127.0.0.1 -U postgres -l, interval: 1s, retries: 3, start_period: 120s}
volumes: {data: }
"""
NGINX = """\
user nobody nogroup;
error_log stderr;
events {}
http { access_log off; server { location / { proxy_pass http://app:8000; } } }
"""
APPLICATION = """\
import contextlib, os, psycopg2

def application(request, start_response):
    with contextlib.closing(psycopg2.connect()) as database, database:
        cursor = database.cursor()
        cursor.execute("create table if not exists orders (id serial)")
        is_order = request["PATH_INFO"] == "/order"
        cursor.execute("insert into orders default values returning id" if is_order else "select 0")
        body = f"{cursor.fetchone()[0]} {os.environ['MODE']} {os.environ['VERSION']}".encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
"""
ONLY_ON_SERVER = {
    ".env": f"PASSWORD={PASSWORD}\n",
    "compose.override.yaml": """\
services:
  proxy: {ports: ["8080:80"]}
  app: {environment: {MODE: production}}
""",
}
VISITOR = """\
while sleep 0.1; do
    answer=$(curl -fsm 2 http://$1:8080/order) && echo $(date +%s.%N) $answer >> /root/orders
done
"""
"""It notes the time, the number, the mode and the version of each order that was confirmed."""


def write_on_host(bed, folder, files):
    for name, text in files.items():
        script = f"mkdir -p {folder}; cat > {folder}/{name}"
        assert bed.hosts[0].run(("sh", "-ec", script), stdin=text.replace("IMAGE", bed.image).encode()).ok


class Visitor:
    """Keeps ordering from the second host."""

    def __init__(self, shop):
        self._shop, self._seen = shop, 0
        first, second = shop.bed.hosts
        assert second.run(("tee", "/root/visitor"), stdin=VISITOR.encode()).ok
        shop.on(2, f"touch /root/orders; systemd-run --unit visitor sh /root/visitor {first.address}")

    def list_orders(self):
        return [line.split() for line in self._shop.on(2, "cat /root/orders").splitlines()]

    def await_order(self, version):
        """Wait for another order, and return the longest gap since the last call."""
        count = len(self.list_orders())
        wait_for(lambda: len(self.list_orders()) > count, 120, "an order")
        orders = self.list_orders()
        assert orders[-1][2:] == ["production", version]
        times = [float(order[0]) for order in orders[max(self._seen - 1, 0) :]]
        self._seen = len(orders)
        return max((later - earlier for earlier, later in pairwise(times)), default=0)


def type_page_command(shop, step, *options):
    """Type a command of the page, and find the lines that the page shows in its output."""

    def translate(text):
        for shown, host in zip(PAGE_ADDRESSES, shop.bed.hosts, strict=True):
            text = text.replace(shown, host.address)
        return text

    program, *words = shlex.split(translate(step.command))
    assert program == "overweave"
    typed = shop.type(*words, *options, seconds=900, environment={"OVERWEAVE_PROGRESS": ""})
    printed = " ".join(f"{typed.out} {typed.err}".split())
    for line in (line for line in step.output if line != ANY_LINES):
        assert " ".join(translate(line).split()) in printed, typed
    assert PASSWORD not in printed
    return typed


@pytest.mark.parametrize(
    ("backend", "like", "is_short"),
    [
        pytest.param("swarm", ("ubuntu", "rhel"), True, id="short"),
        pytest.param("swarm", (), False, id="swarm"),
        pytest.param("routed", (), False, id="routed"),
    ],
)
def test_page_takes_over_a_project_goes_back_and_moves_its_database(backend, like, is_short, tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2, like=like) as bed:
        variety.name_by_address(bed)
        shop, files = Project(bed, "shop", "ops"), {"nginx.conf": NGINX, "app.py": APPLICATION}
        shop.write({**files, "compose.yaml": COMPOSE.replace("VERSION: 1", "VERSION: 2")})
        write_on_host(bed, "/opt/shop", {**files, "compose.yaml": COMPOSE, **ONLY_ON_SERVER})
        assert (
            bed.hosts[0]
            .run(("docker", "load"), stdin=stock_image.ensure_archive().read_bytes(), timeout=600)
            .ok
        )
        shop.on(1, "cd /opt/shop; chmod 600 .env; docker compose up -d")
        visitor, gaps = Visitor(shop), {}
        visitor.await_order("1")
        look, fetch, adopt, back, forth, move = parse_page_steps((DOCS / "take-over.md").read_text())
        fleet = ("--yes", "--open-firewall", *[f"--backend={backend}"] * (backend != "swarm"))

        with shop.expect_restarts():
            refused = type_page_command(shop, look)
            assert (refused.status, "--fetch-files" in fetch.command) == (4, True)
            print(refused.err)
            assert is_short or shop.type("up", *shop.hosts, *fleet).status == 4
            assert (
                shop.on(1, "docker info -f '{{.Swarm.LocalNodeState}}'; find /srv -name overweave")
                == "inactive\n"
            )
            assert f"`overweave up --fetch-files {' '.join(shop.hosts)}`" in " ".join(refused.err.split())
            fetched = type_page_command(shop, fetch).ok()
            print(fetched.out, fetched.err)
        gaps["refusal and fetch"] = visitor.await_order("1")

        database = shop.on(1, "docker ps -qf name=shop-db")
        steps = {"adoption": (adopt, "2"), "rollback": (back, "1"), "up": (forth, "2"), "move": (move, "2")}
        for name, (step, version) in steps.items():
            if is_short and step is forth:
                continue
            assert shop.on(1, "docker ps -qf name=shop-db") == database
            typed = type_page_command(shop, step, *(fleet if step is adopt else ["--yes"])).ok()
            gaps[name] = visitor.await_order(version)
            print(f"$ {step.command}\n{typed.out}")

        confirmed = [order[1] for order in visitor.list_orders()]
        rows = shop.on(2, "docker exec shop-db-1 psql -h 127.0.0.1 -U postgres -Atc 'select id from orders'")
        assert len({*confirmed}) == len(confirmed)
        assert {*confirmed} <= {*rows.split()}
        assert shop.on(2, f"grep -rl {PASSWORD} /srv/overweave/.state/*.json || :") == ""
        print("the visitor's longest gaps:", ", ".join(f"{name} {gap:.1f} s" for name, gap in gaps.items()))


UNUSUAL = (
    SERVER
    + """\
services:
  web:
    <<: *server
    entrypoint: [sh, -c, 'exec "$$@"', -]
    command: [httpd, -f, -h, /www]
    environment: {OF_SHELL: , ODD: "a $$b 'c' \\"d\\" \\\\ #e\\nf", EMPTY: ""}
    labels: {note: "$$5"}
    ports: ["127.0.0.1:8081:80", "9000-9001:9000-9001/udp", "70"]
    volumes: ["./www:/www:ro", "data:/data", "bound:/bound", /anonymous]
    tmpfs: ["/run/own:size=1m"]
    secrets: [key, gone]
    configs: [{source: inline, target: /inline}]
    networks: {default: {aliases: [site]}, back: {}}
    healthcheck: {test: "test -z \\"$$SICK\\"", interval: 1s, timeout: 5s, retries: 2}
    restart: on-failure:3
    hostname: front
    user: "0:5"
    working_dir: /data
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    devices: ["/dev/null:/dev/other"]
    dns_search: [shop.test]
    extra_hosts: ["old:10.1.2.3"]
    sysctls: {net.ipv4.tcp_syncookies: 0}
    ulimits: {nofile: {soft: 1000, hard: 2000}}
    logging: {driver: json-file, options: {max-size: 1m}}
    security_opt: ["no-new-privileges:true"]
    shm_size: 32m
    stop_grace_period: 2s
  helper:
    <<: *server
    command: sleep 1d
    container_name: the-helper
    network_mode: service:web
    volumes_from: [web]
  job: {<<: *server, command: "true", network_mode: none}
  worker:
    <<: *server
    command: sleep 1d
    scale: 2
    volumes: [{type: tmpfs, target: /scratch}]
    depends_on: {job: {condition: service_completed_successfully}}
networks: {back: {internal: true}}
volumes:
  data: {labels: {kept: "yes"}}
  bound: {driver_opts: {type: none, o: bind, device: "${PWD}/bound"}}
secrets: {key: {file: ./key}, gone: {file: ./gone}}
configs: {inline: {content: "of the ${OF_SHELL:-clone}"}}
"""
)
OF_ONE_CONTAINER = ("Hostname", "Binds", "Mounts", "NetworkMode", "VolumesFrom", "Env", "Labels", "Volumes")
"""These fields have its ID or those of others, or the same in another order or form."""


def describe_containers(project):
    """Return the settings of the containers that run on the first host, by service."""
    ids = f"$(docker ps -qf label=com.docker.compose.project={project.name})"
    described = {}
    for found in json.loads(project.on(1, f"docker inspect {ids}")):
        settings, labels = found["Config"] | found["HostConfig"], found["Config"]["Labels"]
        described.setdefault(labels["com.docker.compose.service"], []).append(
            {key: value for key, value in settings.items() if value and key not in OF_ONE_CONTAINER}
            | {
                "variables": sorted(settings["Env"]),
                "note": labels.get("note"),
                "mounts": {
                    m["Destination"]: (m["Source"], m["RW"])
                    for m in found["Mounts"]
                    if m["Destination"] not in ("/inline", "/run/secrets/gone")
                },
                "networks": sorted(found["NetworkSettings"]["Networks"]),
            }
        )
    return described


@pytest.fixture
def two_hosts(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        variety.name_by_address(bed)
        yield bed


def test_failed_adoption_returns_to_all_settings_of_the_containers_whatever_their_folder_has(two_hosts):
    odd, files = (
        Project(two_hosts, "odd"),
        {"www/index.html": "hi", "bound/seed": "", "key": "theirs", "gone": "!"},
    )
    odd.write({**files, "compose.yaml": UNUSUAL.replace("EMPTY:", "SICK: x, EMPTY:"), "key": "mine"})
    odd.on(1, "mkdir -p /opt/odd/www /opt/odd/bound")
    write_on_host(two_hosts, "/opt/odd", {**files, "compose.yaml": UNUSUAL})
    odd.on(1, "cd /opt/odd; OF_SHELL=shell docker compose up -d; echo planted > compose.yaml; rm gone")
    odd.on(1, "docker exec odd-web-1 touch /data/row /bound/row /anonymous/row")
    before = describe_containers(odd)
    refused = odd.up("--dry-run")
    assert "web loses the variable OF_SHELL" in refused.said, refused

    failed = odd.up("--drop-settings", "--force-recreate", "--timeout=60", seconds=900)
    print(failed.out, failed.err)
    assert "changes the mount /run/secrets/key; gets the variable SICK" in " ".join(failed.out.split())
    assert "odd is back at release 1" in failed.said, failed
    assert describe_containers(odd) == before
    shown = "cat /inline /run/secrets/key /run/secrets/gone /data/row /bound/row /anonymous/row; hostname"
    assert (
        odd.on(1, f"docker exec $(docker compose ps -q web) sh -c '{shown}'") == "of the shelltheirs!front\n"
    )
    assert "plain Compose" in odd.fab("releases").ok().out
    odd.fab("check").ok()

    odd.write({"compose.yaml": UNUSUAL})
    odd.up("--force-recreate", environment={"OF_SHELL": "mine"}, seconds=900).ok()
    assert "bring back the former /run/secrets/key\n" in odd.fab("rollback", "--yes").err
    odd.fab("rollback", "--yes", "--former-secrets", seconds=900).ok()
    assert describe_containers(odd) == before


def test_containers_of_compose_1_are_adopted_and_come_back_without_their_folder(two_hosts):
    old = Project(two_hosts, "old")
    old.write(
        {"compose.yaml": SERVER + "services: {web: {<<: *server, volumes: ['data:/www']}}\nvolumes: {data: }"}
    )
    labels = {
        "project": "old",
        "service": "web",
        "oneoff": "False",
        "container-number": 1,
        "config-hash": "0",
    }
    labels |= {
        "version": "1.29.2",
        "project.working_dir": "/opt/gone",
        "project.config_files": "docker-compose.yml",
    }
    options = " ".join(f"--label com.docker.compose.{name}={value}" for name, value in labels.items())
    own = "--label com.docker.compose.project=old --label com.docker.compose"
    old.on(
        1,
        f"docker network create {own}.network=default old_default; "
        f"docker volume create {own}.volume=data old_data",
    )
    settings = "--network old_default --network-alias web -v old_data:/www -p 8082:80 --stop-signal KILL"
    old.on(1, f"docker run -d --name old_web_1 {options} {settings} {two_hosts.image} httpd -f -h /www")
    old.on(1, "docker exec old_web_1 sh -c 'echo row > /www/index.html'")
    assert "web loses the port 8082:80/tcp" in old.up().said
    assert "recreated: web" in old.up("--backend=routed", "--drop-settings", seconds=900).ok().out
    old.fab("rollback", "--yes").ok()
    assert old.on(1, "curl -s 127.0.0.1:8082") == "row\n"


def test_projects_that_0_7_0_has_started_or_adopted_are_no_adoption_and_have_nothing_recreated(
    two_hosts, tmp_path_factory
):
    former = extract_release("350b33e6", tmp_path_factory.mktemp("release"))
    services = """\
services:
  db: {<<: *server, volumes: ["data:/www"], env_file: .env}
  web: {<<: *server, volumes: ["./www:/www:ro"], depends_on: [db]}
volumes: {data: }
"""
    files = {"compose.yaml": SERVER + services, ".env": "A=1\n", "www/index.html": "hi"}
    started, adopted = Project(two_hosts, "started"), Project(two_hosts, "adopted")
    adopted.on(1, "mkdir -p /opt/adopted/www")
    write_on_host(two_hosts, "/opt/adopted", files)
    adopted.on(1, "cd /opt/adopted; docker compose up -d")
    for project, options in ((started, ["--start-empty", "db", *started.place(db=2, web=12)]), (adopted, ())):
        project.write(files)
        project.up(*options, seconds=900, **former).ok()
    for project in (started, adopted):
        with project.expect_restarts():
            report = json.loads(project.up("--json", seconds=900).ok().out)
        assert report["placements"][0]["adoption"] is None
        assert report["outcomes"] == {project.name: {"unchanged": ["db", "web"]}}


def test_running_project_keeps_its_names_when_the_swarm_is_rolled_back_or_destroyed(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        compose = SERVER + "services: {app: {<<: *server, command: sleep 1d}, db: {extends: app}}"
        write_on_host(bed, "/opt/shop", {"compose.yaml": compose.replace("IMAGE", bed.image)})
        shop = Project(bed, "shop")
        shop.on(1, "cd /opt/shop; docker compose up -d")
        # The deployment fails in its last step.
        shop.on(2, f"docker create --name overweave-anchor-overweave-host2 {bed.image} true")
        with shop.expect_restarts():
            assert "changes rolled back on host1" in bed.deploy().said
        assert shop.on(1, "docker info -f '{{.Swarm.LocalNodeState}}'") == "inactive\n"
        for name in ("db", "shop-db-1"):
            shop.on(1, f"docker exec shop-app-1 ping -c1 {name}")

        shop.on(2, "docker rm overweave-anchor-overweave-host2")
        bed.deploy().ok()
        with shop.expect_restarts():
            report = json.loads(bed.fab("destroy-overlay", "--yes", "--json").ok().out)
        assert (report["kind"], report["changed"]) == ("overlay-destroyed", True)
        assert shop.on(1, "docker info -f '{{.Swarm.LocalNodeState}}'") == "inactive\n"
        for name in ("db", "shop-db-1"):
            shop.on(1, f"docker exec shop-app-1 ping -c1 {name}")
