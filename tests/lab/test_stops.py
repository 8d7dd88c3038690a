"""A service stops once in a run, only if it must, and only after all that can be done before."""

from __future__ import annotations

import random
from contextlib import contextmanager

import pytest
from benchmarks.stock_image import STOCK
from tests.lab import variety
from tests.lab.bed import open_bed
from tests.lab.blog import StandInBlog
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.swarms import LAN, create_swarm_bed
from tests.lab.test_patching import maintain_host
from tests.lab.test_proxy_settings import APACHE_MODULES
from tests.lab.test_proxy_settings import PROXIES as PROXY_IMAGE
from tests.lab.test_take_over import COMPOSE, NGINX, ONLY_ON_SERVER, Visitor, write_on_host

pytestmark = pytest.mark.lab

POOLING = """\
import os, psycopg2

kept = []

def application(request, start_response):
    if not kept or kept[0].closed:
        kept[:] = [psycopg2.connect()]
    with kept[0], kept[0].cursor() as cursor:
        cursor.execute("select 1")
    body = f"0 {os.environ['MODE']} {open('/version').read()}".encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
"""
"""It keeps its connection to the database, and makes a new one only after an error."""
WORKER = """\
  worker:
    build: app
    command: [sh, -c, "trap exit TERM; while sleep 1; do nslookup db > /dev/null; done"]
  db:
"""
BUILT = COMPOSE.replace("    <<: *service\n    command: gunicorn", "    build: app\n    command: gunicorn")
BUILT = BUILT.replace("--threads 4 ", "").replace("  db:\n", WORKER)
BALANCER = """\
  balancer:
    <<: *service
    command: haproxy -W -db -f /conf/haproxy.cfg
    volumes: ["./haproxy.cfg:/conf/haproxy.cfg:ro"]
    ports: ["8081:80"]
    depends_on: [app]
  app:
"""
HAPROXY = """\
defaults
  mode http
  timeout connect 10s
  timeout client 1m
  timeout server 1m
listen shop
  bind :80
  server app app:8000
"""
PROXIES = {"nginx.conf": NGINX, "haproxy.cfg": HAPROXY}
EDITED_PROXIES = {name: f"{text}# edited\n" for name, text in PROXIES.items()}
TAKE_EDITS = [f"--replace-files={name}" for name in PROXIES]
MORE_PROXIES = f"""\
  apache:
    image: "{PROXY_IMAGE.name}"
    command: apache2 -DFOREGROUND -d /tmp -f /apache.conf
    environment: {{EDITION: 1}}
    volumes: ["./apache.conf:/apache.conf:ro"]
    ports: ["8082:80"]
    depends_on: [app]
  masterless:
    <<: *service
    command: haproxy -db -f /haproxy.cfg
    environment: {{EDITION: 1}}
    volumes: ["./haproxy.cfg:/haproxy.cfg:ro"]
    ports: ["8083:80"]
    depends_on: [app]
  worker:
"""
"""Without -W, HAProxy has no master that could reload it."""
APACHE = "".join(f"LoadModule {m}_module /usr/lib/apache2/modules/mod_{m}.so\n" for m in APACHE_MODULES) + (
    "ServerName shop\nUser nobody\nGroup nogroup\nPidFile /tmp/pid\nErrorLog /tmp/log\nListen 80\n"
    "ProxyPass / http://app:8000/\n"
)


def watch_stops(shop):
    """Return a function that lists the service of each container that has stopped on the first host."""
    template = """'{{index .Actor.Attributes "com.docker.compose.service"}}'"""
    watch = f"docker events -f event=die -f label=com.docker.compose.project=shop --format {template}"
    shop.on(1, f"systemd-run -q --unit stops -p StandardOutput=truncate:/root/stops {watch}")
    return lambda: sorted(shop.on(1, "cat /root/stops").split())


def write_image(version, check="true"):
    return {"app/Dockerfile": f"FROM {STOCK.name}\nRUN {check} && printf {version} > /version\n"}


