"""Hosts that have no image. The only registries are on their own loopback."""

from __future__ import annotations

import gzip
import json
import tarfile
from pathlib import Path

import pytest
from tests.contract.oci import layout, tar_of
from tests.lab import swarms
from tests.lab.bed import GREEN, NOTHING_TO_DO, SLOT, bed_of, differences, fresh
from tests.lab.marks import on_current
from tests.lab.test_without_python import NO_PYTHON, OFFER_PYTHON

from overweave.core.model import BUSYBOX, OWN_IMAGE
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
HOSTS = ("host1", "host2", "host3")
IN_REGISTRY = "127.0.0.1:5000/busybox:1"
NO_HUB = "echo 127.0.0.1 registry-1.docker.io >> /etc/hosts"
CONTAINERD = """\
echo '{"features": {"containerd-snapshotter": true}}' > /etc/docker/daemon.json
systemctl stop docker containerd
# A lab host's root is an overlay, which can't hold another.
mount -t tmpfs tmpfs /var/lib/containerd
systemctl start containerd docker
docker info | grep -q containerd.snapshotter
"""
# As RHEL's coreutils-single: a script for a multi-call binary.
MULTI_CALL = "printf '#!/bin/busybox sleep\\n' > /usr/local/bin/gnusleep; chmod +x /usr/local/bin/gnusleep"


def tags(bed, name):
    return bed.do(name, "docker images --format '{{.Repository}}:{{.Tag}}'").split()


def root_file_system(bed):
    """A tar of the files of the lab's busybox."""
    path = bed.folder / "tree.tar"
    with tarfile.open(bed.wanted()["images"]["archives"][bed.image]) as tar:
        (saved,) = json.load(tar.extractfile("manifest.json"))
        path.write_bytes(gzip.decompress(tar.extractfile(saved["Layers"][0]).read()))
    return path


def with_images(bed, **images):
    return bed.write("images.yml", bed.wanted() | {"images": images})


def errors(bed, inventory):
    """What preflight refuses about images, by host."""
    ran = bed.fab("preflight", "--json", "-", inventory=inventory)
    found = [f for f in json.loads(ran.out)["findings"] if f["severity"] == "error"]
    assert ran.status == (4 if found else 0), ran
    assert all(finding["check"].startswith("images.") for finding in found), found
    return {finding["host"]: finding for finding in found}


def services_answer(bed, inventory):
    """Only on the paths that need no IPVS, which not every kernel has."""
    ran = bed.fab("prove-services", inventory=inventory)
    rows = [line.split() for line in ran.out.splitlines() if line.startswith(HOSTS)]
    assert [(row[1], row[3]) for row in rows] == [("ok", "ok")] * 3, ran


def new_hosts(folder, *engines):
    return bed_of(fresh(f"s{SLOT}", 3, f"{swarms.LAN}.0/24", list(engines)), folder)


@on_current
def test_hosts_without_an_image_make_their_own(bare):
    before, inventory = bare.state(), with_images(bare)
    assert GREEN in bare.deploy(inventory=inventory).ok().out
    bare.do("host2", "docker image prune --all --force")
    assert [tags(bare, name) for name in HOSTS] == [[OWN_IMAGE]] * 3
    assert bare.deploy(inventory=inventory).ok().out == NOTHING_TO_DO
    bare.fab("destroy-overlay", "--yes", inventory=inventory).ok()
    assert differences(before, bare.state()) == []


@pytest.mark.long
def test_every_proof_runs_without_an_image_on_a_mix_of_engines(tmp_path):
    with new_hosts(tmp_path, "28", "26", "20.10-consul") as bed:
        inventory = bed.write("i.yml", bed.wanted() | {"backend": "swarm", "store": {}, "images": {}})
        bed.do("host1", CONTAINERD)
        bed.do("host2", MULTI_CALL)
        before = bed.state()
        assert GREEN in bed.deploy(inventory=inventory).ok().out
        assert GREEN in bed.fab("validate-overlay", "--new-containers", inventory=inventory).ok().out
        services_answer(bed, inventory)

        bed.do("host3", "docker rm -f overweave-anchor-overweave-host3; docker image prune --all --force")
        assert GREEN in bed.fab("validate-overlay", inventory=inventory).ok().out
        assert tags(bed, "host3") == []
        assert GREEN in bed.deploy(inventory=inventory).ok().out
        bed.fab("destroy-overlay", "--yes", inventory=inventory).ok()
        assert differences(before, bed.state()) == []


