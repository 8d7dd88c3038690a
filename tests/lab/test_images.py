"""Hosts that have no image. The only registries are on their own loopback."""

from __future__ import annotations

import gzip
import json
import tarfile
from pathlib import Path

import pytest
from tests.contract.oci import make_tar, write_oci_layout
from tests.lab import swarms
from tests.lab.bed import open_bed
from tests.lab.host_state import diff_persistent_state
from tests.lab.marks import on_current
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.test_without_python import OFFER_PYTHON, REMOVE_PYTHON

from overweave.core.model import BUSYBOX, OWN_IMAGE
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
HOSTS = ("host1", "host2", "host3")
REGISTRY_IMAGE = "127.0.0.1:5000/busybox:1"
BLOCK_DOCKER_HUB = "echo 127.0.0.1 registry-1.docker.io >> /etc/hosts"
ENABLE_CONTAINERD_SNAPSHOTTER = """\
echo '{"features": {"containerd-snapshotter": true}}' > /etc/docker/daemon.json
systemctl stop docker containerd
# A lab host's root is an overlay, which can't hold another.
mountpoint -q /var/lib/containerd || mount -t tmpfs tmpfs /var/lib/containerd
systemctl start containerd docker
docker info | grep -q containerd.snapshotter
"""
# As RHEL's coreutils-single: a script for a multi-call binary.
INSTALL_MULTI_CALL_SLEEP = (
    "printf '#!/bin/busybox sleep\\n' > /usr/local/bin/gnusleep; chmod +x /usr/local/bin/gnusleep"
)


def list_image_tags(bed, name):
    return bed.do(name, "docker images --format '{{.Repository}}:{{.Tag}}'").split()


def extract_rootfs_tar(bed, archive=None):
    """Write a tar of the files of the lab's busybox image, and return its path."""
    path = bed.folder / "tree.tar"
    with tarfile.open(archive or bed.wanted()["images"]["archives"][bed.image]) as tar:
        (saved,) = json.load(tar.extractfile("manifest.json"))
        path.write_bytes(gzip.decompress(tar.extractfile(saved["Layers"][0]).read()))
    return path


def write_images_inventory(bed, **images):
    return bed.write("images.yml", bed.wanted() | {"images": images})


def find_image_errors(bed, inventory):
    """Return preflight's errors about images, by host."""
    ran = bed.fab("preflight", "--json", "-", inventory=inventory)
    found = [f for f in json.loads(ran.out)["findings"] if f["severity"] == "error"]
    assert ran.status == (4 if found else 0), ran
    assert all(finding["check"].startswith("images.") for finding in found), found
    return {finding["host"]: finding for finding in found}


def assert_services_answer(bed, inventory):
    """Assert that services answer on the paths that need no IPVS, which not every kernel has."""
    ran = bed.fab("prove-services", inventory=inventory)
    rows = [line.split() for line in ran.out.splitlines() if line.startswith(HOSTS)]
    assert [(row[1], row[3]) for row in rows] == [("ok", "ok")] * 3, ran


def create_bed(folder, *engines):
    return open_bed(create_fresh_lab(f"s{SLOT}", 3, f"{swarms.LAN}.0/24", list(engines)), folder)


@pytest.mark.long
@on_current
def test_hosts_without_probe_image_build_their_own(bare):
    before, inventory = bare.state(), write_images_inventory(bare)
    assert ALL_PAIRS_GREEN in bare.deploy(inventory=inventory).ok().out
    bare.do("host2", "docker image prune --all --force")
    assert [list_image_tags(bare, name) for name in HOSTS] == [[OWN_IMAGE]] * 3
    assert bare.deploy(inventory=inventory).ok().out == NOTHING_TO_DO
    bare.fab("destroy-overlay", "--yes", inventory=inventory).ok()
    assert diff_persistent_state(before, bare.state()) == []


@pytest.mark.long
def test_connectivity_proofs_need_no_user_supplied_image_on_mixed_docker_versions(tmp_path):
    with create_bed(tmp_path, "28", "26", "20.10-consul") as bed:
        inventory = bed.write("i.yml", bed.wanted() | {"backend": "swarm", "store": {}, "images": {}})
        bed.do("host1", ENABLE_CONTAINERD_SNAPSHOTTER)
        bed.do("host2", INSTALL_MULTI_CALL_SLEEP)
        before = bed.state()
        assert ALL_PAIRS_GREEN in bed.deploy(inventory=inventory).ok().out
        assert (
            ALL_PAIRS_GREEN in bed.fab("validate-overlay", "--new-containers", inventory=inventory).ok().out
        )
        assert_services_answer(bed, inventory)

        bed.do("host3", "docker rm -f overweave-anchor-overweave-host3; docker image prune --all --force")
        assert ALL_PAIRS_GREEN in bed.fab("validate-overlay", inventory=inventory).ok().out
        assert list_image_tags(bed, "host3") == []
        assert ALL_PAIRS_GREEN in bed.deploy(inventory=inventory).ok().out
        bed.fab("destroy-overlay", "--yes", inventory=inventory).ok()
        assert diff_persistent_state(before, bed.state()) == []


