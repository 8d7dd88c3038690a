"""After a container's attachment to a swarm network has timed out, Docker skips the swarm at the next try and
picks an address by itself. Whatever repeats such a try must end with an address from the swarm."""

from __future__ import annotations

import fabric
import pytest
from tests.lab.marks import CURRENT, mark_long
from tests.lab.swarms import create_swarm_bed, run_idle_container

from overweave.core.render import read_bundled_script
from overweave.deploy.changes import step_context
from overweave.fleet.session import connect
from overweave.inventory.load import load_fleet
from overweave.lab.waiting import wait_for
from overweave.remote.apply.containers import start_stopped_containers
from overweave.remote.apply.fleet_context import RunningContainer
from overweave.remote.facts.swarm.unassigned_addresses import find_networks_with_unassigned_address
from overweave.remote.steps import ConnectContainer, StartContainers

pytestmark = pytest.mark.lab
FIRST_ADDRESS, LAST_ADDRESS = "10.77.0.2", "10.77.0.6"
ENDS_ONLY_ONCE = "sh -c '[ -e /ran ] || exec touch /ran; exec sleep 99999'"
TIMEOUT_ERROR = "attaching to network failed"
ANCHORS = ("overweave-anchor-overweave-host1", "overweave-anchor-overweave-host2")


def read_address(bed, host, container, network="side"):
    return bed.do(
        host, f"docker inspect -f '{{{{.NetworkSettings.Networks.{network}.IPAddress}}}}' {container}"
    ).strip()


def time_out_attachments(bed):
    """Create the network `side`, and let six containers on host2 time out on it while it is full.
    Afterwards, only its last address is free."""
    bed.do("host2", "systemctl stop overweave-restart || :")
    bed.do("host1", "docker network create -d overlay --attachable --subnet 10.77.0.0/29 side")
    # Each host also takes an address for its load balancer.
    run_idle_container(bed, "host1", "first", "--network side")
    run_idle_container(bed, "host2", "near", "--network side")
    options = "--network side --stop-signal KILL"
    bed.do("host2", f"docker run --name booted --restart on-failure {options} {bed.image} {ENDS_ONLY_ONCE}")
    fixed = f"--name fixed --ip {LAST_ADDRESS}"
    bed.do("host2", f"docker run {fixed} {options} {bed.image} {ENDS_ONLY_ONCE}")
    for name in ("started", "restored", "undone"):
        bed.do("host2", f"docker create --name {name} {options} {bed.image} sleep 99999")
    run_idle_container(bed, "host2", "connected", "")
    run_idle_container(bed, "host1", "filler", "--network side")
    tries = "for name in booted fixed started restored undone; do docker start $name & done"
    said = bed.do("host2", f"exec 2>&1; {tries}; docker network connect side connected & wait")
    assert said.count(TIMEOUT_ERROR) == 6, said
    bed.do("host1", "docker rm -f filler")
    assert read_address(bed, "host1", "first") == FIRST_ADDRESS


def run_boot_unit(bed):
    bed.do("host2", "systemctl restart overweave-boot")
    state = "systemctl show -p ActiveState --value overweave-boot"
    wait_for(lambda: bed.do("host2", state).strip() == "inactive", 90, "the end of the boot unit")


def start_fixed_container(bed, context):
    """Let the boot unit start the container that asks for its address, which the manager must then know."""
    bed.do("host2", "docker update --restart on-failure fixed")
    run_boot_unit(bed)
    assert bed.do("host2", "docker inspect -f {{.Id}} fixed").strip() in str(context.engine("host1").joined())


def call_rollback_function(bed, call):
    """Call a shell function of the rollback scripts on host2, and return whether it succeeded."""
    functions = "".join(
        read_bundled_script(f"remote/{name}.sh") for name in ("swarm-address", "restore-names", "undo-made")
    )
    return bed.hosts[1].run(("sh", "-c", f"{functions}\n{call}")).ok


