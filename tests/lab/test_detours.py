"""Debian's HAProxy and nginx remember one replica, and the monitors lead them to another while it fails."""

from __future__ import annotations

import time

import pytest
from tests.lab import drill
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.projects import create_project_bed
from tests.lab.swarms import create_swarm_bed
from tests.lab.test_addresses import Site
from tests.lab.test_up import load_clients

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

FILES = f"""\
services:
  web:
    image: {clients.IMAGE}
    restart: always
    stop_signal: KILL
    command: sh -c 'hostname > /www/index.html; exec httpd -f -p 8000 -h /www'
    healthcheck: {{test: "[ ! -e /tmp/sick ]", interval: 2s, retries: 1}}
  proxy:
    image: {clients.IMAGE}
    restart: always
    stop_signal: KILL
    depends_on: {{web: {{condition: service_healthy}}}}
    command: sh -c 'nginx -c /nginx.conf; exec haproxy -f /haproxy.cfg'
    configs: [{{source: nginx, target: /nginx.conf}}, {{source: haproxy, target: /haproxy.cfg}}]
configs:
  nginx:
    content: |
      user root root; pid /tmp/pid; error_log stderr; events {{}}
      http {{
        access_log off; client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp;
        uwsgi_temp_path /tmp; scgi_temp_path /tmp;
        server {{ listen 80; location / {{ proxy_pass http://web:8000; }} }}
      }}
  haproxy:
    content: |
      global
        maxconn 100
      listen web
        mode http
        bind :81
        timeout connect 5s
        timeout client 30s
        timeout server 30s
        server web web:8000 check
"""
CALL = "timeout 2 wget -qO-"
FETCH = "for p in 80 81; do timeout 1 wget -qO- 127.0.0.1:$p || echo lost; done"


