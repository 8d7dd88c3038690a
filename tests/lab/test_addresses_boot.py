"""Containers keep their addresses over crashes and reboots, and start with others if they can't have them."""

from __future__ import annotations

import json
import shutil
from contextlib import contextmanager
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
from tests.lab import drill, swarms, variety
from tests.lab.bed import open_bed
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import OTHER_COMPOSE, PLUGIN, SERVER, Project, create_project_bed
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.agent.model.addresses import HOLD_LABEL, locate_book
from overweave.agent.model.placement import STATE_FOLDER
from overweave.lab.image import ensure_engine_image
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

ADDRESS_FORMAT = "'{{.Name}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}'"
END_UNTIL_NEXT_BOOT = """\
docker update --restart no {names}
kill -9 $(docker inspect -f '{{{{.State.Pid}}}}' {names})
docker wait {names}
docker update --restart always {names}
"""
SHOP = """\
x-server: &server
  image: IMAGE
  command: sh -c 'mkdir -p /www; echo $$TEXT > /www/index.html; exec httpd -f -p 8000 -h /www'
  stop_signal: KILL
  restart: unless-stopped
  healthcheck: {test: "wget -qO /dev/null 127.0.0.1:8000", interval: 2s, timeout: 30s, disable: STOPS}
services:
  web: {<<: *server, environment: {TEXT: "web ${V}"}}
  admin: {<<: *server, environment: {TEXT: "admin ${V}"}}
  nginx:
    image: clients:1
    command: nginx -c /nginx.conf
    volumes: ["./nginx.conf:/nginx.conf:ro"]
    ports: ["8080:80"]
    restart: unless-stopped
    depends_on: [web, admin]
"""
NGINX = """\
daemon off; user nobody nogroup; events {}
http {
  server {
    listen 80;
    location /web { proxy_pass http://web:8000/; }
    location /admin { proxy_pass http://admin:8000/; }
  }
}
"""


@contextmanager
def create_bed(backend, folder, hosts=3):
    if backend in ("consul", "etcd"):
        with open_bed(
            create_fresh_lab(f"s{SLOT}", hosts, f"{swarms.LAN}.0/24", [f"20.10-{backend}"]), folder
        ) as bed:
            bed.make_clean()
            yield bed
    else:
        with swarms.create_swarm_bed(CURRENT, folder, hosts) as bed:
            yield bed


def read_addresses(bed, host):
    """Return the address of each container that runs on a host, by name."""
    lines = bed.do(host, f"docker ps -q | xargs -r docker inspect -f {ADDRESS_FORMAT}").splitlines()
    return {name.lstrip("/"): address for name, _, address in (line.partition(" ") for line in lines)}


@pytest.mark.parametrize("backend", ["swarm", "consul"])
def test_boot_unit_gives_up_only_our_pins_that_others_have(tmp_path, backend):
    names = ("kept", "taken", "stale", "holder", "users")
    asked = {name: f"10.211.9.{number}" for number, name in enumerate(names, 1)}
    with create_bed(backend, tmp_path) as bed:
        if backend == "swarm":
            bed.write(bed.inventory.name, bed.wanted() | {"swarm": {"managers": 1}})
        bed.deploy().ok()
        for name, address in asked.items():
            labels = [f"com.docker.compose.{key}" for key in ("project=shop", f"service={name}")]
            options = "".join(
                f" -l {label}" for label in ([f"{HOLD_LABEL}=shop"] if name == "holder" else labels)
            )
            options += f" --network overweave --ip {address} --network-alias {name}-alias --restart always"
            swarms.run_idle_container(bed, "host2", name, options)
        book = json.dumps(
            {"overweave": {asked[name]: {"service": name, "is_pin": True} for name in names[:3]}}
        )
        bed.do("host2", f"mkdir -p {STATE_FOLDER}; echo '{book}' > {locate_book('shop')}")

        bed.do("host2", END_UNTIL_NEXT_BOOT.format(names=" ".join(names[1:])))
        for name in names[1:]:
            host = "host3" if name == "stale" else "host1"
            swarms.run_idle_container(bed, host, f"rival-{name}", f"--network overweave --ip {asked[name]}")
        drill.power_off_hosts(bed.hosts[2:])
        if backend == "swarm":
            swarms.await_node(bed, "host3", "Down")
        bed.do("host2", "systemctl restart docker")

        def is_settled():
            existing = bed.do("host2", "docker ps -a --format '{{.Names}}'").split()
            return "holder" not in existing and {*names[:3]} <= read_addresses(bed, "host2").keys()

        try:
            wait_for(is_settled, 300, "the containers with our pins")
        finally:
            print(journal := drill.read_boot_journal(bed, "host2"))
        found = read_addresses(bed, "host2")
        assert [name for name in names[:3] if found.get(name) == asked[name]] == ["kept"]
        assert (
            f"taken takes another address than {asked['taken']} on overweave: rival-taken has it" in journal
        )
        assert "users takes another" not in journal
        assert f'"IPv4Address":"{asked["users"]}"' in bed.do("host2", "docker inspect -f '{{json .}}' users")
        for name in names[:3]:
            ping = ("docker", "exec", "rival-users", "ping", "-c", "1", "-w", "1", f"{name}-alias")
            wait_for(lambda ping=ping: bed.hosts[0].run(ping).ok, 60, f"the answer of {name}")


