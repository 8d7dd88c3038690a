"""What the plans of `up` look like on real hosts."""

from __future__ import annotations

import json
import re

import pytest
import yaml
from benchmarks.stock_image import STOCK
from tests.lab import variety
from tests.lab.blog import NGINX_SETTINGS, VARIABLES, StandInBlog
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed
from tests.lab.test_addresses import PROXY, Site
from tests.lab.test_profiles import create_profile_bed
from tests.lab.test_up import load_clients
from tests.large_project import PLACES, STORES, describe_files, require_two_screens

from overweave.lab.image import find_cached_image

pytestmark = pytest.mark.lab

MAX_REPORT_LINES = 26
"""With those of the progress, a run has 40."""
SINGLE_HOST = """\
networks: {default: {ipam: {config: [{subnet: 172.28.0.0/24}]}}}
services:
  db: {<<: *server, networks: {default: {ipv4_address: 172.28.0.5}}}
  backup: {<<: *server, network_mode: host, environment: [DB=172.28.0.5]}
  cron: {<<: *server, volumes: ["/var/run/docker.sock:/var/run/docker.sock"]}
"""
RANGE_OF_PORTS = """\
services:
  api: {<<: *server, command: sleep 1d}
  web:
    <<: *server
    command: httpd -f -h /etc
    environment: [V]
    ports: ["9001-9002:80"]
    deploy: {replicas: 2}
    healthcheck: {test: "wget -qO- 127.0.0.1/hostname", interval: 1s}
"""
SLOW_SERVER = "sh -c 'sleep 3; echo $$TEXT > /www/index.html; exec httpd -f -p 8000 -h /www'"
VENDORS_BLOG = f"""\
services:
  wordpress:
    image: {clients.IMAGE}
    container_name: wp-app
    restart: always
    command: {SLOW_SERVER}
    stop_signal: KILL
    environment: {{TEXT: "web-${{WEB}}"}}
    ports: ["80:8000"]
    volumes: ["uploads:/www/uploads", /www/plugins]
volumes: {{uploads: {{}}}}
"""
CHECKED_APP = f"""\
services:
  app:
    image: {clients.IMAGE}
    command: httpd -f -h /etc
    stop_signal: KILL
    environment: {{V: "1"}}
    healthcheck: {{test: "wget -qO- 127.0.0.1/hostname", interval: 1s}}
"""


