"""Tests that a host's images are compared by their names, in whatever way people write them."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import deployed

from overweave.core.model import BUSYBOX, OWN_IMAGE
from overweave.overlay import python
from overweave.overlay.images import forget_deployment, missing_archives, provide_images
from overweave.overlay.plan import plan_deployment
from overweave.remote.facts.before import Before
from overweave.remote.facts.python import Python
from overweave.remote.steps import Plan, ProvideImage, RemoveImage

DIGEST = f"sha256:{'3a' * 32}"
LONG = "docker.io/library/busybox:1.36"


def site(probe, images, **more):
    fleet = Site(inventory_of(2, backend="swarm", store={}, images={"probe": probe, **more}))
    fleet.boxes["host1"].images = images
    return fleet


@pytest.mark.parametrize(
    ("probe", "listed"),
    [
        (LONG, "busybox:1.36"),
        ("busybox", "busybox:latest"),
        (f"busybox:1.36@{DIGEST}", f"busybox@{DIGEST}"),
    ],
)
def test_an_image_that_is_there_is_not_brought_again_and_is_removed_after_all(probe, listed):
    facts = site(probe, [listed]).facts()
    host = facts.hosts["host1"]
    assert provide_images(facts.fleet, host) == []
    assert [step.image for step in provide_images(facts.fleet, facts.hosts["host2"])] == [probe]
    host = replace(host, before=Before(frozenset(), frozenset(), False))
    steps = forget_deployment(facts.fleet, host)
    assert [step.name for step in steps if isinstance(step, RemoveImage)] == [listed]


def test_the_archive_of_an_image_has_another_of_its_names(tmp_path):
    archives = {"busybox:1.36": str(tmp_path / "x.tar")}
    facts = site(LONG, [], archives=archives).facts()
    (step,) = provide_images(facts.fleet, facts.hosts["host1"])
    assert isinstance(step, ProvideImage)
    assert step.archive is not None
    (refused,) = missing_archives(facts.fleet)
    assert refused.message == f"image archive {tmp_path}/x.tar for busybox:1.36: no such file"


def test_a_folder_with_an_oci_layout_is_to_be_packed(tmp_path):
    facts = site(LONG, [], archives={LONG: str(tmp_path)}).facts()
    (refused,) = missing_archives(facts.fleet)
    assert str(refused) == (
        f"image archive {tmp_path} for {LONG}: it is a folder\n  -> if it has the layout of the OCI, run "
        f"`tar -cf {tmp_path}.tar -C {tmp_path} .`, and name that file in the inventory"
    )


def swarm(count, **images):
    return inventory_of(count, backend="swarm", store={}, images=images)


def removed(facts, name):
    return [s.name for s in forget_deployment(facts.fleet, facts.hosts[name]) if isinstance(s, RemoveImage)]


def test_hosts_keep_the_busybox_of_an_earlier_version_until_the_end():
    fleet = deployed(swarm(2, probe=BUSYBOX))
    fleet.wanted = swarm(2)
    assert not plan_deployment(fleet.facts())
    del fleet.boxes["host2"].containers["overweave-anchor-overweave-host2"]
    (step,) = plan_deployment(fleet.facts()).steps
    assert str(step) == f"run container overweave-anchor-overweave-host2 from {BUSYBOX}"
    assert removed(fleet.facts(), "host1") == removed(fleet.facts(), "host2") == [BUSYBOX]


def test_a_busybox_that_the_user_pulls_later_is_neither_run_nor_removed():
    fleet = deployed(swarm(2))
    fleet.boxes["host1"].images = [*fleet.boxes["host1"].images, BUSYBOX]
    assert not plan_deployment(fleet.facts())
    assert removed(fleet.facts(), "host1") == [OWN_IMAGE]


def test_an_image_that_is_named_later_replaces_the_anchors_and_both_are_removed():
    fleet = deployed(swarm(1))
    fleet.wanted = swarm(1, probe="busybox:2")
    assert [str(step) for step in plan_deployment(fleet.facts()).steps] == [
        "pull image busybox:2",
        "replace container overweave-anchor-overweave-host1 from busybox:2",
    ]
    fleet.boxes["host1"].images = [OWN_IMAGE, "busybox:2"]
    assert removed(fleet.facts(), "host1") == ["busybox:2", OWN_IMAGE]


def test_all_hosts_get_and_lose_busybox_if_one_can_not_get_python():
    fleet = deployed(swarm(2))

    def facts():
        now = fleet.facts()
        host2 = replace(now.hosts["host2"], python=Python(missing=True, failed=True))
        return replace(now, hosts={**now.hosts, "host2": host2})

    steps = [(step.host, str(step)) for step in plan_deployment(facts()).steps]
    assert steps == [(name, f"pull image {BUSYBOX}") for name in ("host1", "host2")]
    fleet.boxes["host1"].images = [OWN_IMAGE, BUSYBOX]
    leaving = replace(facts().hosts["host1"], boot=Site(swarm(2)).facts().hosts["host1"].boot)
    last = python.remove(replace(facts(), hosts={**facts().hosts, "host1": leaving}), ["host1"], Plan())
    assert [str(step) for step in last.steps] == [f"remove image {BUSYBOX}"]
