"""The fleet socket, with the real Traefik, Prometheus and Docker SDK."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest
import yaml
from tests.lab import drill
from tests.lab.bed import CHECKOUT
from tests.lab.marks import CURRENT
from tests.lab.pages import parse_page_steps
from tests.lab.projects import SERVER, Project, create_project_bed
from tests.lab.swarms import create_swarm_bed
from tests.lab.test_compose import HOSTS, list_findings, run_tutorial_step
from tests.lab.test_conformance import assert_nothing_is_left
from tests.lab.traefik import ensure_traefik
from tests.prometheus import ensure_program

from overweave.agent.model.shared_containers import API_SOCKET, HOST_LABEL
from overweave.lab.program_image import create_program_image
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

PAGE = (CHECKOUT / "docs/proxy.md").read_text()
WHOAMI = 'echo "Hostname: $(hostname)" > /etc/index.html; trap "sleep 6; exit" TERM; httpd -f -h /etc & wait'
RESTART = "systemctl restart overweave-monitor; systemctl try-restart overweave-socket.service"
CLIENT = """\
import json, sys, docker
fleet, real = (docker.DockerClient(f"unix://{path}") for path in sys.argv[1:3])
events = fleet.events(decode=True, filters={"label": "new"})
new = real.containers.run(
    sys.argv[3], "sleep 1d", detach=True, network="proxy", labels=["new"], ports={81: 8081},
    environment=["A=b"], healthcheck={"test": "true", "interval": 10**9},
)
seen = {"events": [next(events)["Action"] for _ in range(2)]}
seen["names"] = [c.name for c in fleet.containers.list()]
for name, api in (("fleet", fleet.api), ("real", real.api)):
    (entry,) = api.containers(filters={"label": "new"})
    entry["Ports"].sort(key=lambda port: port["IP"])
    seen[name] = dict(enumerate((entry, api.inspect_container(new.id), *api.networks(["proxy"]))))
for refused in (fleet.images.list, fleet.containers.get(new.id).kill, lambda: fleet.containers.get("hidden")):
    try:
        refused()
    except docker.errors.APIError as e:
        seen["events"].append(e.status_code)
