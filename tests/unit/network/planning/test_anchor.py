"""The container that keeps a host in the overlay."""

from __future__ import annotations

from dataclasses import replace

from tests.golden.site import Site
from tests.golden.test_plans import make_deployed_site

from overweave.core.model import SPEC_LABEL, Images
from overweave.deploy.plan import plan_deployment
from overweave.network.planning import anchor

FLEET, HOST = Site().fleet, Site().facts().hosts["host1"]


def test_idle_anchor_container_has_restart_always_sigkill_stop_signal_and_only_overlay():
    spec = anchor.build_anchor_spec(FLEET, HOST)
    assert spec["Image"] == "busybox:1.36"
    assert spec["StopSignal"] == "SIGKILL"
    assert spec["HostConfig"] == {
        "NetworkMode": "overweave",
        "RestartPolicy": {"Name": "always"},
        "LogConfig": {"Type": "json-file", "Config": {"max-size": "10m", "max-file": "3"}},
    }
    assert list(spec["NetworkingConfig"]["EndpointsConfig"]) == ["overweave"]


def test_config_hash_of_idle_anchor_container_is_stable_until_network_or_image_changes():
    digest = anchor.build_anchor_spec(FLEET, HOST)["Labels"][SPEC_LABEL]
    assert digest == "37234e5c74d1b18d", "anchors of earlier deployments would be made anew"
    others = (
        replace(FLEET, network=replace(FLEET.network, name="blue")),
        replace(FLEET, images=Images("busybox:2")),
    )
    assert digest not in {anchor.build_anchor_spec(other, HOST)["Labels"][SPEC_LABEL] for other in others}
    assert anchor.make_anchor_name(FLEET, "fd00::1") == "overweave-anchor-overweave-fd00--1"


def test_idle_anchor_container_with_name_too_long_for_dns_is_replaced():
    """Earlier versions gave hosts with long names such anchors."""
    site = make_deployed_site()
    box = site.boxes["host2"]
    anchor_name = anchor.make_anchor_name(site.fleet, "host2")
    box.containers[f"{anchor_name}-{'x' * 40}"] = box.containers.pop(anchor_name)
    steps = [str(step) for step in plan_deployment(site.facts()).steps]
    assert steps == [
        f"run container {anchor_name} from busybox:1.36",
        f"remove container {anchor_name}-{'x' * 40}",
    ]


def test_idle_anchor_container_is_not_recreated_when_its_host_is_renamed():
    site = make_deployed_site()
    box = site.boxes["host2"]
    box.containers["overweave-anchor-overweave-10.0.0.12"] = box.containers.pop(
        anchor.make_anchor_name(site.fleet, "host2")
    )
    assert not plan_deployment(site.facts())