@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    ("backend", "like"), [("swarm", ()), ("routed", ("debian", "fresh"))], ids=["swarm", "routed-fresh"]
)
def test_take_over_builds_first_and_stops_each_service_at_most_once(backend, like, tmp_path):
    options = f"--backend={backend}", "--install-docker"
    lab = create_fresh_lab(f"s{SLOT}", hosts=2, subnet=f"{LAN}.0/24", engines=[CURRENT], like=like)
    with open_bed(lab, tmp_path) as bed:
        # A lab with a host that lacks Docker names no image.
        bed.write(bed.inventory.name, bed.wanted() | {"images": {"probe": STOCK.name}, "store": {}})
        variety.name_by_address(bed)
        STOCK.load(bed.hosts[0])
        shop = Project(bed, "shop")
        files = {"nginx.conf": NGINX, "app.py": POOLING, "compose.yaml": BUILT, **ONLY_ON_SERVER}
        shop.on(1, "mkdir -p /opt/shop/app")
        write_on_host(bed, "/opt/shop", files | write_image(1))
        shop.on(1, "cd /opt/shop; docker compose up -d")
        visitor = Visitor(shop)
        visitor.await_order("1")

        shop.write(files | write_image(2, check="false"))
        with shop.expect_restarts():
            failed = shop.up(*options, seconds=900)
        assert "the image of app can't be built" in failed.said, failed
        print(failed.out, failed.err)
        visitor.await_order("1")

        shop.write(write_image(2))
        list_stops = watch_stops(shop)
        taken = shop.up(*options, seconds=900).ok()
        print(taken.out, taken.err, f"the visitor's longest gap: {visitor.await_order('2'):.1f} s")
        assert list_stops() == ["app", "proxy", "worker"]
        assert "without downtime" not in taken.out
        assert taken.out.count("plan, in this order") == 1
        assert taken.out.index("build ") < taken.out.index("for a moment")
        assert "built" in taken.out.rpartition("healthy")[2]
        # The database has let go of the connection from the old network.
        callers = "select count(*) from pg_stat_activity where client_addr <> '127.0.0.1'"
        assert shop.on(1, f'docker exec shop-db-1 psql -h 127.0.0.1 -U postgres -Atc "{callers}"') == "1\n"
        shop.fab("rollback", "--yes").ok()
        visitor.await_order("1")


@contextmanager
def open_shop(folder, compose):
    """Yield a project of two proxies, an application and a database, on two hosts that have no fleet yet."""
    with create_swarm_bed(CURRENT, folder, hosts=2) as bed:
        variety.name_by_address(bed)
        STOCK.load(bed.hosts[0])
        shop = Project(bed, "shop")
        files = {
            "app.py": POOLING,
            "compose.yaml": compose.replace("  app:\n", BALANCER),
            "apache.conf": APACHE,
        }
        shop.write(files := files | PROXIES | ONLY_ON_SERVER | write_image(1))
        shop.on(1, "mkdir -p /opt/shop/app")
        write_on_host(bed, "/opt/shop", files)
        yield shop


def release_with_edited_proxies(shop, visitor, *options):
    """Deploy new code and new settings of the proxies, and require that each service stops once."""
    shop.write(write_image(2) | EDITED_PROXIES)
    list_stops = watch_stops(shop)
    done = shop.up(*options, seconds=900).ok()
    print(done.out, done.err, f"the visitor's longest gap: {visitor.await_order('2'):.1f} s")
    # The database restarts for the network if a check has looked names up from its container.
    assert list_stops() in (["app", "balancer", *db, "proxy", "worker"] for db in ([], ["db"]))
    assert "stop twice" not in done.out
    assert "reload shop-" in done.out
    said = " ".join(done.out.split())
    assert "callers wait for balancer, proxy," in said
    assert "to balancer, proxy while the network changes" in said
    assert "of proxy for" in said.partition("held the callers")[2]
    assert shop.on(1, "curl -fsm 10 127.0.0.1:8081") == "0 production 2"
    shop.fab("rollback", "--yes").ok()
    visitor.await_order("1")


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_take_over_with_edited_proxies_stops_each_once(backend, tmp_path):
    with open_shop(tmp_path, BUILT) as shop:
        shop.on(1, "cd /opt/shop; docker compose up -d")
        (visitor := Visitor(shop)).await_order("1")
        release_with_edited_proxies(shop, visitor, f"--backend={backend}", *TAKE_EDITS)