new.remove(force=True)
seen["names"].remove(new.name)
print(json.dumps(seen | {"last": next(events)["Action"]}))
"""


def read_page_files():
    """Return the page's two Compose files, and its inventory."""
    edge, shop, inventory = re.findall(r"^```yaml\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
    # Traefik would ask the internet for its latest version.
    return edge.replace("[--providers", "[--global.checkNewVersion=false, --providers"), shop, inventory


@contextmanager
def run_page(folder, major=3, **settings):
    """Yield hosts on which the page's commands have run."""
    edge, shop, inventory = read_page_files()
    with create_swarm_bed(CURRENT, folder) as bed:
        for name, text in {"edge": edge, "shop": shop, "blog": shop.replace("shop", "blog")}.items():
            Project(bed, name).write({"compose.yaml": text})
        wanted = (
            yaml.safe_load(inventory)
            | {key: bed.wanted()[key] for key in ("ssh", "hosts", "images")}
            | settings
        )
        create_program_image(bed.hosts[0], ensure_traefik(major), bed.image, "traefik:v3")
        for host in HOSTS:
            bed.do(
                host,
                f"id=$(docker create {bed.image} sh -c {shlex.quote(WHOAMI)}); docker commit $id "
                "traefik/whoami; docker rm $id",
            )
        for name in ("fleet.yml", bed.inventory.name):
            bed.write(name, wanted)
        for step in parse_page_steps(PAGE):
            run_tutorial_step(bed, step)
        yield bed


def ask(name):
    return f"curl -sm 1 -o /dev/null -w '%{{http_code}}\\n' -H 'Host: {name}.example.com' 127.0.0.1 || :"


def await_status(bed, name, status):
    wait_for(lambda: int(bed.do("host1", ask(name))) == status, 120, f"status {status} for {name}")


def run_site(bed, host, name, router=""):
    rule = shlex.quote(f"traefik.http.routers.{router or name}.rule=Host(`{name}.example.com`)")
    bed.do(
        host,
        f"docker run -d --name {name} --network proxy --expose 80 -l traefik.enable=true -l {rule} "
        "traefik/whoami",
    )


@contextmanager
def expect_no_lost_request(bed):
    loop = f"while sleep 0.1; do {ask('shop').replace('-sm 1', '-sm 10')}; done > /root/answers"
    bed.do("host1", f"systemd-run --unit load sh -c {shlex.quote(loop)}")
    yield
    answers = bed.do("host1", "systemctl stop load; cat /root/answers").split()
    print(len(answers), "requests,", len(answers) - answers.count("200"), "lost")
    assert set(answers) == {"200"}


ENDPOINT = ("IPAddress", "IPPrefixLen", "GlobalIPv6Address", "GlobalIPv6PrefixLen", "NetworkID")
NETWORKING = ["HostConfig.NetworkMode", *(f"NetworkSettings.Networks.proxy.{field}" for field in ENDPOINT)]
SHARED_FIELDS = {
    "0": ["Id", "Names", "Image", "Labels", "State", "Ports", *NETWORKING],
    "1": [
        *("Id", "Name", "Config.Image", "Config.Labels", "NetworkSettings.Ports", *NETWORKING),
        *("State.Status", "State.Running", "State.Paused", "State.Health.Status"),
    ],
    "2": ["Name", "Id", "Driver", "Scope", "Internal", "Ingress", "Labels"],
}
"""All that the socket tells in a container's entry, in its details, and of a network."""


def flatten_fields(answer, prefix=""):
    fields = {}
    for key, value in answer.items():
        is_nested = isinstance(value, dict) and key not in ("Labels", "Ports")
        fields |= flatten_fields(value, f"{prefix}{key}.") if is_nested else {prefix + key: value}
    return fields


def assert_shares_exactly_its_fields(fleet, real):
    real = flatten_fields(real)
    for labels in ("0.Labels", "1.Config.Labels"):
        real[labels] |= {HOST_LABEL: "host1"}
    names = (f"{answer}.{field}" for answer, fields in SHARED_FIELDS.items() for field in fields)
    assert flatten_fields(fleet) == {name: real[name] for name in names}


def assert_socket_agrees_with_engine(bed):
    """Run the Docker SDK of this machine as a process of the proxy's container."""
    host = bed.hosts[0]
    bed.do("host1", f"docker run -d --name hidden {bed.image} sleep 1d")
    caller = bed.do("host1", "docker inspect -f '{{.Id}}' edge-proxy-1").strip()
    groups = bed.do("host1", f"find /sys/fs/cgroup -path '*{caller}*' -name cgroup.procs").split()
    root = f"/proc/{host.pid}/root"
    script = "".join(f"echo 0 > {root}{group}; " for group in groups) + 'exec "$@"'
    words = (sys.executable, "-c", CLIENT, root + API_SOCKET, f"{root}/run/docker.sock", bed.image)
    seen = json.loads(
        subprocess.check_output(
            ("nsenter", "-p", "-t", str(host.pid), "sh", "-ec", script, "sh", *words), timeout=120
        )
    )
    assert [*seen["events"], seen["last"]] == ["start", "health_status: healthy", 403, 403, 404, "die"]
    assert sorted(seen["names"]) == ["blog-web-1", "edge-proxy-1", "shop-web-1"]
    assert_shares_exactly_its_fields(seen["fleet"], seen["real"])
    assert not re.search(r"A=b|\bsleep\b|Mounts", json.dumps(seen["fleet"]))


def test_page_runs_and_traefik_follows_all_hosts_through_restarts(tmp_path):
    with run_page(tmp_path) as bed:
        assert_socket_agrees_with_engine(bed)
        with expect_no_lost_request(bed):
            for host in ("host2", "host1"):
                bed.do(host, RESTART)
            run_site(bed, "host2", "new")
            await_status(bed, "new", 200)

        bed.do("host3", "systemctl kill -s STOP overweave-monitor")
        await_status(bed, "blog", 404)
        checked = bed.fab("check", "--json")
        assert {("socket.view", "error"), ("visits.answer", "error")} <= {*list_findings(checked)}
        assert "no longer serves visitors: http://blog.example.com/ answers 404" in checked.out
        bed.fab("repair", "--yes").ok()
        await_status(bed, "blog", 200)


def test_check_names_an_oversized_container_and_a_stale_mount_of_the_socket(tmp_path):
    with run_page(tmp_path) as bed:
        label = "big=$(head -c 70000 /dev/zero | tr '\\0' x)"
        bed.do("host2", f"docker run -d --name large --network proxy -l {label} traefik/whoami")
        checked = bed.fab("check", "--json")
        assert ("socket.size", "error") in list_findings(checked)
        assert "edge-proxy-1 does not see large" in checked.out
        bed.do("host2", "docker rm -f large")

        bed.do("host1", "systemctl stop overweave-socket.socket; systemctl start overweave-socket.socket")
        assert ("socket.mount", "error") in list_findings(bed.fab("check", "--json"))
        bed.fab("repair", "--yes").ok()
        run_site(bed, "host2", "new")
        await_status(bed, "new", 200)
        bed.fab("check").ok()


@pytest.mark.long
def test_traefik_2_in_the_tunnel_outlasts_engine_restarts_reboots_and_a_lost_socket(tmp_path):
    with run_page(tmp_path, 2, backend="routed", underlay="wireguard") as bed:
        bed.do("host2", "systemctl restart docker")
        run_site(bed, "host2", "new")
        await_status(bed, "new", 200)
        for host in HOSTS:
            bed.do(host, "sync")
        drill.power_off_hosts(bed.hosts[2:])
        started = time.monotonic()
        await_status(bed, "blog", 404)
        print(f"a dead host's route ended after {time.monotonic() - started:.1f} s")
        drill.power_off_hosts(bed.hosts[:1])
        drill.power_on_hosts(bed.hosts[::2])
        for name in ("shop", "blog"):
            await_status(bed, name, 200)

        bed.do("host1", "systemctl stop overweave-socket.socket")
        run_site(bed, "host3", "twin", router="new")
        assert {("socket.running", "error"), ("proxy.router", "error")} <= list_findings(
            bed.fab("doctor", "--json")
        )
        bed.do("host2", "docker rm -f new")
        bed.fab("repair", "--yes").ok()
        await_status(bed, "twin", 200)

        bed.do("host3", "docker rm -f twin")
        for project in ("shop", "blog", "edge"):
            bed.fab("down", f"--project={project}", "--yes", "--volumes").ok()
        bed.fab("destroy-overlay", "--yes").ok()
        assert_nothing_is_left(bed, HOSTS)


def test_one_off_container_with_a_services_labels_gets_no_visitor(tmp_path):
    with run_page(tmp_path) as bed, expect_no_lost_request(bed):
        bed.fab("run", "--project=shop", "--rm", "web", "--", "sleep", "10").ok()


@pytest.mark.long
def test_replicas_behind_traefik_are_updated_without_a_lost_request(tmp_path):
    with run_page(tmp_path) as bed:
        file, place = tmp_path / "shop/compose.yaml", ("--project=shop", "--place=web=host2,host3")
        settings = "environment: [V]\n    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s}"
        file.write_text(file.read_text().replace("restart: always", settings))
        bed.fab("up", "--yes", *place).ok()
        await_status(bed, "shop", 200)
        with expect_no_lost_request(bed):
            for version in "12":
                bed.fab("up", "--yes", *place, environment={"V": version}).ok()


RELABELLED = """\
services:
  web:
    image: traefik/whoami
    command: httpd -f -h /etc -p PORT
    entrypoint: [sh, -c, 'echo shop > /etc/index.html; exec "$$@"', sh]
    stop_signal: KILL
    volumes: ["/etc/hostname:/host:ro"]
    healthcheck: {test: "! grep -q SICK /host && wget -qO- 127.0.0.1:PORT", interval: 1s}
    labels:
      traefik.enable: "true"
      traefik.http.routers.shop.rule: Host(`shop.example.com`) || Host(`vPORT.example.com`)
      traefik.http.routers.shop.middlewares: mark
      traefik.http.middlewares.mark.headers.customresponseheaders.port: "PORT"
      traefik.http.services.shop.loadbalancer.server.port: "PORT"
    networks: [proxy]
networks:
  proxy: {external: true}
"""


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_release_that_changes_labels_on_two_hosts_loses_no_request(tmp_path, backend):
    with run_page(tmp_path, backend=backend) as bed:

        def release(port, sick_host="none"):
            text = RELABELLED.replace("PORT", str(port)).replace("SICK", sick_host)
            (tmp_path / "shop/compose.yaml").write_text(text)
            return bed.fab("up", "--yes", "--project=shop", "--place=web=host2,host3")

        release(81).ok()
        await_status(bed, "v81", 200)
        with expect_no_lost_request(bed):
            release(82).ok()
            await_status(bed, "v82", 200)
            assert "shop is back at release" in release(83, sick_host="host3").said
            bed.fab("rollback", "--yes", "--project=shop").ok()
            await_status(bed, "v81", 200)
        assert [int(bed.do("host1", ask(name))) for name in ("v82", "v83")] == [404, 404]


METRICS = (
    SERVER
    + """\
services:
  prometheus:
    image: prom/prometheus
    user: "65534"
    command: [--config.file=/p.yml, --storage.tsdb.path=/dev/shm]
    ports: ["9090:9090"]
    volumes: ["/var/run/docker.sock:/docker.sock", "./p.yml:/p.yml:ro"]
  app: {<<: *server, labels: [prometheus.scrape=true], volumes: ["./www:/www:ro"], expose: [80]}
"""
)
SCRAPE = """\
scrape_configs:
  - job_name: apps
    scrape_interval: 2s
    docker_sd_configs:
      - host: unix:///docker.sock
        refresh_interval: 2s
        filters: [{name: label, values: [prometheus.scrape]}]
"""


@pytest.mark.long
def test_prometheus_scrapes_the_containers_of_all_hosts(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        project = Project(bed, "metrics")
        project.write({"compose.yaml": METRICS, "p.yml": SCRAPE, "www/metrics": "a 1\n"})
        create_program_image(bed.hosts[0], ensure_program("prometheus"), bed.image, "prom/prometheus")
        assert "fleet_socket: [prometheus]" in project.up("--backend=routed", *project.place(app=23)).ok().out
        assert ("proxy.socket", "warning") in list_findings(project.fab("check", "--json").ok())
        project.up("--fleet-socket", "prometheus").ok()
        with project.expect_restarts():
            assert "WARNING" not in project.up().ok().out

        def list_targets():
            targets = json.loads(project.on(1, "curl -s 127.0.0.1:9090/api/v1/targets"))["data"][
                "activeTargets"
            ]
            keys = ("__meta_docker_container_label_io_overweave_host", "__meta_docker_network_name")
            return sorted((t["health"], *map(t["discoveredLabels"].get, keys)) for t in targets)

        wanted = [("up", host.address, "metrics_default") for host in bed.hosts[1:]]
        wait_for(lambda: list_targets() == wanted, 60, "two targets")
