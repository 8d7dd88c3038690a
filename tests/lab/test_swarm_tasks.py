"""The tasks for a swarm, in the order of its life, on the older engines."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from tests.lab import drill, swarms
from tests.lab.bed import Bed

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]


def iter_life_cycle_commands(bed: Bed) -> Iterator[str]:
    """Yield the commands in order, and prepare the hosts in between so that each has work to do."""
    wanted = bed.wanted() | {
        "swarm": {"managers": 1, "autolock": True},
        "networks": {"shop": {"driver": "overlay"}},
    }
    bed.write(bed.inventory.name, wanted)
    yield from ("backends", "preflight", "plan-overlay", "deploy-overlay --yes", "apply-networks --yes")
    swarms.run_idle_container(bed, "host1", "client")
    swarms.run_idle_container(bed, "host2", "web")
    yield from ("validate-overlay", "status", "doctor", "networks", "trace client web", "audit")
    yield "bench-overlay --seconds 1 -H host1,host2"
    bed.do("host2", "docker swarm leave")
    yield "repair --yes"
    bed.do("host2", "docker rm -f web")
    bed.do("host1", "docker rm -f client")
    yield from ("remove-host host3 --yes", "add-host host3 --yes")
    yield from ("rotate-join-tokens", "rotate-certificates", "rotate-unlock-key", "swarm-unlock-key FILE")
    bed.do("host1", "systemctl restart docker")
    yield "unlock-swarm --key FILE"
    wait_for(lambda: bed.do("host1", "docker ps -qf name=overweave-anchor"), 60, "the anchor")
    new_address = f"{swarms.LAN}.22"
    drill.add_address(bed, "host2", new_address)
    wanted["hosts"]["host2"]["advertise"], wanted["swarm"]["autolock"] = new_address, False
    bed.write(bed.inventory.name, wanted)
    yield "replace-address host2 --yes"
    yield from ("deploy-overlay --encrypt --yes", "rotate-tunnel-keys", "leave-tunnel --yes")
    yield from ("runbook.rolling-engine-restart --yes", "destroy-overlay --yes")


@pytest.mark.parametrize("engine", ["20.10-consul", "26"])
def test_swarm_cli_commands_succeed_on_older_docker_versions(engine, tmp_path_factory):
    with swarms.create_swarm_bed(engine, tmp_path_factory.mktemp("tasks")) as bed:
        for command in iter_life_cycle_commands(bed):
            bed.fab(*command.replace("FILE", str(bed.folder / "key")).split()).ok()
