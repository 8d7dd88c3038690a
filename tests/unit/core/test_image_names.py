"""Tests the one name under which engines list an image."""

from __future__ import annotations

import pytest

from overweave.core.image_names import normalise_image_name
from overweave.core.model import ImageArchive, Images

DIGEST = f"sha256:{'3a' * 32}"


@pytest.mark.parametrize(
    ("image", "listed"),
    [
        ("busybox", "busybox:latest"),
        ("busybox:1.36", "busybox:1.36"),
        ("library/busybox", "busybox:latest"),
        ("docker.io/busybox:1.36", "busybox:1.36"),
        ("docker.io/library/busybox:1.36", "busybox:1.36"),
        ("index.docker.io/hashicorp/consul:1.15.4", "hashicorp/consul:1.15.4"),
        ("docker.io/library/a/b", "library/a/b:latest"),
        ("registry:5000/team/consul", "registry:5000/team/consul:latest"),
        ("registry:5000/team/consul:1", "registry:5000/team/consul:1"),
        ("quay.io/library/busybox:1", "quay.io/library/busybox:1"),
        (f"docker.io/library/busybox@{DIGEST}", f"busybox@{DIGEST}"),
        (f"registry:5000/busybox:1.36@{DIGEST}", f"registry:5000/busybox@{DIGEST}"),
    ],
)
def test_image_name_is_normalized_to_form_listed_by_engine(image, listed):
    assert normalise_image_name(image) == listed
    assert normalise_image_name(listed) == listed


def test_archive_is_found_by_equivalent_image_name(tmp_path):
    archive = ImageArchive(tmp_path / "x.tar")
    images = Images("busybox", {"docker.io/library/busybox:latest": archive})
    assert images.find_archive(images.probe) is archive
    assert images.find_archive("busybox:1.36") is None