# CI has the old engine, because Docker 28 has this fault only in `docker network connect`.
@pytest.mark.parametrize("engine", ["20.10-consul", *mark_long("26", CURRENT)])
def test_container_gets_its_address_from_the_swarm_after_a_timed_out_attachment(engine, tmp_path):
    with create_swarm_bed(engine, tmp_path, hosts=2) as bed:
        bed.deploy().ok()
        time_out_attachments(bed)
        config = fabric.Config(overrides={"load_ssh_configs": False})
        with connect(load_fleet(bed.inventory), config) as session:
            context = step_context(session)
            retries = {
                "booted": lambda: run_boot_unit(bed),
                "fixed": lambda: start_fixed_container(bed, context),
                "started": lambda: StartContainers("host2", "", ("started",)).run(context),
                "restored": lambda: start_stopped_containers(
                    "host2", [RunningContainer("restored")], context
                ),
                "undone": lambda: call_rollback_function(bed, "start undone"),
                "connected": lambda: ConnectContainer("host2", "", "connected", "side").run(context),
            }
            addresses = {}
            for container, retry in retries.items():
                retry()
                addresses[container] = read_address(bed, "host2", container)
                bed.do("host2", f"docker rm -f {container}")
            assert addresses == dict.fromkeys(retries, LAST_ADDRESS)

            # Neither an assigned address nor one on a swarm's bridge is a reason for a restart.
            bed.do("host1", "docker network create -d bridge --scope swarm --attachable local")
            bed.do("host2", "docker network connect local near")
            assert find_networks_with_unassigned_address(context.engine("host2"), "near") == {}
            assert call_rollback_function(bed, "! has_unassigned_address near")
        # The wrong address was that of `first` for a moment.
        reach_first = "docker exec near ping -c 1 -W 1 first > /dev/null && echo reached || :"
        wait_for(lambda: bed.do("host2", reach_first), 60, "an answer from the address's real holder")


def give_anchor_a_taken_address(bed):
    """Connect host2's anchor with the address of host1's. The try after the timeout skips the swarm."""
    taken = read_address(bed, "host1", ANCHORS[0], "overweave")
    run_idle_container(bed, "host2", "near")
    connect_anchor = f"docker network connect --ip {taken} overweave {ANCHORS[1]}"
    bed.do("host2", f"docker network disconnect overweave {ANCHORS[1]}")
    bed.do("host2", f"{connect_anchor} || {connect_anchor}; docker rm -f near")
    assert read_address(bed, "host2", ANCHORS[1], "overweave") == taken


def test_anchor_with_the_address_of_another_gets_a_new_one_from_repair_and_at_a_boot(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        bed.deploy().ok()
        for mend in (lambda: bed.fab("repair", "--yes").ok(), lambda: run_boot_unit(bed)):
            give_anchor_a_taken_address(bed)
            mend()
            assert "nothing found" in bed.fab("doctor").ok().out
            assert '"IPAMOperational":true' in bed.do(
                "host2",
                f"cat /var/lib/docker/containers/$(docker inspect -f {{{{.Id}}}} {ANCHORS[1]})/config*",
            )
            bed.fab("check").ok()
        assert f"{ANCHORS[0]} has it" in bed.do("host2", "journalctl -u overweave-boot")


@pytest.mark.long
def test_repair_replaces_an_address_that_docker_picked_at_the_users_second_try(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        bed.write(
            bed.inventory.name,
            bed.wanted() | {"networks": {"side": {"driver": "overlay", "subnets": ["10.77.0.0/24"]}}},
        )
        bed.deploy().ok()
        bed.fab("apply-networks", "--yes").ok()
        run_idle_container(bed, "host1", "first", "--network side")
        run_idle_container(bed, "host2", "near", "--network side")
        run_idle_container(bed, "host2", "late", "")
        taken = read_address(bed, "host1", "first")
        assert TIMEOUT_ERROR in bed.do("host2", f"! docker network connect --ip {taken} side late 2>&1")
        bed.do("host2", "docker network connect side late")
        address = read_address(bed, "host2", "late")
        assert f"container late has {address} on side, which the swarm did not" in bed.fab("doctor").out

        bed.fab("repair", "--yes").ok()
        assert call_rollback_function(bed, "! has_unassigned_address late")
        assert "nothing found" in bed.fab("doctor").ok().out
        bed.do("host2", "docker exec late ping -c 1 -w 10 first")