class Shop(Site):
    """The proxies on hosts 1 and 3 know only the replica on host 2. Host 3 has a second one."""

    def start(self, backend):
        self.write({"compose.yaml": FILES})
        self.up(f"--backend={backend}", *self.place(proxy=13, web=2)).ok()
        with self.expect_restarts("web@3"):
            self.up(*self.place(web=23)).ok()
        self.pages = {n: self.on(n, "docker exec shop-web-1 hostname").strip() for n in (2, 3)}

    def is_served(self, proxy, replica):
        pages = self.on(proxy, f"docker exec shop-proxy-1 sh -c '{FETCH}'").split()
        return pages == [self.pages[replica]] * 2

    def await_replica(self, event, replica, proxies=(1, 3), seconds=60):
        """Wait until both programs on these hosts get the page of the replica on another."""
        began = time.monotonic()
        wait_for(lambda: all(self.is_served(n, replica) for n in proxies), seconds, f"web@{replica}: {event}")
        print(f"{event}: {time.monotonic() - began:.1f} s")


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_stock_proxies_are_led_to_a_serving_replica_and_back(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        load_clients(bed)
        (shop := Shop(bed, "shop")).start(backend)
        shop.await_replica("at first", 2)

        shop.on(2, "docker exec shop-web-1 touch /tmp/sick")
        shop.await_replica("unhealthy", 3)
        assert "is not healthy; its clients are led to" in shop.on(1, "journalctl -u overweave-monitor")
        found = shop.list_errors(("error", "warning"))
        assert {check for check in found if check.startswith("addresses.")} == {"addresses.detour"}

        shop.on(1, "systemctl kill -s KILL overweave-monitor; systemctl stop overweave-monitor")
        shop.await_replica("the monitor is killed", 2, [1])
        assert shop.is_served(3, 3)
        shop.on(1, "systemctl start overweave-monitor")
        shop.on(2, "docker exec shop-web-1 rm /tmp/sick")
        shop.await_replica("healthy again", 2)

        faults.cut_off_peers(bed.hosts[2], *(str(host.address) for host in bed.hosts[:2]))
        shop.await_replica("the proxy's host is cut off", 3, [3])
        assert shop.is_served(1, 2)
        seen = " ".join(shop.fab("check").out.split())
        assert all(
            f"has lost {name} on {bed.hosts[2].address} (cut off)" in seen for name in ("web", "proxy")
        ), seen
        assert "the clients of shop/proxy" not in seen
        faults.clear_faults(bed.hosts[2])
        shop.await_replica("it is connected again", 2, seconds=180)

        drill.power_off_hosts(bed.hosts[1:2])
        shop.await_replica("power loss", 3)
        faults.power_on(bed.hosts[1])
        shop.await_replica("the host is back", 2, seconds=240)

        # An application may mean the replica that it calls, also one without a mount.
        shop.on(1, f"docker run -d --name app --network shop_default {clients.IMAGE} nc -ll -p 7")
        call = f"docker exec app {CALL} {shop.read_address(2, 'web')}:8000 2> /dev/null || :"
        assert shop.on(1, call).strip() == shop.pages[2]
        shop.up(*shop.place(web=3)).ok()
        shop.await_replica("the replica has left its host", 3)
        assert shop.on(1, call) == ""


NGINX = FILES[FILES.index("configs:\n  nginx") : FILES.index("  haproxy:\n")]
MIXED = f"""\
x-base: &base {{image: {clients.IMAGE}, restart: always, stop_signal: KILL}}
x-nginx: &nginx {{<<: *base, depends_on: [web], configs: [{{source: nginx, target: /nginx.conf}}]}}
services:
  web:
    <<: *base
    command: sh -c 'hostname > /www/index.html; nc -ll -p 7 -e cat & exec httpd -f -p 8000 -h /www'
    volumes: ["uploads:/uploads"]
  proxy: {{<<: *nginx, command: [nginx, -c, /nginx.conf, -g, "daemon off;"]}}
  pod: {{<<: *nginx, command: [nginx, -c, /nginx.conf, -g, "daemon off;"]}}
  hub:
    <<: *base
    network_mode: service:pod
    command: [socat, "TCP-LISTEN:9,fork", "SYSTEM:{CALL} $$SOCAT_PEERADDR/cgi-bin/who"]
  node:
    <<: *base
    depends_on: [hub]
    environment: [V]
    healthcheck: {{test: "socat -u TCP:pod:9 - | grep $$(hostname)", interval: 1s, retries: 15}}
volumes: {{uploads: }}
{NGINX}"""


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_only_a_proxy_is_led_to_another_replica_and_a_hub_calls_a_new_node_back(tmp_path, backend):
    """The pod has nginx, too, but shares its namespace with the hub."""
    with create_swarm_bed(CURRENT, tmp_path) as bed:
        load_clients(bed)
        (shop := Site(bed, "shop")).write({"compose.yaml": MIXED, ".env": "V=1"})
        places = {"proxy": "host1", "pod": "host1", "node": "host3", "web": "host2,host3"}
        entry = {"file": str(shop.folder), "members": [{"except": ["web"]}], "place": places}
        bed.write(bed.inventory.name, bed.wanted() | {"backend": backend, "compose": [entry]})
        bed.fab("up", "--yes").ok()
        shop.write({".env": "V=2"})
        said = " ".join(bed.fab("up", "--yes", "--drain=1", "--timeout=40").ok().out.split())
        assert "detours around a failed replica of web: for node (httpd), proxy (nginx) " in said
        assert "updated without downtime: node" in said

        lost, stand_in = shop.read_address(2, "web"), shop.on(3, "docker exec shop-web-1 hostname").strip()

        def call_lost(client):
            return shop.on(1, f"docker exec shop-{client}-1 {CALL} {lost}:8000 2> /dev/null || :").strip()

        shop.in_proxy(f"touch /tmp/in; tail -f /tmp/in | nc {lost} 7 > /tmp/out", "--detach")
        wait_for(lambda: shop.in_proxy("echo before >> /tmp/in; cat /tmp/out || :"), 30, "a connection")
        others = [str(bed.hosts[n].address) for n in (0, 2)]
        faults.cut_off_peers(bed.hosts[1], *others)
        wait_for(lambda: call_lost("proxy") == stand_in, 60, "the detour")
        shop.in_proxy("echo during >> /tmp/in")
        assert call_lost("hub") == ""
        faults.clear_faults(bed.hosts[1])
        wait_for(lambda: "during" in shop.in_proxy("cat /tmp/out"), 60, "the open connection to go on")

        faults.cut_off_peers(bed.hosts[1], *others)
        began = time.monotonic()
        script = "echo lost >> /tmp/in; grep -c :0007.01 /proc/net/tcp || :"
        wait_for(lambda: shop.in_proxy(script).strip() == "0", 150, "the open connection's end")
        print(f"reset after {time.monotonic() - began:.0f} s")
