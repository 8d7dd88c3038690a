"""A take-over stops an application once, and a reboot moves none that nobody could reach meanwhile."""

from __future__ import annotations

import pytest
from benchmarks.stock_image import STOCK
from tests.lab import variety
from tests.lab.bed import open_bed
from tests.lab.blog import StandInBlog
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.swarms import LAN
from tests.lab.test_patching import maintain_host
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
        stops = "/root/stops"
        template = """'{{index .Actor.Attributes "com.docker.compose.service"}}'"""
        watch = f"docker events -f event=die -f label=com.docker.compose.project=shop --format {template}"
        shop.on(1, f"systemd-run -q --unit stops -p StandardOutput=truncate:{stops} {watch}")
        taken = shop.up(*options, seconds=900).ok()
        print(taken.out, taken.err, f"the visitor's longest gap: {visitor.await_order('2'):.1f} s")
        assert sorted(shop.on(1, f"cat {stops}").split()) == ["app", "proxy", "worker"]
        assert "without downtime" not in taken.out
        assert taken.out.count("plan, in this order") == 1
        assert taken.out.index("build ") < taken.out.index("for a moment")
        assert "built" in taken.out.rpartition("healthy")[2]
        # The database has let go of the connection from the old network.
        callers = "select count(*) from pg_stat_activity where client_addr <> '127.0.0.1'"
        assert shop.on(1, f'docker exec shop-db-1 psql -h 127.0.0.1 -U postgres -Atc "{callers}"') == "1\n"
        shop.fab("rollback", "--yes").ok()
        visitor.await_order("1")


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
