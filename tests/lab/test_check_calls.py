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


def find_web(site, number=2):
    return site.on(number, "docker ps -f name=site-web --format '{{.Names}}'").strip()


def trace(site, *words):
    return site.bed.run("trace", *site.hosts, "nginx", *words)


def update_and_trace(site):
    former = read_address(site, 2, find_web(site))
    site.write({".env": "V=2\n"})
    site.up().ok()
    web = find_web(site)
    present = read_address(site, 2, web)
    assert f"{former} is translated to {present}, {web} on" in trace(site, "web").ok().out
    report = json.loads(trace(site, former, "--port=8000", "--capture", "--json", "-").ok().out)
    assert (report["there"]["address"], report["port"]["ok"]) == (present, True)
    assert [(one["address"], one["target"]) for one in report["translations"]] == [(former, present)]
    vacant = trace(site, f"{former.rpartition('.')[0]}.200")
    assert (vacant.status, "no path" in vacant.out) == (1, True)

    # Without a health check, the service stops first. The client's calls meanwhile are in vain.
    (site.folder / "compose.yaml").write_text(SITE.replace("healthcheck:", "x-unused:"))
    for places in ((), site.place(web=3)):
        said = site.up(*places).ok().out
        assert "keeps calling" not in said
    await_page(site, PROXY)
    assert_green(site)


def recreate_by_hand(site):
    """Compose knows nothing of the pin, so Docker chooses another address."""
    site.on(1, f"docker exec {PROXY} nginx -c /nginx.conf -s reload")
    address = read_address(site, 3, find_web(site, 3))
    site.on(3, "docker compose up -d --force-recreate --no-deps web")
    assert await_cure(site, PROXY, address) == "overweave repair"
    site.bed.run("repair", *site.hosts, "--yes").ok()
    await_page(site, PROXY)
    assert_green(site)


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_client_of_a_vacant_address_is_named_until_it_is_cured(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        load_clients(bed)
        site = Project(bed, "site")
        site.write({"nginx.conf": NGINX.replace("SERVER", "web"), ".env": "V=1\n"})
        (site.folder / "compose.yaml").write_text(SITE)
        site.up(f"--backend={backend}", "--monitor", *site.place(nginx=1, web=2)).ok()
        await_page(site, PROXY)
        update_and_trace(site)
        recreate_by_hand(site)
        move_server_of_no_project(site)
