"""A fleet in the middle of an upgrade: no two engines alike, and one overlay across them. Users start
containers on it as docs/containers.md says."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest
from tests.harness.engines import ENGINE_FOLDER, choose_engines, read_current_version
from tests.lab.bed import CHECKOUT, open_bed
from tests.lab.host_state import diff_full_state, diff_persistent_state
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.pages import parse_page_steps
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.core.errors import DeadlineExceeded, LabUnavailable
from overweave.lab import Lab, faults
from overweave.lab.image import ensure_engine_image
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
ENGINES = ("20.10-consul", "20.10-etcd", "26", "28")
LAB_NAME = f"e{SLOT}"
PAGE = (CHECKOUT / "docs/containers.md").read_text()
IMAGE = "busybox:1.36"
"""The image that docs/containers.md uses."""


@pytest.fixture
def mixed(tmp_path_factory):
    lab = create_fresh_lab(LAB_NAME, hosts=len(ENGINES), subnet=f"10.98.{70 + SLOT}.0/24", engines=ENGINES)
    with open_bed(lab, tmp_path_factory.mktemp("engines")) as bed:
        bed.make_clean()
        bed.write(bed.inventory.name, bed.wanted() | {"network": {"name": "kamal"}})
        yield bed


def list_documented_commands(section):
    """Return the commands in a section of docs/containers.md, each with its host."""
    text = PAGE.partition(f"\n## {section}\n")[2].partition("\n## ")[0]
    return [(step.host, step.command.replace("overweave", "kamal")) for step in parse_page_steps(text)]


def retry_until_success(bed, host, command):
    """Repeat a command until it succeeds, and return its output.

    A person who types the commands is slower than a container starts, and needs no retry.
    """
    results = []

    def done():
        results[:] = [bed.lab.host(host).run(("sh", "-c", f"cd /root; {command}"))]
        return results[0].ok

    try:
        wait_for(done, 15, command)
    except DeadlineExceeded:
        raise AssertionError(f"{host}: {command}: {results[0].output}") from None
    return results[0].stdout


def check_swarm_is_chosen(mixed):
    versions = {host.name: mixed.at(host.name).version()["Version"] for host in mixed.hosts}
    newest = versions.pop("host4")
    assert newest.startswith(read_current_version()), "of a Debian that still changes"
    assert versions == {"host1": "20.10.5+dfsg1", "host2": "20.10.24+dfsg1", "host3": "26.1.5+dfsg1"}
    listed = [line.split() for line in mixed.fab("lab.list").ok().out.splitlines()]
    assert [line[1:3] for line in listed if line[0] == LAB_NAME] == [
        ["host1", "20.10-consul"],
        ["host2", "20.10-etcd"],
        ["host3", "26"],
        ["host4", *choose_engines(["28"])],
    ]
    output = mixed.fab("backends").ok().out
    assert "auto: swarm, for host2 has Docker 20.10.24+dfsg1, built without Consul, and 2 more" in output, (
        output
    )
    before = mixed.state()
    refused = mixed.deploy("--backend", "consul")
    assert refused.status == 4
    assert refused.said == (
        "overweave: host2: this Docker 20.10.24+dfsg1 was built without Consul, as Debian 12's is\n"
        "  -> use etcd or the engines' own swarm instead: `--backend etcd` or `--backend swarm`\n"
        "host3: Docker 26.1.5+dfsg1 has no cluster store: it was removed after 20.10\n"
        "  -> use the engines' own swarm instead: `--backend swarm`\n"
        f"host4: Docker {newest} has no cluster store: it was removed after 20.10\n"
        "  -> use the engines' own swarm instead: `--backend swarm`"
    )
    assert diff_full_state(before, mixed.state()) == []


def check_table_of_engines_in_the_manual(mixed):
    """Compare the manual's engine table with `overweave backends`. The Consul and etcd tests and the next
    step supply the proofs."""
    hosts = json.loads(mixed.fab("backends", "--json", "-").ok().out)["hosts"]
    lines = (CHECKOUT / "docs/backends.md").read_text().partition("backend_matrix.py")[2].splitlines()
    rows = {line.split("|")[1].strip(" `"): line.split("|")[2:-1] for line in lines if line.startswith("| ")}
    listed, running = (
        [name.split()[1] for name in rows.pop("")],
        [h["engine"].partition("+")[0] for h in hosts],
    )
    # A folder's engine stands in the last column's place, and must carry the same backends.
    assert listed == (running[:-1] + listed[-1:] if ENGINE_FOLDER else running)
    carried = {backend: [cell.strip() == "proven" for cell in row] for backend, row in rows.items()}
    assert carried == {
        **{kind: [kind not in h["cannot"] for h in hosts] for kind in ("consul", "etcd", "swarm", "routed")},
        "zookeeper": [False] * len(hosts),
        "macvlan": [True] * len(hosts),
    }


def deploy_in_place_of_kamals_bridge(mixed):
    """Replace the local network that Kamal has created on each host with the overlay."""
    (image,) = (name for name in mixed.wanted()["images"]["archives"] if name.startswith("busybox:"))
    archive = Path(mixed.wanted()["images"]["archives"][image]).read_bytes()
    for host in mixed.hosts:
        assert host.run(("docker", "load"), stdin=archive).ok
        mixed.do(host.name, f"docker tag {image} {IMAGE}; docker rmi {image}; docker network create kamal")
        mixed.do(host.name, RUN_PROXY)
    before = mixed.pids()
    (_, leave), (_, come_back) = list_documented_commands("With Kamal")
    for host in mixed.hosts:
        mixed.do(host.name, f"cd /root; {leave}")
    ran = mixed.deploy("--backend", "auto", "--replace-network").ok()
    why = "host2 has Docker 20.10.24+dfsg1, built without Consul, and 2 more"
    assert f"the overlay uses Docker's own swarm mode: {why}" in ran.err
    assert "12 of 12 directed pairs green on kamal" in ran.out
    for host in mixed.hosts:
        mixed.do(host.name, f"cd /root; {come_back}")
    assert mixed.pids() == before, "no engine restarts"
    state = mixed.state()
    assert mixed.deploy().ok().out == NOTHING_TO_DO
    assert diff_full_state(state, mixed.state()) == []


RUN = "docker run --detach --restart unless-stopped --network kamal"
RUN_PROXY = f"{RUN} --name kamal-proxy {IMAGE} sleep 1d"
RUN_APP = f"{RUN} --name shop-web-1a2b {IMAGE} httpd -f -h /etc"
RUN_ACCESSORY = f"{RUN} --name shop-db {IMAGE} sleep 1d"


def run_kamals_commands(mixed):
    """Run the commands that Kamal 2 sends to servers: all hosts have the proxy, and two have the app."""
    for host in mixed.hosts:
        found = host.run(("docker", "network", "create", "kamal"))
        assert (found.ok, "already exists" in found.stderr) == (False, True), "the words that Kamal looks for"
    mixed.do("host1", RUN_ACCESSORY)
    for name in ("host2", "host4"):
        mixed.do(name, RUN_APP)
        app = mixed.do(name, "docker ps --quiet --filter name=shop-web").strip()
        assert (
            retry_until_success(mixed, name, f"docker exec kamal-proxy wget -q -O - http://{app}/hostname")
            == f"{app}\n"
        )
        retry_until_success(mixed, name, "docker exec shop-web-1a2b ping -c 1 shop-db")


def run_compose_project_on_two_hosts(mixed):
    file = re.findall(r"^```yaml\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
    lab_hosts = {"host1": "host4", "host2": "host3"}
    for name in lab_hosts.values():
        mixed.do(name, f"cat > /root/compose.yml <<'END'\n{file[0].replace('overweave', 'kamal')}\nEND")
    *start, (client_host, request) = list_documented_commands("With Docker Compose")
    for name, command in start:
        mixed.do(lab_hosts[name], f"cd /root; {command}")
    api = mixed.do(lab_hosts["host1"], "docker ps --quiet --filter name=shop-api").strip()
    assert retry_until_success(mixed, lab_hosts[client_host], request) == f"{api}\n"
    # In a swarm the same service may run on both.
    mixed.do(lab_hosts["host2"], "cd /root; docker compose up -d shop-api")
    count_addresses = "docker compose exec shop-client nslookup shop-api | grep -c ^Address.*10.211"
    wait_for(
        lambda: retry_until_success(mixed, lab_hosts["host2"], count_addresses) == "2\n", 15, "two addresses"
    )


def destroy_without_a_trace(mixed):
    for host in mixed.hosts:
        users = "docker ps -aq --filter name=shop --filter name=kamal-proxy"
        mixed.do(host.name, f"docker rm -f $({users}); docker rmi {IMAGE}")
    mixed.fab("destroy-overlay", "--yes").ok()
    assert diff_persistent_state(mixed.pristine, mixed.state()) == []


def test_overlay_across_four_engine_versions_supports_kamal_and_compose(mixed):
    check_swarm_is_chosen(mixed)
    check_table_of_engines_in_the_manual(mixed)
    deploy_in_place_of_kamals_bridge(mixed)
    run_kamals_commands(mixed)
    run_compose_project_on_two_hosts(mixed)
    destroy_without_a_trace(mixed)


@pytest.mark.long
def test_engine_from_a_folder_outlasts_the_folder_a_power_loss_and_growth(tmp_path):
    folder, subnet = tmp_path / "docker", f"10.98.{70 + SLOT}.0/24"
    folder.mkdir()
    (folder / "dockerd").write_bytes(b"\x7fELF for another processor")
    with pytest.raises(LabUnavailable, match="must be built for Linux and this machine's processor"):
        Lab.up(LAB_NAME, hosts=1, subnet=subnet, engines=[str(folder)])
    shutil.copy(ensure_engine_image("26", print).rootfs / "usr/sbin/dockerd", folder)
    lab = create_fresh_lab(LAB_NAME, hosts=1, subnet=subnet, engines=[str(folder)], like=["debian", "fresh"])
    with open_bed(lab, tmp_path) as bed:
        shutil.rmtree(folder)
        faults.power_off(lab.hosts[0])
        bed.lab = Lab.up(LAB_NAME, hosts=2)
        bed.do("host2", "apt-get update; apt-get install -y docker.io docker-cli; systemctl start docker")
        for name in ("host1", "host2"):
            versions = bed.do(name, "docker version -f '{{.Server.Version}} {{.Client.Version}}'")
            assert re.match(r"26\.\S+ 28\.", versions)
            assert bed.do(name, "stat -f -c %T /var/lib/containerd") != "overlayfs\n"
