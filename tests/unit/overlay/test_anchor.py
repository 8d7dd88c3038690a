"""The container that keeps a host in the overlay."""

from __future__ import annotations

from dataclasses import replace

from tests.golden.site import Site
from tests.golden.test_plans import deployed

from overweave.core.model import SPEC_LABEL, Images
from overweave.overlay import anchor
from overweave.overlay.plan import plan_deployment

FLEET, HOST = Site().fleet, Site().facts().hosts["host1"]


def test_an_anchor_restarts_with_its_engine_ends_at_once_and_is_on_the_network_only():
    spec = anchor.spec(FLEET, HOST)
    assert spec["Image"] == "busybox:1.36"
    assert spec["StopSignal"] == "SIGKILL"
    assert spec["HostConfig"] == {
        "NetworkMode": "overweave",
        "RestartPolicy": {"Name": "always"},
        "LogConfig": {"Type": "json-file", "Config": {"max-size": "10m", "max-file": "3"}},
    }
    assert list(spec["NetworkingConfig"]["EndpointsConfig"]) == ["overweave"]


def test_its_digest_changes_with_the_network_and_the_image_and_its_name_with_network_and_host():
    digest = anchor.spec(FLEET, HOST)["Labels"][SPEC_LABEL]
    assert digest == "37234e5c74d1b18d", "anchors of earlier deployments would be made anew"
    others = (
        replace(FLEET, network=replace(FLEET.network, name="blue")),
        replace(FLEET, images=Images("busybox:2")),
    )
    assert digest not in {anchor.spec(other, HOST)["Labels"][SPEC_LABEL] for other in others}
    assert anchor.name(FLEET, "fd00::1") == "overweave-anchor-overweave-fd00--1"


def test_an_anchor_that_other_hosts_can_not_find_by_its_name_is_replaced():
    """Earlier versions gave hosts with long names such anchors."""
    site = deployed()
    box = site.boxes["host2"]
    own = anchor.name(site.fleet, "host2")
    box.containers[f"{own}-{'x' * 40}"] = box.containers.pop(own)
    steps = [str(step) for step in plan_deployment(site.facts()).steps]
    assert steps == [f"run container {own} from busybox:1.36", f"remove container {own}-{'x' * 40}"]


def test_an_anchor_with_the_name_of_an_earlier_inventory_stays():
    site = deployed()
    box = site.boxes["host2"]
    box.containers["overweave-anchor-overweave-10.0.0.12"] = box.containers.pop(
        anchor.name(site.fleet, "host2")
    )
    assert not plan_deployment(site.facts())
