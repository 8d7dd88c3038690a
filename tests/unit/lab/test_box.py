"""Tests of Vagrant boxes as data: their recipe, their catalog, and when they are rebuilt."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from overweave.core.errors import LabUnavailable, UsageError
from overweave.lab import box, requirements
from overweave.lab import inventory as lab_inventory
from overweave.lab.box_recipe import BOX_RECIPES, LABEL, get_box_recipe
from overweave.lab.image import compute_image_key
from overweave.lab.recipe import RECIPES


def test_every_released_debian_suite_has_vagrant_box_with_docker_packages():
    released = [recipe for recipe in RECIPES.values() if recipe.suite != "forky"]
    assert set(BOX_RECIPES) == {recipe.suite for recipe in released}
    for recipe in released:
        programs = {"consul", "etcd-server", "docker.io", "docker-cli", "busybox-static"} & {*recipe.packages}
        assert programs <= {*BOX_RECIPES[recipe.suite].packages}, "of which its container images are made"


def test_unknown_debian_suite_is_refused():
    with pytest.raises(UsageError) as caught:
        get_box_recipe("jessie")
    assert str(caught.value) == (
        "there is no box for the suite 'jessie'\n  -> take one of bullseye, bookworm, trixie"
    )


def test_grub_and_fstab_use_root_filesystem_label():
    files = BOX_RECIPES["bullseye"].files
    assert f"root=LABEL={LABEL} " in files["/boot/grub/grub.cfg"][1]
    assert files["/etc/fstab"][1].startswith(f"LABEL={LABEL} / ext4 ")


def test_box_disables_password_login_and_ships_no_host_keys():
    recipe = BOX_RECIPES["bullseye"]
    assert "PasswordAuthentication no\n" in recipe.files["/etc/ssh/sshd_config.d/vagrant.conf"][1]
    assert "chpasswd" not in recipe.customize
    assert "rm -f /etc/ssh/ssh_host_*" in recipe.customize
    assert ": > /etc/machine-id" in recipe.customize


def test_vagrant_box_catalog_contains_url_and_checksum():
    catalog = box.catalog("overweave/bullseye", "20261122.1.0", Path("/boxes/a b.box"), "ab" * 32)
    assert catalog == {
        "name": "overweave/bullseye",
        "versions": [
            {
                "version": "20261122.1.0",
                "providers": [
                    {
                        "name": "libvirt",
                        "url": "file:///boxes/a%20b.box",
                        "checksum_type": "sha256",
                        "checksum": "ab" * 32,
                    }
                ],
            }
        ],
    }
    assert box.metadata() == {"provider": "libvirt", "format": "qcow2", "virtual_size": 10}


def test_cached_vagrant_box_is_reused_unless_its_build_definition_changed(tmp_path, monkeypatch):
    monkeypatch.setenv("OVERWEAVE_BOX_CACHE", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path / "empty"))
    cached_box = box.VagrantBox("bookworm")
    assert (cached_box.name, cached_box.folder) == ("overweave/bookworm", tmp_path / "bookworm")
    cached_box.folder.mkdir()
    cached_box.catalog.write_text(json.dumps(box.catalog(cached_box.name, "1.2.3", tmp_path / "x.box", "00")))
    (cached_box.folder / "sum").write_text(
        box.compute_box_checksum(compute_image_key(BOX_RECIPES["bookworm"]))
    )
    assert box.ensure_box("bookworm", pytest.fail) == (cached_box, False)
    assert cached_box.version == "1.2.3"
    (cached_box.folder / "sum").write_text(
        box.compute_box_checksum(compute_image_key(BOX_RECIPES["bullseye"]))
    )
    with pytest.raises(LabUnavailable, match="this machine can't build a box: it lacks the Debian packages"):
        box.ensure_box("bookworm", pytest.fail)
    assert cached_box.version == "1.2.3", "the old one stays till there is a new one"


def test_error_lists_missing_debian_packages_needed_to_build_vagrant_box():
    packages = requirements.list_missing_packages(box.BUILD_PROGRAMS, lambda program: program == "setpriv")
    assert str(requirements.make_requirements_error(root=True, packages=packages, purpose="build a box")) == (
        "this machine can't build a box: it lacks the Debian packages "
        "e2fsprogs, fdisk, grub-common, mmdebstrap, qemu-utils, util-linux\n"
        "  -> apt-get install e2fsprogs fdisk grub-common mmdebstrap qemu-utils util-linux"
    )


def test_container_image_archives_are_rendered_as_images_section_of_inventory():
    assert lab_inventory.images(store="", probe="busybox:1", archives={"busybox:1": Path("/b.tar")}) == (
        'images:\n  probe: "busybox:1"\n  archives:\n    "busybox:1": "/b.tar"\n'
    )