@pytest.mark.long
@on_current
@pytest.mark.parametrize("form", ["saved", "layout"])
def test_an_archive_of_another_architecture_is_refused_before_any_change(bare, form):
    path = layout(bare.folder / "other.tar", "s390x").path
    if form == "saved":
        manifest = json.dumps([{"Config": "c", "RepoTags": ["other:1"], "Layers": []}]).encode()
        path.write_bytes(tar_of({"manifest.json": manifest, "c": b'{"architecture": "s390x"}'}))
    before, inventory = bare.state(), with_images(bare, probe="other:1", archives={"other:1": str(path)})
    found = errors(bare, inventory)
    assert tuple(found) == HOSTS
    assert f"image archive {path} has other:1 for s390x, and the host needs " in found["host2"]["seen"]
    assert bare.deploy(inventory=inventory).status == 4
    assert bare.state() == before


def serve(bed, name, architecture):
    host = bed.lab.host(name)
    for path in (Path(__file__).with_name("registry.py"), root_file_system(bed)):
        assert host.run(("sh", "-c", f"cat > /root/{path.name}"), stdin=path.read_bytes()).ok
    bed.do(name, f"systemd-run -u registry python3 /root/registry.py 5000 /root/tree.tar {architecture}")
    wait_for(lambda: host.run(("curl", "-s", "127.0.0.1:5000/v2/")).ok, 30, "the registry")


@pytest.mark.long
def test_preflight_passes_only_if_every_host_can_pull_the_named_image(tmp_path):
    with new_hosts(tmp_path, "28", "26", "20.10-consul") as bed:
        swarm = bed.wanted() | {"backend": "swarm", "store": {}}
        inventory = bed.write("i.yml", swarm | {"images": {"probe": IN_REGISTRY}})
        own = "$(docker version -f '{{.Server.Arch}}')"
        serve(bed, "host1", own)
        serve(bed, "host2", "s390x")
        before, found = bed.state(), errors(bed, inventory)
        checks = {host: finding["check"] for host, finding in found.items()}
        assert checks == {"host2": "images.architecture", "host3": "images.pull"}
        assert "connection refused" in found["host3"]["seen"]
        assert bed.deploy(inventory=inventory).status == 4
        assert bed.state() == before

        bed.do("host2", "systemctl stop registry")
        for name in HOSTS[1:]:
            serve(bed, name, own)
        other_tag = bed.write("j.yml", swarm | {"images": {"probe": f"{IN_REGISTRY}0"}})
        assert tuple(errors(bed, other_tag)) == HOSTS
        assert GREEN in bed.deploy(inventory=inventory).ok().out
        assert [tags(bed, name) for name in HOSTS] == [[IN_REGISTRY]] * 3


@pytest.mark.long
def test_preflight_finds_that_the_store_has_no_image_and_that_a_tool_is_missing(bare):
    bare.do("host2", "mv /bin/tar /bin/tar.away")
    bare.undo.append(lambda: bare.do("host2", "mv /bin/tar.away /bin/tar"))
    store = bare.wanted()["store"] | {"image": "127.0.0.1:5000/consul:1.8.7", "servers": 1}
    found = errors(bare, bare.write("i.yml", bare.wanted() | {"store": store, "images": {}}))
    assert {host: f["check"] for host, f in found.items()} == {
        "host1": "images.pull",
        "host2": "images.tools",
    }
    assert found["host1"]["seen"].startswith(
        f"image {store['image']} is neither on the host nor in an archive"
    )


@pytest.mark.long
def test_only_a_host_that_can_not_get_python_makes_busybox_necessary(tmp_path):
    with new_hosts(tmp_path, "28") as bed:
        inventory = with_images(bed)
        for name in HOSTS:
            bed.do(name, NO_HUB)
        bed.do("host2", OFFER_PYTHON)
        bed.do("host2", NO_PYTHON)
        assert errors(bed, inventory) == {}

        bed.do("host3", NO_PYTHON)
        before, found = bed.state(), errors(bed, inventory)
        assert tuple(found) == HOSTS
        assert found["host1"]["fix"].startswith("install Python 3.8 or later on host3, so that")
        assert bed.deploy(inventory=inventory).status == 4
        assert bed.state() == before

        # As if they had pulled it.
        tree = root_file_system(bed).read_bytes()
        for host in bed.hosts:
            assert host.run(("docker", "import", "-", BUSYBOX), stdin=tree).ok
        assert GREEN in bed.deploy(inventory=inventory).ok().out
        assert bed.deploy(inventory=inventory).ok().out == NOTHING_TO_DO
        assert GREEN in bed.fab("validate-overlay", "--new-containers", inventory=inventory).ok().out
        services_answer(bed, inventory)