class Shop(Project):
    """A stock nginx on the first host, before two servers with the same port on the second."""

    def start(self, backend, *, stops_first=False):
        assert self.bed.hosts[0].run(("docker", "load"), stdin=clients.ensure_archive().read_bytes()).ok
        text = SHOP.replace("STOPS", json.dumps(stops_first))
        self.write({"compose.yaml": text, "nginx.conf": NGINX, ".env": "V=1"})
        self.up(f"--backend={backend}", *self.place(nginx=1, web=2, admin=2)).ok()
        self.await_answers(1, "the first start")

    def update(self):
        self.write({".env": "V=2"})
        with self.expect_restarts("web@2", "admin@2"):
            return self.up().ok().out

    def list_addresses(self):
        found = read_addresses(self.bed, "host1") | read_addresses(self.bed, "host2")
        return {name.split("-")[1]: address for name, address in found.items() if name.startswith("shop-")}

    def await_answers(self, version, event):
        """Wait until nginx serves both services. It must never mistake one for the other."""

        def is_served(service):
            answer = self.on(1, f"curl -sfm 2 127.0.0.1:8080/{service} || :")
            assert answer in ("", f"{service} {version}\n"), event
            return bool(answer)

        wait_for(lambda: all(map(is_served, ("web", "admin"))), 240, f"both services after {event}")

    def start_strangers(self):
        """Start containers by hand while web is stopped. They get none of the services' addresses."""
        taken, web = {*self.list_addresses().values()}, self.on(2, "docker compose ps -q web").strip()
        self.on(2, f"docker stop {web}")
        for number, host in enumerate(("host1", "host2", "host2")):
            name = f"stranger{number}"
            swarms.run_idle_container(self.bed, host, name, "--network shop_default --restart always")
            assert read_addresses(self.bed, host)[name] not in taken
        self.on(2, f"docker start {web}")

    def crash_web(self):
        template = "docker compose ps -q web | xargs -r docker inspect -f '{{.State.Pid}}'"
        pid = self.on(2, template).strip()
        self.on(2, f"kill -9 {pid}")
        wait_for(lambda: self.on(2, template).strip() not in (pid, "0", ""), 90, "Docker's restart of web")

    def restart_engine(self):
        self.on(2, "systemctl restart docker")

    def cut_power(self, hosts):
        drill.power_off_hosts(hosts)
        drill.power_on_hosts(hosts)

    def survive(self, events):
        """After each event, all services must have their addresses, and nginx must serve them unaided."""
        addresses = self.list_addresses()
        assert addresses.keys() == {"nginx", "web", "admin"}
        for event, cause in events.items():
            cause()
            self.await_answers(2, event)
            assert self.list_addresses() == addresses, event

    def await_green_check(self):
        wait_for(lambda: self.bed.run("check", *self.hosts).status == 0, 120, "a healthy fleet")

    def assert_outside_dockers_range(self):
        part = self.on(1, "docker network inspect -f '{{(index .IPAM.Config 0).IPRange}}' shop_default")
        assert not any(ip_address(a) in ip_network(part.strip()) for a in self.list_addresses().values())


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_stock_nginx_serves_the_right_service_after_crashes_and_power_losses(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop = Shop(bed, "shop")
        shop.start(backend)
        first = shop.list_addresses()
        assert "updated without downtime" in shop.update()
        assert {name for name, _ in first.items() - shop.list_addresses().items()} == {"web", "admin"}
        if backend == "swarm":
            shop.assert_outside_dockers_range()
        shop.survive(
            {
                "the update": lambda: None,
                "containers started by hand": shop.start_strangers,
                "a crash": shop.crash_web,
                "an engine restart": shop.restart_engine,
                "a power loss of the servers' host": lambda: shop.cut_power(bed.hosts[1:2]),
                "a power loss of all hosts": lambda: shop.cut_power(bed.hosts),
            }
        )
        shop.await_green_check()
        with shop.expect_restarts():
            shop.up().ok()


def test_services_keep_their_addresses_with_a_cluster_store(tmp_path):
    # Debian's Compose needs a newer C library than the hosts with Consul have.
    backend = "consul" if OTHER_COMPOSE else "etcd"
    compose = OTHER_COMPOSE or f"{ensure_engine_image('26', print).rootfs}{PLUGIN}"
    with create_bed(backend, tmp_path, hosts=2) as bed:
        variety.load_image(bed, bed.image, bed.image)
        variety.name_by_address(bed)
        for host in bed.hosts:
            bed.do(host.name, f"mkdir -p {Path(PLUGIN).parent}")
            shutil.copy(compose, f"/proc/{host.pid}/root{PLUGIN}")
        shop = Shop(bed, "shop")
        shop.start(backend, stops_first=True)
        shop.assert_outside_dockers_range()
        first = shop.list_addresses()
        report = shop.update()
        assert ("stopped first: " in report, "without downtime" in report) == (True, False)
        assert shop.list_addresses() == first
        shop.survive(
            {
                "the update": lambda: None,
                "a restart": lambda: shop.fab("restart", "web").ok(),
                "containers started by hand": shop.start_strangers,
                "a crash": shop.crash_web,
                "an engine restart": shop.restart_engine,
                "a power loss of the servers' host": lambda: shop.cut_power(bed.hosts[1:]),
            }
        )

        # This engine fixes no address in a subnet that it has chosen itself.
        bed.do("host1", "docker network create -d overlay plain")
        blog, network = Project(bed, "blog"), "networks: {default: {name: plain, external: true}}"
        blog.write(
            {"compose.yaml": f"{SERVER}services: {{app: {{<<: *server, command: sleep 1d}}}}\n{network}\n"}
        )
        blog.up(*blog.place(app=2)).ok()
        assert read_addresses(bed, "host2")["blog-app-1"]
