"""What real Compose and Docker make of a project, and of containers with two networks."""

from __future__ import annotations

import json

import pytest
from tests.lab import variety
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project
from tests.lab.remedies import list_errors
from tests.lab.swarms import create_swarm_bed, run_idle_container
from tests.lab.test_replacing import ONLY_KNOWN_BRIDGES, await_ping

pytestmark = pytest.mark.lab

MACS = {"odd_default": "02:42:ac:11:65:43", "odd_back": "02:42:ac:11:65:44"}
SYSCTL = {"com.docker.network.endpoint.sysctls": "net.ipv4.conf.IFNAME.log_martians=1"}
ODD = f"""{SERVER.replace("/www", "/etc")}\
services:
  web:
    <<: *server
    command: httpd -f -h /etc -r "a\\.b" && echo never
    environment: {{DEBUG: True, RATIO: 1.0, UMASK: 0022}}
    labels: {{enabled: True}}
    ports: [{{target: 80, published: 8080, protocol: TCP}}]
  fixed:
    <<: *server
    networks:
      default: {{mac_address: "{MACS["odd_default"]}"}}
      back: {{mac_address: "{MACS["odd_back"]}", driver_opts: {json.dumps(SYSCTL)}}}
  reader:
    <<: *server
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
networks: {{back: }}
"""
ASK_AS_READER = """pid=$(docker inspect -f '{{.State.Pid}}' $(docker ps -qf name=odd-reader))
curl -fsm 5 --unix-socket /proc/$pid/root/var/run/docker.sock http://localhost/_ping || echo dead"""


@pytest.fixture(params=["swarm", "routed"])
def backend(request):
    return request.param


@pytest.fixture
def bed(tmp_path, backend):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"backend": backend})
        yield bed


def check_dead_socket_is_mended(odd):
    assert odd.on(1, ASK_AS_READER) == "OK"
    odd.on(1, "systemctl restart docker.socket docker")
    assert odd.on(1, ASK_AS_READER) == "dead\n"
    (found,) = list_errors(json.loads(odd.bed.run("check", *odd.hosts, "--json", "-", seconds=600).out))
    assert "has a dead socket at /var/run/docker.sock" in found["seen"]
    odd.type(*found["fix"].split("`")[1].split()[1:], *odd.hosts, "--yes", seconds=600).ok()
    assert odd.on(1, ASK_AS_READER) == "OK"


def test_adoption_reads_a_project_as_compose_does_and_a_dead_socket_is_mended(bed, backend):
    variety.name_by_address(bed)
    odd = Project(bed, "odd")
    odd.write({"compose.yaml": ODD})
    script = "mkdir /opt/odd; cd /opt/odd; cat > compose.yaml; touch .env; docker compose up -d"
    if has_live_restore := backend == "routed":  # A swarm forbids it.
        odd.on(1, """echo '{"live-restore": true}' > /etc/docker/daemon.json; systemctl reload docker""")
    started = bed.hosts[0].run(("sh", "-ec", script), stdin=(odd.folder / "compose.yaml").read_bytes())
    assert started.ok, started

    adopted = odd.up(f"--backend={backend}", "--force-recreate", seconds=900).ok()
    assert not [word for word in ("web changes", "web loses", "web gets") if word in adopted.out]
    with odd.expect_restarts():
        odd.up(seconds=600).ok()

    odd.fab("rollback", "--yes", seconds=600).ok()
    (fixed,) = json.loads(odd.on(1, "docker inspect $(docker ps -qf name=odd-fixed)"))
    endpoints = fixed["NetworkSettings"]["Networks"]
    assert "compose.adopted.yaml" in fixed["Config"]["Labels"]["com.docker.compose.project.config_files"]
    assert {name: endpoint["MacAddress"] for name, endpoint in endpoints.items()} == MACS
    assert endpoints["odd_back"]["DriverOpts"] == SYSCTL
    if has_live_restore:
        check_dead_socket_is_mended(odd)


def test_containers_with_two_replaced_networks_come_back_after_a_failure_and_then_move(bed):
    bed.deploy(seconds=600).ok()
    bed.do("host2", "docker network create front; docker network create back")
    for first, second in (("front", "back"), ("back", "front")):
        run_idle_container(bed, "host2", f"of-{first}", f"--network {first}")
        bed.do("host2", f"docker network connect {second} of-{first}")
    adopt = ("apply-networks", "--external", "front", "--external", "back", "--replace", "--yes")

    def ping_on_both_networks():
        for network in ("front", "back"):
            await_ping(bed, "host2", "of-front", f"of-back.{network}")
            await_ping(bed, "host2", "of-back", f"of-front.{network}")

    bed.do("host2", ONLY_KNOWN_BRIDGES)
    failed = bed.fab(*adopt, seconds=600)
    assert "cuts off the containers on host2" in failed.said, failed
    assert "changes rolled back on host1, host2" in failed.said, failed
    ping_on_both_networks()
    bed.do("host2", "nft delete table inet own")
    bed.fab(*adopt, seconds=600).ok()
    ping_on_both_networks()
