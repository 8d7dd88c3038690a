"""A swarm keeps a network for a container that has left it, because its engine never releases the
attachment."""

from __future__ import annotations

from contextlib import closing

import pytest
from tests.lab.marks import CURRENT
from tests.lab.swarms import create_swarm_bed, extract_suggested_commands, run_idle_container
from tests.lab.test_conformance import assert_nothing_is_left

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
SUBNET, ADDRESS = "10.77.0.0/24", "10.77.0.77"
REJECT_MANAGER = "OUTPUT -p tcp --dport 2377 -j REJECT --reject-with tcp-reset"


@pytest.fixture
def swarm(tmp_path):
    """Deploy a manager and a worker, with the further overlay `side`."""
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        networks = {"side": {"driver": "overlay", "subnets": [SUBNET]}}
        bed.write(bed.inventory.name, bed.wanted() | {"networks": networks})
        bed.deploy().ok()
        bed.fab("apply-networks", "--yes").ok()
        yield bed


def list_attachment_states(bed, container):
    with closing(bed.at("host1")) as engine:
        tasks = engine.tasks(filters={"runtime": "attachment"})
    return [
        t["Status"]["State"] for t in tasks if t["Spec"]["NetworkAttachmentSpec"]["ContainerID"] == container
    ]


def get_container_id(bed, name):
    return bed.do("host2", f"docker inspect -f '{{{{.Id}}}}' {name}").strip()


@pytest.mark.long
def test_destroy_dissolves_swarm_despite_stale_attachments(swarm):
    # The engine refuses this container only after the swarm has attached it, and forgets to detach it.
    run_idle_container(swarm, "host2", "late", "--network host")
    container = get_container_id(swarm, "late")
    for network in ("overweave", "side"):
        swarm.do("host2", f"! docker network connect {network} late")
    wait_for(lambda: list_attachment_states(swarm, container) == ["running"] * 2, 30, "stale attachments")
    swarm.do("host2", "docker rm -f late")

    ran = swarm.fab("destroy-overlay", "--yes").ok()
    for network in ("overweave", "side"):
        assert f"Docker on host2 holds network {network} for a container that has left" in ran.err
    assert_nothing_is_left(swarm, ("host1", "host2"))


@pytest.mark.long
def test_network_removal_names_the_engine_to_restart_after_timed_out_attachment(swarm):
    # As after a quick reboot: the attachment times out, here for a taken address, and so does its release.
    run_idle_container(swarm, "host1", "holder", f"--network side --ip {ADDRESS}")
    run_idle_container(swarm, "host2", "late", "")
    container = get_container_id(swarm, "late")
    swarm.do("host2", f"systemd-run --unit connect docker network connect --ip {ADDRESS} side late")
    wait_for(lambda: list_attachment_states(swarm, container), 30, "the request for the attachment")
    swarm.do("host2", f"iptables -I {REJECT_MANAGER}")
    wait_for(lambda: "failed" in swarm.do("host2", "systemctl is-active connect || :"), 90, "the timeouts")
    swarm.do("host2", f"iptables -D {REJECT_MANAGER}; docker rm -f late")
    swarm.do("host1", "docker rm -f holder")
    wait_for(lambda: list_attachment_states(swarm, container) == ["starting"], 90, "the stuck attachment")

    swarm.write(swarm.inventory.name, swarm.wanted() | {"networks": {}})
    failed = swarm.fab("apply-networks", "--yes")
    assert "Docker on host2 holds network side for a container that has left, so it" in failed.said, failed
    (remedy,) = extract_suggested_commands(failed)
    swarm.do("host2", remedy)
    swarm.fab("apply-networks", "--yes").ok()
    assert swarm.do("host1", "docker network ls -qf name=side") == ""
