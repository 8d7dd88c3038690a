"""`check`, the monitor and `trace` beside a stock nginx, which remembers its server's address."""

from __future__ import annotations

import json

import pytest
from tests.lab.differential.clients import IMAGE
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.remedies import await_metric, find_commands, list_errors
from tests.lab.test_up import load_clients

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
NGINX = "events {} http { server { listen 80; location / { proxy_pass http://SERVER:8000; } } }"
SERVE = "httpd -f -p 8000 -h /www"
CALL = "while :; do timeout 1 wget -qO /dev/null http://127.0.0.1/cgi-bin/who; sleep 0.5; done"
SITE = f"""\
services:
  web:
    image: {IMAGE}
    command: {SERVE}
    environment: {{V: "${{V}}"}}
    healthcheck: {{test: "wget -qO- http://127.0.0.1:8000/cgi-bin/who", interval: 2s}}
  nginx:
    image: {IMAGE}
    command: [sh, -c, "nginx -c /nginx.conf && {CALL}"]
    volumes: ["./nginx.conf:/nginx.conf:ro"]
    depends_on: [web]
"""
NETWORK, PROXY = "site_default", "site-nginx-1"


def read_address(site, number, container):
    return site.on(
        number, f"docker inspect -f '{{{{.NetworkSettings.Networks.{NETWORK}.IPAddress}}}}' {container}"
    ).strip()


def await_page(site, proxy):
    fetch = f"docker exec {proxy} timeout 2 wget -qO- http://127.0.0.1/cgi-bin/who || :"
    wait_for(lambda: "sees" in site.on(1, fetch), 60, f"a page through {proxy}")


def check(site):
    return json.loads(site.bed.run("check", *site.hosts, "--json", "-").out)


def assert_green(site):
    report = check(site)
    assert report["healthy"], (report["findings"], report["failures"])
    assert not [f for f in report["findings"] if f["check"] == "containers.calls" and f["severity"] != "note"]
    await_metric(site.bed, "host1", r"healthy\S+ 1")


def await_cure(site, proxy, address):
    """Wait until the monitor and `check` name the client, and return the command that `check` prints."""
    labels = f'check="containers.calls",network="{NETWORK}",container="{proxy}".*target="{address}:8000"'
    await_metric(site.bed, "host1", f"probe_failed.*{labels}")
    report = check(site)
    (found,) = (finding for finding in list_errors(report) if finding["check"] == "containers.calls")
    print(found, report["seconds"])
    assert found["seen"].startswith(f"{proxy} keeps calling {address}:8000")
    (command,) = find_commands(found["fix"])
    return command


def move_server_of_no_project(site):
    """Start the successor first, so that it gets another address."""
    run = f"docker run -d --network {NETWORK} --network-alias api --name NAME {IMAGE} {SERVE}"
    site.on(2, run.replace("NAME", "api-1"))
    site.on(1, f"echo '{NGINX.replace('SERVER', 'api')}' > /root/edge.conf")
    start = f"until nginx -c /nginx.conf; do sleep 1; done; {CALL}"
    options = f"--network {NETWORK} --name edge -v /root/edge.conf:/nginx.conf"
    site.on(1, f"docker run -d {options} {IMAGE} sh -c '{start}'")
    for old, new in (("api-1", "api-2"), ("api-2", "api-3")):
        await_page(site, "edge")
        address = read_address(site, 2, old)
        site.on(2, f"{run.replace('NAME', new)}; docker rm -f {old}")
        command = await_cure(site, "edge", address)
        assert command == "docker restart edge"
        # A reload leaves the calls in the kernel's table.
        site.on(1, command if old == "api-2" else "docker exec edge nginx -c /nginx.conf -s reload")
        await_page(site, "edge")
        assert_green(site)
    site.on(1, "docker rm -f edge")
    site.on(2, "docker rm -f api-3")


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_client_of_a_vacant_address_is_named_until_it_is_cured(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        load_clients(bed)
        site = Project(bed, "site")
        site.write({"nginx.conf": NGINX.replace("SERVER", "web"), ".env": "V=1\n"})
        (site.folder / "compose.yaml").write_text(SITE)
        site.up(f"--backend={backend}", "--monitor", *site.place(nginx=1, web=2)).ok()
        await_page(site, PROXY)
        print(bed.do("host1", "systemd-analyze security overweave-monitor | tail -1"))
        move_server_of_no_project(site)
