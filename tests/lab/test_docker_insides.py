"""A running engine is as Overweave assumes. One that differs fails the case that names the assumption."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from tests.lab import docker_insides
from tests.lab.marks import CURRENT
from tests.lab.swarms import create_swarm_bed

from overweave.agent.model.docker_insides import DATA_ROOT, OWN_CONTAINERD_ROOT
from overweave.core.engine_versions import FIRST_SWARM_WITH_NFTABLES, parse_docker_version
from overweave.lab.waiting import wait_for
from overweave.remote.facts.system import disks

pytestmark = pytest.mark.lab

FURNISH = """\
systemd-run -q --unit link-events -p StandardOutput=file:/root/link-events ip -o monitor link
docker info -f '{{.Swarm.ControlAvailable}}' | grep -q true || docker swarm init --advertise-addr ADDRESS
until docker network inspect docker_gwbridge > /dev/null 2>&1; do sleep 0.2; done
docker network create -d overlay --attachable back
docker network create -o com.docker.network.bridge.enable_icc=false apart
docker run -d --name server --network back --restart on-failure:3 -p 8080:80 IMAGE httpd -f
docker run --name crashed IMAGE false || :
"""
NEWEST_SETTINGS = {"firewall-backend": "nftables", "features": {"embedded-containerd": True}}
USE_NEWEST_SETTINGS = f"""\
docker save IMAGE > /root/image.tar; systemctl stop docker.socket docker
systemctl mask --now containerd; mv /usr/bin/containerd /root; iptables -P FORWARD ACCEPT
echo '{json.dumps(NEWEST_SETTINGS)}' > /etc/docker/daemon.json
systemctl start docker; docker load < /root/image.tar
"""


def run_script(bed, name, script):
    return bed.do(name, script.replace("IMAGE", bed.image).replace("ADDRESS", bed.lab.host(name).address))


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    """host1 is a swarm of its own, with Docker's default settings."""
    with create_swarm_bed(CURRENT, tmp_path_factory.mktemp("insides")) as bed:
        run_script(bed, "host1", FURNISH)
        yield bed


@pytest.fixture(scope="module")
def newest(hosts):
    """host2 and host3 are a deployed swarm with a service, with nftables and without containerd's program."""
    version = hosts.do("host2", "docker version -f '{{.Server.Version}}'")
    if parse_docker_version(version) < FIRST_SWARM_WITH_NFTABLES:
        pytest.skip("needs OVERWEAVE_TEST_ENGINE with Docker 29.10 or later")
    wanted = hosts.wanted()
    del wanted["hosts"]["host1"]
    hosts.write(hosts.inventory.name, wanted)
    for name in wanted["hosts"]:
        run_script(hosts, name, USE_NEWEST_SETTINGS)
    hosts.deploy().ok()
    run_script(hosts, "host2", FURNISH)
    service = "--name web --network back --mode global -p 8000:80 --no-resolve-image IMAGE httpd -f"
    run_script(hosts, "host2", f"docker service create -q {service}")
    tasks = "docker exec server nslookup tasks.web | grep -c ^Name || :"
    wait_for(lambda: int(hosts.do("host2", tasks)) == 2, 30, "both tasks")
    return hosts


DEFAULT_CASES = docker_insides.ON_EVERY_ENGINE | docker_insides.WITH_DEFAULT_SETTINGS


@pytest.mark.parametrize("assumption", DEFAULT_CASES)
def test_engine_is_as_assumed(hosts, assumption):
    hosts.do("host1", docker_insides.PRELUDE + DEFAULT_CASES[assumption])


@pytest.fixture(scope="module")
def dockerd(hosts):
    path = hosts.do("host1", "command -v dockerd").strip()
    return Path(f"/proc/{hosts.hosts[0].pid}/root{path}").read_bytes()


@pytest.mark.parametrize(
    ("source", "text"), [(source, text) for source, texts in docker_insides.TEXTS.items() for text in texts]
)
def test_dockerd_has_the_text(dockerd, source, text):
    is_there = text.encode() in dockerd
    assert is_there, f"{source} looks for it"


@pytest.mark.parametrize("assumption", docker_insides.WITH_NFTABLES_AND_CONTAINERD_INSIDE)
def test_engine_with_nftables_and_containerd_inside_is_as_assumed(newest, assumption):
    newest.do(
        "host2", docker_insides.PRELUDE + docker_insides.WITH_NFTABLES_AND_CONTAINERD_INSIDE[assumption]
    )


@pytest.mark.parametrize("words", ["doctor", "check", "prove-services", "trace server web"])
def test_swarm_with_nftables_and_containerd_inside_is_green(newest, words):
    ran = newest.fab(*words.split()).ok()
    assert "IPVS" not in ran.out
    assert "could be read" not in ran.out


def test_room_for_images_is_measured_where_the_containerd_inside_keeps_them(newest):
    question = disks.question(DATA_ROOT, in_containerd=True)
    printed = newest.lab.host("host2").run(question.queries[0].words).stdout
    assert printed.splitlines()[0] == f"{DATA_ROOT}/{OWN_CONTAINERD_ROOT}"
