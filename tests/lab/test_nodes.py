"""Adoption of an existing swarm that runs on the hosts' second network."""

from __future__ import annotations

import signal
from functools import partial

import pytest
from tests.lab import drill
from tests.lab.marks import on_both
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.swarms import remove_ingress

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long, on_both]
SECOND_NET = "10.97.77"
LIVE_RESTORE_OFF = '{"live-restore": false}'
DAEMON_JSON = "/etc/docker/daemon.json"


@pytest.fixture
def begun(clean):
    """A swarm of host1 and host2 at addresses that ssh does not know, in which host1 is drained."""
    for number, host in enumerate(clean.hosts, 1):
        clean.do(host.name, f"ip address add {SECOND_NET}.1{number}/24 dev eth0")
        clean.undo.append(
            lambda host=host, number=number: clean.do(
                host.name, f"ip address flush to {SECOND_NET}.1{number}/32"
            )
        )
        leave = "docker swarm leave --force || :; docker network rm docker_gwbridge || :"
        clean.undo.append(lambda host=host, leave=leave: clean.do(host.name, leave))
    token = clean.do(
        "host1",
        f"docker swarm init --advertise-addr {SECOND_NET}.11 > /dev/null; docker swarm join-token -q worker",
    )
    clean.do(
        "host2",
        f"docker swarm join --advertise-addr {SECOND_NET}.12 --token {token.strip()} {SECOND_NET}.11:2377",
    )
    clean.do("host1", "docker node update --availability drain host1")
    return clean


def test_existing_swarm_is_adopted_and_its_misconfigurations_are_reported(begun):
    """With one of two nodes drained, no pair is left to prove. The third host joins on the others'
    network."""
    refused = begun.deploy("--backend", "swarm", "-H", "host1,host2")
    assert refused.status == 4, refused
    remedy = "docker node update --availability active host1"
    assert "host1: its node is set to drain" in refused.said
    assert f"-> `{remedy}` on host1" in refused.said
    begun.do("host1", remedy)
    ran = begun.deploy("--backend", "swarm").ok()
    assert ALL_PAIRS_GREEN in ran.out, "rows lead to the addresses of the nodes"
    assert f"join the swarm at {SECOND_NET}.13 as a" in ran.out
    assert f"{SECOND_NET}.12" in begun.fab("status").ok().out

    begun.do("host1", "docker node update --availability pause host3")
    begun.do("host2", f"mkdir -p /etc/docker; echo '{{\"live-restore\": true}}' > {DAEMON_JSON}")
    begun.undo.append(lambda: begun.do("host2", f"rm -f {DAEMON_JSON}"))
    remove_ingress(begun)
    found = begun.fab("doctor")
    assert found.status == 1, found
    for said in (
        "host3: its node is set to pause",
        "host2: live-restore is on, which forbids swarm mode",
        "the swarm has no ingress network",
    ):
        assert said in found.out, found
    begun.do("host1", "docker node update --availability active host3")
    begun.do("host2", f"echo '{LIVE_RESTORE_OFF}' > {DAEMON_JSON}; systemctl reload docker")
    begun.do("host1", "docker network create --driver overlay --ingress ingress")
    wait_for(lambda: "ingress" in begun.do("host1", "docker network ls"), 20, "the network")
    left = begun.fab("doctor").ok().out
    assert "1 warning\nWARNING all hosts: the swarm has 3 nodes, and a single manager" in left
    move_to_another_address(begun)
    begun.fab("destroy-overlay", "--yes").ok()


def move_to_another_address(bed):
    """Move host2, which has a container and a label, to a new address by an interrupted and a resumed run.

    Then host2 leaves the swarm, and a repair brings it back.
    """
    image, wanted = bed.wanted()["images"]["probe"], bed.wanted()
    bed.do("host1", "docker node update --label-add disk=ssd host2")
    run_options = "--restart always --network overweave --network-alias web --ip 10.211.7.7"
    bed.do("host2", f"docker run -d --name app-host2 {run_options} {image} sleep 9999")
    before = bed.living("host2")
    drill.add_address(bed, "host2", f"{SECOND_NET}.22")
    bed.undo.append(partial(bed.write, bed.inventory.name, bed.wanted()))
    wanted["hosts"]["host2"]["advertise"] = f"{SECOND_NET}.22"
    bed.write(bed.inventory.name, wanted)
    assert (
        bed.broken_off("change overweave-boot", signal.SIGINT, "replace-address", "host2", "--yes").status
        == 130
    )
    assert "`overweave replace-address host2` resumes it" in bed.deploy().said
    assert ALL_PAIRS_GREEN in bed.fab("replace-address", "host2", "--yes").ok().out
    assert bed.do("host2", "docker info -f {{.Swarm.NodeAddr}}") == f"{SECOND_NET}.22\n"
    assert bed.do("host1", "docker node inspect -f {{.Spec.Labels}} host2") == "map[disk:ssd]\n"
    assert "from 10.211.7.7" in bed.do("host1", "docker exec overweave-anchor-overweave-host1 ping -c 1 web")
    bed.do("host2", "docker swarm leave")
    assert "host2: the engine has left the swarm" in bed.fab("repair", "--yes").ok().out
    assert "10.211.7.7/16" in bed.do("host2", "docker exec app-host2 ip address")
    assert bed.living("host2") == before
    drill.restart_and_reboot(bed, "host2")
    bed.do("host2", "docker rm -f app-host2")
