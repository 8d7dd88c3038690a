"""An image has one identity, however its engine spells its settings."""

import json
from types import SimpleNamespace

import pytest

from overweave.agent.model.record_format import make_empty_record
from overweave.agent.model.releases import make_release_tag
from overweave.agent.project.images.identity import digest_content, inspect_image

WRITTEN = {"8080": {}, "53/UDP": {}}
REWRITTEN = {"8080/tcp": {}, "53/udp": {}}
"""What Docker 29 makes of them with overlay2."""


@pytest.fixture
def describe(tmp_path):
    """Return a function that describes an image in a store on disk, with the ports that the engine says."""
    (folder := tmp_path / "image/overlay2/imagedb/content/sha256").mkdir(parents=True)
    (folder / "ab").write_text(json.dumps({"config": {"ExposedPorts": WRITTEN}}))
    return lambda ports: {
        "Id": "sha256:ab",
        "RepoTags": ["app:1"],
        "Architecture": "amd64",
        "RootFS": {"Layers": ["sha256:cd"]},
        "Config": {"ExposedPorts": ports},
        "GraphDriver": {"Name": "overlay2", "Data": {"UpperDir": f"{tmp_path}/overlay2/ef/diff"}},
    }


def identify(image, recorded=""):
    record = make_empty_record()
    record["history"]["running"] = {"app": {"images": {"": [recorded]}}}
    project = SimpleNamespace(name="shop", record=record, engine={"/images/app:1/json": image})
    return inspect_image(project, "app:1").content


def test_rewritten_ports_give_the_identity_that_other_engines_have_recorded(describe):
    recorded = digest_content(describe(WRITTEN))
    assert identify(describe(REWRITTEN)) == identify(describe(WRITTEN)) == recorded


def test_identity_that_was_recorded_with_rewritten_ports_stays(describe):
    recorded = digest_content(image := describe(REWRITTEN))
    assert identify(image, recorded) == recorded
    assert identify(image | {"RepoTags": [make_release_tag("shop", recorded)]}) == recorded
