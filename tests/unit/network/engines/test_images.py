"""Providing and removing a host's images, however their references are spelled."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.core.model import BUSYBOX, OWN_IMAGE
from overweave.deploy.plan import plan_deployment
from overweave.network.engines import python
from overweave.network.engines.images import forget_deployment, provide_images, refuse_missing_archives
from overweave.remote.facts.system.before import Before
from overweave.remote.facts.system.python import PythonFacts
from overweave.remote.steps import Plan, ProvideImage, RemoveImage

DIGEST = f"sha256:{'3a' * 32}"
QUALIFIED_IMAGE = "docker.io/library/busybox:1.36"


def make_site(probe, images, **more):
    fleet = Site(inventory_of(2, backend="swarm", store={}, images={"probe": probe, **more}))
    fleet.boxes["host1"].images = images
    return fleet


@pytest.mark.parametrize(
    ("probe", "listed"),
    [
        (QUALIFIED_IMAGE, "busybox:1.36"),
        ("busybox", "busybox:latest"),
        (f"busybox:1.36@{DIGEST}", f"busybox@{DIGEST}"),
    ],
)
def test_pull_and_removal_recognize_equivalent_image_references(probe, listed):
    facts = make_site(probe, [listed]).facts()
    host = facts.hosts["host1"]
    assert provide_images(facts.fleet, host) == []
    assert [step.image for step in provide_images(facts.fleet, facts.hosts["host2"])] == [probe]
    host = replace(host, before=Before(frozenset(), frozenset(), False))
    steps = forget_deployment(facts.fleet, host)
    assert [step.name for step in steps if isinstance(step, RemoveImage)] == [listed]


def test_archive_is_matched_by_equivalent_image_reference(tmp_path):
    archives = {"busybox:1.36": str(tmp_path / "x.tar")}
    facts = make_site(QUALIFIED_IMAGE, [], archives=archives).facts()
    (step,) = provide_images(facts.fleet, facts.hosts["host1"])
    assert isinstance(step, ProvideImage)
    assert step.archive is not None
    (refused,) = refuse_missing_archives(facts.fleet)
    assert refused.message == f"image archive {tmp_path}/x.tar for busybox:1.36: no such file"


def test_folder_as_image_archive_is_refused_with_tar_hint(tmp_path):
    facts = make_site(QUALIFIED_IMAGE, [], archives={QUALIFIED_IMAGE: str(tmp_path)}).facts()
    (refused,) = refuse_missing_archives(facts.fleet)
    assert str(refused) == (
        f"image archive {tmp_path} for {QUALIFIED_IMAGE}: it is a folder\n"
        "  -> if it has the layout of the OCI, run "
        f"`tar -cf {tmp_path}.tar -C {tmp_path} .`, and name that file in the inventory"
    )


def make_swarm_inventory(count, **images):
    return inventory_of(count, backend="swarm", store={}, images=images)


def list_removed_images(facts, name):
    return [s.name for s in forget_deployment(facts.fleet, facts.hosts[name]) if isinstance(s, RemoveImage)]


def test_fleet_deployed_with_busybox_helper_image_keeps_using_it_until_teardown():
    fleet = make_deployed_site(make_swarm_inventory(2, probe=BUSYBOX))
    fleet.wanted = make_swarm_inventory(2)
    assert not plan_deployment(fleet.facts())
    del fleet.boxes["host2"].containers["overweave-anchor-overweave-host2"]
    (step,) = plan_deployment(fleet.facts()).steps
    assert str(step) == f"run container overweave-anchor-overweave-host2 from {BUSYBOX}"
    assert (
        list_removed_images(fleet.facts(), "host1")
        == list_removed_images(fleet.facts(), "host2")
        == [BUSYBOX]
    )


def test_busybox_pulled_later_by_user_is_neither_run_nor_removed():
    fleet = make_deployed_site(make_swarm_inventory(2))
    fleet.boxes["host1"].images = [*fleet.boxes["host1"].images, BUSYBOX]
    assert not plan_deployment(fleet.facts())
    assert list_removed_images(fleet.facts(), "host1") == [OWN_IMAGE]


def test_changing_helper_image_recreates_its_containers_and_teardown_removes_both_images():
    fleet = make_deployed_site(make_swarm_inventory(1))
    fleet.wanted = make_swarm_inventory(1, probe="busybox:2")
    assert [str(step) for step in plan_deployment(fleet.facts()).steps] == [
        "pull image busybox:2",
        "replace container overweave-anchor-overweave-host1 from busybox:2",
    ]
    fleet.boxes["host1"].images = [OWN_IMAGE, "busybox:2"]
    assert list_removed_images(fleet.facts(), "host1") == ["busybox:2", OWN_IMAGE]


def test_all_hosts_pull_busybox_helper_image_if_python_install_failed_on_any_host():
    fleet = make_deployed_site(make_swarm_inventory(2))

    def facts():
        now = fleet.facts()
        host2 = replace(now.hosts["host2"], python=PythonFacts(missing=True, failed=True))
        return replace(now, hosts={**now.hosts, "host2": host2})

    steps = [(step.host, str(step)) for step in plan_deployment(facts()).steps]
    assert steps == [(name, f"pull image {BUSYBOX}") for name in ("host1", "host2")]
    fleet.boxes["host1"].images = [OWN_IMAGE, BUSYBOX]
    leaving = replace(facts().hosts["host1"], boot=Site(make_swarm_inventory(2)).facts().hosts["host1"].boot)
    last = python.plan_python_removal(
        replace(facts(), hosts={**facts().hosts, "host1": leaving}), ["host1"], Plan()
    )
    assert [str(step) for step in last.steps] == [f"remove image {BUSYBOX}"]