@pytest.fixture
def hosts(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        yield bed


def drop_warnings(text):
    """In a pipe, a warning stays on one line, so that it can be searched for."""
    return re.sub(r"(?m)^(warning| +fix): .*", "", text)


def preview(project, *words):
    """Return the words of a plan."""
    text = project.up("--dry-run", *words).ok().out
    print(text)
    require_two_screens(drop_warnings(text))
    return " ".join(text.split())


def test_plans_of_20_services_fit_two_screens(hosts):
    for host in hosts.hosts:
        hosts.do(host.name, "; ".join(f"docker tag {hosts.image} {name}" for name in STORES))
    shop = Project(hosts, "shop")
    shop.write(describe_files(1, hosts.image, is_built=True))
    first = preview(shop, *shop.place(**PLACES))
    assert ("create a swarm" in first, "create overlay network shop_back" in first) == (True, True)
    assert "record the placement" in shop.up("--dry-run", "-v", *shop.place(**PLACES)).ok().out
    require_two_screens(drop_warnings(shop.up(*shop.place(**PLACES), seconds=600).ok().out))
    shop.write(describe_files(2, hosts.image, is_built=True))
    update = preview(shop)
    assert ("shop-scheduler-1" in update, "proxy (it publishes a fixed port" in update) == (True, True)


@pytest.mark.parametrize("is_running", [False, True], ids=["first", "take-over"])
def test_plan_and_verdict_of_a_blog_are_short(hosts, is_running):
    blog = StandInBlog(hosts)
    STOCK.load(hosts.hosts[0])
    compose = blog.make_compose_file().replace("httpd -f -h /var/lib/mysql", "httpd -f -h /etc")
    blog.write(
        {"compose.yaml": compose, "nginx.conf": NGINX_SETTINGS, ".env": f"{VARIABLES}DB_NAME=hostname"}
    )
    blog.write_release(1)
    if is_running:
        hosts.machine("cp", "-r", str(blog.folder), f"/proc/{hosts.hosts[0].pid}/root/opt/")
        blog.on(1, "cd /opt/blog; docker build -t blog-wordpress wordpress; docker compose up -d")
    places = [] if is_running else blog.place(nginx=1, wordpress=2, db=3)
    report = blog.up(*places, environment={"OVERWEAVE_PROGRESS": ""}).ok().out
    print(report)
    assert len(report.splitlines()) <= MAX_REPORT_LINES
    assert f"blog answers at {blog.url}/" in report.partition("\nwarning: ")[0].splitlines()[-1]
    assert ("create a swarm" in report, "\nhealthy: " in report) == (True, True)
    harms = ("or stop: blog-nginx, blog-wordpress", "remove network blog_default", "down for a moment: word")
    assert [harm in report for harm in harms] == [is_running] * len(harms)
    (log,) = hosts.home.rglob("*-up-*.log")
    for detail in ("record the placement", "peers   6 passed", "overweave-anchor"):
        assert (detail in report, detail in log.read_text()) == (False, True)


def test_adoption_ends_as_it_was_planned(hosts):
    site = Project(hosts, "site")
    site.write(
        {"compose.yaml": SERVER + "services: {app: {<<: *server, command: sleep 1d, network_mode: none}}"}
    )
    hosts.machine("cp", "-r", str(site.folder), f"/proc/{hosts.hosts[1].pid}/root/mnt/")
    site.on(2, "cd /mnt/site; docker compose up -d")
    assert "site: to be adopted: app" in preview(site)
    with site.expect_restarts():
        assert json.loads(site.up("--json").ok().out)["outcomes"] == {"site": {"adopted": ["app"]}}


def test_adoption_promises_no_update_without_downtime_before_a_host_has_docker(tmp_path):
    with create_profile_bed("ubuntu,ubuntu+fresh", tmp_path, hosts=2) as bed:
        variety.name_by_address(bed)
        ((image, archive),) = find_cached_image(CURRENT).archives.items()
        assert bed.hosts[0].run(("docker", "load"), stdin=archive.read_bytes()).ok
        site, compose = Project(bed, "site", "ops"), CHECKED_APP.replace(clients.IMAGE, image)
        site.folder.mkdir()
        (site.folder / "compose.yaml").write_text(compose)
        bed.machine("cp", "-r", str(site.folder), f"/proc/{bed.hosts[0].pid}/root/mnt/")
        site.on(1, "cd /mnt/site; docker compose up -d --wait")
        (site.folder / "compose.yaml").write_text(compose.replace('"1"', '"2"'))
        said = preview(site, "--install-docker", "--open-firewall")
        assert "down for a moment: app (its network changes)" in said
        assert "without downtime" not in said


def test_replicas_keep_their_range_of_ports_and_a_hosts_proxy_is_named(hosts):
    site = Project(hosts, "site")
    site.write({"compose.yaml": SERVER + RANGE_OF_PORTS})
    config = {"proxies": {"default": {"httpProxy": "http://user:secret@127.0.0.1:9"}}}
    site.on(2, f"mkdir -p /root/.docker; echo '{json.dumps(config)}' > /root/.docker/config.json")
    report = site.up(*site.place(api=2), environment={"V": "1"}).ok().out
    said = " ".join(report.split())
    assert ("gives api an HTTP proxy, also for calls of web" in said, "secret" in said) == (True, False)
    call = "docker compose exec -T api wget -qO- http://web/hostname || echo failed"
    assert site.on(2, call).strip() == "failed"

    config["proxies"]["default"]["noProxy"] = said.partition("fix: add `")[2].partition("`")[0]
    site.on(2, f"echo '{json.dumps(config)}' > /root/.docker/config.json")
    remedy = said.partition("then run `overweave up ")[2].partition("`")[0]
    assert "HTTP proxy" not in site.type("up", *remedy.split(), "--yes", environment={"V": "1"}).ok().out
    assert "no_proxy=web" in site.on(2, "docker compose exec -T api env")

    update = " ".join(site.up(environment={"V": "2"}).ok().out.split())
    assert "web (its range of ports has none to spare)" in update
    ports = site.on(1, "docker ps -f label=com.docker.compose.service=web --format '{{.Ports}}'")
    assert sorted(set(re.findall(r":(\d+)->", ports))) == ["9001", "9002"]


def test_plans_warn_of_what_needs_a_single_host(hosts):
    tools = Project(hosts, "tools")
    tools.write({"compose.yaml": SERVER + SINGLE_HOST})
    planned = preview(tools, *tools.place(db=2))
    assert "cron has Docker's socket, which shows only the containers of its own host" in planned
    assert "backup is in its host's network, and seems to call 172.28.0.5" in planned
    option = planned.partition("run one on each host: `")[2].partition("`")[0]
    assert "Docker's socket" not in preview(tools, *tools.place(db=2), *option.split())

    published = "  cache: {<<: *server, ports: ['172.28.0.1:6379:80'], healthcheck: {intervall: 1s}}\n"
    tools.write({"compose.yaml": SERVER + SINGLE_HOST + published})
    for words in (("deploy-overlay", "--dry-run"), ("show-inventory",)):
        shown = tools.fab(*words).ok().out
        assert "service cache publishes a port on 172.28.0.1, the gateway of tools_default" in shown
        assert "did you mean `interval`?" in shown


@pytest.fixture(params=["swarm", "routed"])
def fleet(request, tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        load_clients(bed)
        addresses = ",".join(str(host.address) for host in bed.hosts)
        bed.run("deploy-overlay", "-H", addresses, f"--backend={request.param}", "--yes").ok()
        yield bed


def read_words(result):
    print(result.out)
    return " ".join(result.ok().out.split())


def test_printed_lines_give_a_vendors_service_an_update_without_downtime(fleet):
    blog = Site(fleet, "blog")
    blog.write({"compose.yaml": VENDORS_BLOG})
    blog.write_versions(1, 1)
    blog.up().ok()
    blog.on(1, "docker exec wp-app sh -c 'echo kept | tee /www/uploads/a > /www/plugins/b'")
    blog.write_versions(2, 1)
    plan = read_words(blog.up("--dry-run", "--verbose"))
    assert (
        "stopped first: wordpress (it has a `container_name`, publishes a fixed port, has an anonymous "
        "volume, has data and has no health check)"
    ) in plan

    remedy = plan.partition("to start wordpress first: ")[2]
    project = yaml.safe_load(VENDORS_BLOG)
    wordpress = project["services"]["wordpress"]
    for line in re.findall(r"`(\w+: \{.*?)`", remedy):
        wordpress |= yaml.safe_load(line)
    assert "in place of `container_name`; its `ports:` on a proxy" in remedy
    assert "a named volume at /www/plugins, with `--move-data` once" in remedy
    del wordpress["container_name"], wordpress["ports"]
    wordpress["volumes"][1], project["volumes"]["plugins"] = "plugins:/www/plugins", {}
    proxy = PROXY.replace("DEPENDS", "depends_on: [wordpress]").replace("//web:", "//wp-app:")
    front = yaml.safe_load("services:\n" + proxy.replace("//admin:", "//wordpress:"))
    project["services"]["proxy"] = front["services"]["proxy"] | {"ports": ["80:80"]}
    blog.write({"compose.yaml": json.dumps(project | {"configs": front["configs"]})})
    read_words(blog.up("--move-data"))
    blog.await_pages("web-2", "web-2")

    with blog.count_answers() as answers:
        blog.write_versions(3, 1)
        assert "updated without downtime: wordpress" in read_words(blog.up("--drain=1"))
    assert answers.keys() == {"web-2", "web-3"}, answers
    assert blog.on(1, "curl -s 127.0.0.1/uploads/a 127.0.0.1/plugins/b").split() == ["kept", "kept"]


def test_adoption_promises_no_update_without_downtime_while_it_changes_the_network(fleet):
    site = Project(fleet, "site")
    site.write({"compose.yaml": CHECKED_APP})
    fleet.machine("cp", "-r", str(site.folder), f"/proc/{fleet.hosts[1].pid}/root/mnt/")
    site.on(2, "cd /mnt/site; docker compose up -d --wait")
    site.write({"compose.yaml": CHECKED_APP.replace('"1"', '"2"')})
    for words in (["--dry-run"], []):
        said = read_words(site.up(*words))
        assert "down for a moment: app (its network changes)" in said
        assert "without downtime" not in said
    site.write({"compose.yaml": CHECKED_APP})
    assert "updated without downtime: app" in read_words(site.up("--dry-run"))
