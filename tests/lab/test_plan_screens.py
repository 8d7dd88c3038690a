"""What the plans of `up` look like on real hosts."""

from __future__ import annotations

import json
import re

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed
from tests.large_project import PLACES, describe_files, require_two_screens

pytestmark = pytest.mark.lab

SINGLE_HOST = """\
networks: {default: {ipam: {config: [{subnet: 172.28.0.0/24}]}}}
services:
  db: {<<: *server, networks: {default: {ipv4_address: 172.28.0.5}}}
  backup: {<<: *server, network_mode: host, environment: [DB=172.28.0.5]}
  cron: {<<: *server, volumes: ["/var/run/docker.sock:/var/run/docker.sock"]}
"""


@pytest.fixture
def hosts(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        yield bed


def preview(project, *words):
    """Return the words of a plan. In a pipe, a warning stays on one line, so that it can be searched for."""
    text = project.up("--dry-run", *words).ok().out
    print(text)
    require_two_screens(re.sub(r"(?m)^(warning| +fix): .*", "", text))
    return " ".join(text.split())


def test_plans_of_20_services_fit_two_screens(hosts):
    shop = Project(hosts, "shop")
    shop.write(describe_files(1, hosts.image, is_built=True))
    first = preview(shop, *shop.place(**PLACES))
    assert ("create a swarm" in first, "create overlay network shop_back" in first) == (True, True)
    assert "record the placement" in shop.up("--dry-run", "-v", *shop.place(**PLACES)).ok().out
    require_two_screens(shop.up(*shop.place(**PLACES), seconds=600).ok().out)
    shop.write(describe_files(2, hosts.image, is_built=True))
    update = preview(shop)
    assert ("shop-scheduler-1" in update, "proxy (it publishes a fixed port)" in update) == (True, True)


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