@pytest.mark.timeout(1200)
def test_reloaded_proxies_serve_on_when_the_take_over_fails_before_their_turn(tmp_path):
    compose = BUILT.replace("  worker:\n", MORE_PROXIES)
    with open_shop(tmp_path, compose) as shop:
        PROXY_IMAGE.load(shop.bed.hosts[0])
        shop.on(1, "cd /opt/shop; docker compose up -d")
        (visitor := Visitor(shop)).await_order("1")
        # Each of Apache's workers remembers the address from its first call.
        call_all = "for port in 8081 8082 8083; do curl -fsSm 10 127.0.0.1:$port/[1-10] || exit; done"
        assert shop.on(1, call_all) == "0 production 1" * 30
        crashing = {name: f"{text}ENTRYPOINT false\n" for name, text in write_image(2).items()}
        edited = compose.replace("  app:\n", BALANCER).replace("EDITION: 1", "EDITION: 2")
        shop.write(crashing | EDITED_PROXIES | {"compose.yaml": edited})
        list_stops = watch_stops(shop)
        failed = shop.up(*TAKE_EDITS, seconds=900)
        print(failed.out, failed.err, f"the visitor's longest gap: {visitor.await_order('1'):.1f} s")
        assert "shop is back at release" in failed.said, failed
        assert "shop-masterless-1 restarts, because it does not reload" in failed.err
        assert [name for name in list_stops() if name not in ("app", "db", "worker")] == ["masterless"]
        assert shop.on(1, call_all) == "0 production 1" * 30
        assert "Graceful restart requested" in shop.on(1, "docker exec shop-apache-1 cat /tmp/log")


@pytest.mark.timeout(1200)
def test_release_that_replaces_the_routed_main_network_stops_each_service_once(tmp_path):
    with open_shop(tmp_path, BUILT + "networks: {default: {name: overweave, external: true}}\n") as shop:
        shop.up("--backend=routed", *shop.place(proxy=1, balancer=1, app=1, worker=1, db=1)).ok()
        (visitor := Visitor(shop)).await_order("1")
        release_with_edited_proxies(shop, visitor, "--subnet=10.212.0.0/16", "--replace-network")


class BlogWithFiles(StandInBlog):
    def make_compose_file(self):
        return super().make_compose_file().replace('"db:/var', '"./words:/words:ro", "db:/var')


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_mounted_files_reach_the_new_host_before_a_move_stops_their_service(backend, tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        blog = BlogWithFiles(bed)
        blog.write({"words/list": random.Random(0).randbytes(20 << 20).hex()})
        blog.start(f"--backend={backend}")
        uploads = {"apples": blog.publish("apples")}
        with blog.watch("move"):
            blog.run("up", "--yes", "--move-data", *blog.place(db=2)).ok()
        events = "docker events --since 0 --until $(date +%s) -f container=blog-db -f event=die"
        stopped = int(blog.on(3, events + " --format '{{.TimeNano}}'")) / 1e9
        assert (
            float(blog.on(2, "docker exec blog-db test -s /words/list && stat -c %.3Z words/list")) < stopped
        )
        blog.assert_serves(1, uploads)
        blog.assert_no_call_has_failed()


@pytest.mark.timeout(1200)
def test_reboot_of_the_only_proxy_moves_no_service_behind_it(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        blog = StandInBlog(bed)
        blog.start()
        uploads, identify = {"apples": blog.publish("apples")}, "docker ps -qf name=blog-wordpress"
        blog.run("up", "--yes", "--move-data", *blog.place(wordpress=1)).ok()
        before = blog.on(1, identify)
        with blog.watch("maintain-host"):
            done = maintain_host(blog, bed.hosts[0], "--move-data").ok()
        print(done.out, done.err)
        assert "blog/wordpress stays" in done.out
        assert blog.on(1, identify) == before
        blog.assert_serves(1, uploads)
        # The reboot is the only gap.
        failed = [call.failed for call in blog.experiences["maintain-host"].calls]
        assert sum(now and not last for last, now in zip([False, *failed], failed, strict=False)) == 1
