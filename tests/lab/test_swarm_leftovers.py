"""What the engines of a swarm keep or skip after a failed call is found, and is gone after a teardown."""

from __future__ import annotations

import json

import pytest
from tests.lab.marks import CURRENT
from tests.lab.remedies import find_commands
from tests.lab.swarms import create_swarm_bed, run_idle_container
from tests.lab.test_conformance import assert_nothing_is_left
from tests.lab.test_swarm_return import save_projects

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
FREE_ADDRESS = "10.211.7.7"
STACK = """\
services:
  web:
    image: IMAGE
    command: sleep 9999
    ports: ["8080:80"]
    stop_grace_period: 10m
    deploy: {placement: {constraints: [node.hostname==host1]}}
"""


def list_endpoint_findings(bed):
    findings = json.loads(bed.fab("doctor", "--json", "-").out)["findings"]
    return {finding["check"]: finding for finding in findings if finding["check"].startswith("endpoints.")}


def test_stack_adopts_a_project_network_and_destroy_removes_its_stale_ingress(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        bed.deploy(*save_projects(bed, "shop")).ok()
        stack = STACK.replace("IMAGE", bed.image)
        bed.do("host1", f"echo '{stack}' | docker stack deploy --resolve-image never -c - shop")
        wait_for(lambda: bed.do("host1", "docker ps -qf name=web -f network=shop_default"), 60, "the task")
        assert "is in use" in bed.do("host1", "! docker stack rm shop 2>&1")

        # The task ignores SIGTERM, so it is still on the network.
        remove = "yes | docker network rm ingress >&2 && echo gone || :"
        wait_for(lambda: bed.do("host1", remove), 60, "the removal")
        failed = "Failed to delete ingress network"
        wait_for(lambda: failed in bed.do("host1", "journalctl -u docker"), 60, "the engine's only try")
        bed.do("host1", "docker kill $(docker ps -qf name=web)")
        wait_for(lambda: not bed.do("host1", "docker ps -aqf name=web"), 60, "the end of the task")
        run_idle_container(bed, "host1", "bystander", "")
        bed.fab("destroy-overlay", "--yes").ok()
        bed.do("host1", "docker exec bystander true; docker rm -f bystander")
        assert "ingress" not in bed.do("host1", "docker network ls")
        assert_nothing_is_left(bed, ("host1", "host2"))


@pytest.mark.long
def test_attachments_that_only_one_side_knows_are_named(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        bed.deploy(*save_projects(bed, "shop")).ok()
        anchor = "overweave-anchor-overweave-host1"
        template = "{{.NetworkSettings.Networks.overweave.IPAddress}}"
        taken = bed.do("host1", f"docker inspect -f '{template}' {anchor}").strip()
        # After a timeout, Docker skips the swarm at the next try.
        run_idle_container(bed, "host2", "fixed", "")
        connect = "docker network connect overweave --ip"
        bed.do("host2", f"! {connect} {taken} fixed")
        bed.do("host2", f"{connect} {FREE_ADDRESS} fixed")
        # The engine refuses this container only after the swarm has attached it.
        run_idle_container(bed, "host2", "late", "--network host")
        bed.do("host2", "! docker network connect shop_default late; docker rm -f late")

        found = list_endpoint_findings(bed)
        assert f"container fixed has {FREE_ADDRESS} on overweave" in found["endpoints.unassigned"]["seen"]
        assert "holds network shop_default for a container" in found["endpoints.held"]["seen"]
        bed.do("host2", *find_commands(found["endpoints.unassigned"]["fix"]))
        assert list_endpoint_findings(bed).keys() == {"endpoints.held"}
        assert bed.do("host2", f"docker inspect -f '{template}' fixed").strip() == FREE_ADDRESS