@pytest.mark.long
@on_current
@pytest.mark.parametrize("form", ["saved", "layout"])
def test_wrong_architecture_archive_is_refused_before_any_change(bare, form):
    path = write_oci_layout(bare.folder / "other.tar", "s390x").path
    if form == "saved":
        manifest = json.dumps([{"Config": "c", "RepoTags": ["other:1"], "Layers": []}]).encode()
        path.write_bytes(make_tar({"manifest.json": manifest, "c": b'{"architecture": "s390x"}'}))
    before, inventory = (
        bare.state(),
        write_images_inventory(bare, probe="other:1", archives={"other:1": str(path)}),
    )
    found = find_image_errors(bare, inventory)
    assert tuple(found) == HOSTS
    assert f"image archive {path} has other:1 for s390x, and the host needs " in found["host2"]["seen"]
    assert bare.deploy(inventory=inventory).status == 4
    assert bare.state() == before


def start_registry(bed, name, architecture, archive=None):
    host = bed.lab.host(name)
    for path in (Path(__file__).with_name("registry.py"), extract_rootfs_tar(bed, archive)):
        assert host.run(("sh", "-c", f"cat > /root/{path.name}"), stdin=path.read_bytes()).ok
    bed.do(name, f"systemd-run -u registry python3 /root/registry.py 5000 /root/tree.tar {architecture}")
    wait_for(lambda: host.run(("curl", "-s", "127.0.0.1:5000/v2/")).ok, 30, "the registry")


@pytest.mark.long
def test_preflight_passes_only_if_every_host_can_pull_the_named_image(tmp_path):
    with create_bed(tmp_path, "28", "26", "20.10-consul") as bed:
        swarm = bed.wanted() | {"backend": "swarm", "store": {}}
        inventory = bed.write("i.yml", swarm | {"images": {"probe": REGISTRY_IMAGE}})
        native_architecture = "$(docker version -f '{{.Server.Arch}}')"
        start_registry(bed, "host1", native_architecture)
        start_registry(bed, "host2", "s390x")
        before, found = bed.state(), find_image_errors(bed, inventory)
        checks = {host: finding["check"] for host, finding in found.items()}
        assert checks == {"host2": "images.architecture", "host3": "images.pull"}
        assert "connection refused" in found["host3"]["seen"]
        assert bed.deploy(inventory=inventory).status == 4
        assert bed.state() == before

        bed.do("host2", "systemctl stop registry")
        for name in HOSTS[1:]:
            start_registry(bed, name, native_architecture)
        other_tag = bed.write("j.yml", swarm | {"images": {"probe": f"{REGISTRY_IMAGE}0"}})
        assert tuple(find_image_errors(bed, other_tag)) == HOSTS
        assert ALL_PAIRS_GREEN in bed.deploy(inventory=inventory).ok().out
        assert [list_image_tags(bed, name) for name in HOSTS] == [[REGISTRY_IMAGE]] * 3


@pytest.mark.long
def test_preflight_reports_missing_store_image_and_missing_tar(bare):
    bare.do("host2", "mv /bin/tar /bin/tar.away")
    bare.undo.append(lambda: bare.do("host2", "mv /bin/tar.away /bin/tar"))
    store = bare.wanted()["store"] | {"image": "127.0.0.1:5000/consul:1.8.7", "servers": 1}
    found = find_image_errors(bare, bare.write("i.yml", bare.wanted() | {"store": store, "images": {}}))
    assert {host: f["check"] for host, f in found.items()} == {
        "host1": "images.pull",
        "host2": "images.tools",
    }
    assert found["host1"]["seen"].startswith(
        f"image {store['image']} is neither on the host nor in an archive"
    )


@pytest.mark.long
def test_busybox_is_required_only_if_host_cannot_install_python(tmp_path):
    with create_bed(tmp_path, "28") as bed:
        inventory = write_images_inventory(bed)
        for name in HOSTS:
            bed.do(name, BLOCK_DOCKER_HUB)
        bed.do("host2", OFFER_PYTHON)
        bed.do("host2", REMOVE_PYTHON)
        assert find_image_errors(bed, inventory) == {}

        bed.do("host3", REMOVE_PYTHON)
        before, found = bed.state(), find_image_errors(bed, inventory)
        assert tuple(found) == HOSTS
        assert found["host1"]["fix"].startswith("install Python 3.8 or later on host3, so that")
        assert bed.deploy(inventory=inventory).status == 4
        assert bed.state() == before

        # As if they had pulled it.
        tree = extract_rootfs_tar(bed).read_bytes()
        for host in bed.hosts:
            assert host.run(("docker", "import", "-", BUSYBOX), stdin=tree).ok
        assert ALL_PAIRS_GREEN in bed.deploy(inventory=inventory).ok().out
        assert bed.deploy(inventory=inventory).ok().out == NOTHING_TO_DO
        assert (
            ALL_PAIRS_GREEN in bed.fab("validate-overlay", "--new-containers", inventory=inventory).ok().out
        )
        assert_services_answer(bed, inventory)
