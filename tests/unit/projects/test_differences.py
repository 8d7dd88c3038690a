"""The warnings of `up` about what works only while a project is on one host."""

import pytest
from tests.unit.inventory.test_compose import MAIN
from tests.unit.inventory.test_compose_notes import FIXED
from tests.unit.projects.test_up_plan import make_host, plan_for_states, read_files

from overweave.checks.doctor.proxies import find_proxy_problems
from overweave.inventory.load import parse_fleet
from overweave.projects.planning.obstacles import check_gateway_ports
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.fleet import FleetFacts

SOCKET = "/var/run/docker.sock"


def list_socket_fixes(folder, image, hosts, more=""):
    text = f"""\
services:
  tool: {{image: {image}, volumes: ['{SOCKET}:{SOCKET}:ro', {more}]}}
  web: {{image: x}}
volumes: {{data: }}
"""
    states, wishes = {"a": make_host(), "b": make_host()}, {"tool": [*hosts], "web": ["b"]}
    plan = plan_for_states(read_files(folder, {MAIN: text}), states, wishes=wishes)
    return [finding.fix for finding in plan.warnings if finding.check == "placement.socket"]


@pytest.mark.parametrize(
    ("image", "hosts", "count"), [("cron", "a", 1), ("cron", "ab", 0), ("cron", "b", 0), ("traefik", "a", 0)]
)
def test_socket_of_a_service_that_is_no_proxy_is_warned_of_if_it_misses_a_host(tmp_path, image, hosts, count):
    fixes = list_socket_fixes(tmp_path, image, hosts)
    assert [fix.split("`")[1] for fix in fixes] == ["--place myshop/tool=a,b"] * count


def test_service_with_data_gets_no_option_that_would_be_refused(tmp_path):
    (fix,) = list_socket_fixes(tmp_path, "shipper", "a", "'data:/positions'")
    assert "--place" not in fix


@pytest.mark.parametrize(
    ("service", "backend", "severities"),
    [
        ("network_mode: host, command: call 172.28.0.5", "swarm", ["warning"]),
        ("network_mode: host, command: call 172.28.0.5", "routed", []),
        ("networks: [back], ports: ['172.28.0.1:80:80']", "swarm", ["error"]),
        ("networks: [back], ports: ['172.28.0.1:80:80']", "routed", ["warning"]),
    ],
)
def test_need_for_the_hosts_address_is_judged_by_the_backend(tmp_path, service, backend, severities):
    bundle = read_files(tmp_path, {MAIN: f"{FIXED}  app: {{image: x, {service}}}"})
    facts = FleetFacts(parse_fleet(f"{{hosts: [a, b], backend: {backend}}}"), {})
    findings = check_gateway_ports(bundle, {"app": ["a"], "db": ["b"]}, facts)
    assert ([finding.severity for finding in findings], bundle.notes) == (severities, [])


def test_image_that_is_built_from_traefik_counts_as_a_proxy():
    proxy = Container("edge", "shop-edge", True, {"org.opencontainers.image.title": "Traefik"}, socket=SOCKET)
    web = Container("web", "x", True, {"traefik.enable": "true"})
    assert [finding.check for finding in find_proxy_problems([("a", proxy), ("b", web)])] == ["proxy.socket"]
