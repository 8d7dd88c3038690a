"""A lab image's cache key depends on its whole recipe and on nothing else."""

from __future__ import annotations

from dataclasses import replace

import pytest

from overweave.core.errors import UsageError
from overweave.lab.image import compute_image_key
from overweave.lab.recipe import RECIPES, get_recipe


def test_identical_host_image_definitions_have_same_cache_key():
    assert compute_image_key(get_recipe("20.10-consul")) == compute_image_key(
        replace(RECIPES["20.10-consul"])
    )
    suite, digits = compute_image_key(get_recipe("20.10-consul")).split("-")
    assert suite == "bullseye"
    assert len(digits) == 12
    assert set(digits) <= set("0123456789abcdef")


@pytest.mark.parametrize(
    "change",
    [
        {"suite": "bookworm"},
        {"packages": ("systemd",)},
        {"customize": "true\n"},
        {"files": {**RECIPES["20.10-consul"].files, "/etc/motd": (0o644, "hello\n")}},
        {"files": {name: (0o600, text) for name, (_, text) in RECIPES["20.10-consul"].files.items()}},
    ],
    ids=lambda change: next(iter(change)),
)
def test_any_change_to_host_image_definition_changes_its_cache_key(change):
    assert compute_image_key(replace(RECIPES["20.10-consul"], **change)) != compute_image_key(
        RECIPES["20.10-consul"]
    )


def test_unknown_docker_version_for_lab_hosts_is_refused():
    with pytest.raises(UsageError) as caught:
        get_recipe("1.9")
    assert str(caught.value) == (
        "there is no engine '1.9' for lab hosts\n"
        "  -> choose from 20.10-consul, 20.10-etcd, 26, 28, or name a folder with dockerd; "
        "separate several with commas"
    )


def test_each_docker_variant_for_lab_hosts_comes_from_different_debian_release():
    suites = [compute_image_key(get_recipe(engine)).split("-")[0] for engine in RECIPES]
    assert suites == ["bullseye", "bookworm", "trixie", "forky"]
