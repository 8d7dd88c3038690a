"""An overlay of the engines' own swarm: the same tasks, the same proof, and nothing left behind."""

from __future__ import annotations

import re

import pytest
from benchmarks.phases import COMMAND, count_requests
from tests.lab.host_state import diff_full_state, diff_persistent_state
from tests.lab.marks import CURRENT, on_both, on_current
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO, load_json_report
from tests.lab.pages import run_page

from overweave.core.errors import DeadlineExceeded
from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
TOKEN_PREFIX = "SWMTKN"
RESTART_ENGINE = "systemctl reset-failed docker; systemctl restart docker"
KEY = "/var/lib/docker/swarm/certificates/swarm-node.key"
CERTIFICATE = KEY.replace(".key", ".crt")
LIST_REACHABLE_NODES = "docker node ls 2> /dev/null | grep -v Unreachable || :"
"""Prints nothing if the swarm has no leader."""


@pytest.fixture
def swarm(clean):
    """Clean hosts, on which no swarm stays behind: a later deployment would keep that backend."""
    yield clean
    clean.mend()
    clean.make_clean()


def test_preflight_refuses_encrypted_network_on_engine_that_leaks_cleartext(swarm):
    wanted = {"backend": "swarm", "store": {}, "network": {"options": {"encrypted": ""}}}
    refused = swarm.fab("preflight", inventory=swarm.write("encrypted.yml", swarm.wanted() | wanted))
    assert refused.status == 4, refused
    output = " ".join(refused.out.split())
    assert "Docker 20.10.5+dfsg1 may send and accept clear packets on an encrypted network" in output
    state = f"src 10.0.0.1 dst 10.0.0.2 proto esp spi 1 aead 'rfc4106(gcm(aes))' 0x{'01' * 20} 64"
    esp_support = swarm.do(
        "host1", f"unshare -n ip xfrm state add {state} > /dev/null 2>&1 && echo yes || echo no"
    )
    assert ("the kernel can't encrypt packets (ESP)" in output) is (esp_support == "no\n")


def test_prove_services_requires_swarm(swarm):
    assert swarm.fab("prove-services").said == (
        "overweave: services need a swarm, and these hosts are not in one\n"
        "  -> run `overweave backends` to see whether their engines can form one"
    )


def count_commands_of_last_deployment(swarm):
    """Count the shell commands for each host. API calls are left out, because polling makes them vary."""
    log = max(swarm.home.rglob("*-deploy-overlay-*.log")).read_text()
    return count_requests(log, COMMAND).total() / len(swarm.hosts)


@on_current
def test_deployment_stays_within_its_number_of_ssh_commands(swarm):
    swarm.deploy().ok()
    assert 0 < count_commands_of_last_deployment(swarm) <= 29
    assert swarm.deploy().out == NOTHING_TO_DO
    assert count_commands_of_last_deployment(swarm) == 5


def deploy_without_an_engine_restart(swarm):
    before = swarm.pids()
    ran = swarm.deploy("--backend", "swarm").ok()
    assert ALL_PAIRS_GREEN in ran.out
    assert "create a swarm at " in ran.out
    assert "join the swarm at " in ran.out
    assert swarm.pids() == before
    tokens = swarm.do(
        "host1", "docker swarm join-token -q worker; docker swarm join-token -q manager"
    ).split()
    assert all(token.startswith(TOKEN_PREFIX) for token in tokens)
    outputs = [ran.out, ran.err, *(p.read_text() for p in swarm.home.rglob("*.log"))]
    outputs += [
        swarm.do(h.name, "grep -rh . /var/lib/overweave /var/log/overweave* || :; journalctl -b")
        for h in swarm.hosts
    ]
    assert not [token for token in tokens for text in outputs if token in text], "who has it can join"
    state = swarm.state()
    assert swarm.deploy().out == NOTHING_TO_DO, "what is there is found again by itself"
    assert diff_full_state(state, swarm.state()) == []


def check_status_and_doctor(swarm):
    status = swarm.fab("status").ok().out
    assert "\nswarm, leader host1, 3 of 3 nodes ready\nnetwork: " in status, "no store, and no gossip of one"
    assert "manager leads" in status
    healthy = swarm.fab("doctor")
    assert (healthy.status, "nothing found" in healthy.out) == (0, True), healthy
    refused = swarm.fab("store-status")
    assert (refused.status, refused.said) == (
        4,
        "overweave: these hosts are in a swarm, which has no store\n"
        "  -> `overweave status` shows its managers; each of them has the swarm's state",
    )


def reach_containers_by_name(swarm):
    """Run the commands of the tutorial page overlay-by-swarm."""
    swarm.undo += [
        lambda: swarm.do("host1", "docker rm -f web"),
        lambda: swarm.do("host2", "docker rm -f client"),
    ]
    run_page(swarm, "overlay-by-swarm")
    swarm.mend()


def prove_network_that_a_worker_does_not_list(swarm):
    swarm.do("host1", "docker network create -d overlay --attachable side; docker node demote host3")
    swarm.undo.append(lambda: swarm.do("host1", "docker node promote host3; docker network rm side"))
    assert "side" not in swarm.do("host3", "docker network ls")
    assert (
        "6 of 6 directed pairs green on side" in swarm.fab("validate-overlay", "--network", "side").ok().out
    )
    assert swarm.do("host1", "ls /var/lib/overweave/proven") == "overweave\n", "nobody would remove its note"


def cut_power_of_the_leader(swarm):
    """Assert that the other hosts keep working, and that all pairs recover by themselves when the leader
    returns."""

    def managers():
        return re.findall("Leader|Reachable", swarm.do("host1", "docker node ls"))

    # The one that was a worker is promoted again, and votes a moment later: two have no majority without it.
    swarm.mend()
    wait_for(lambda: len(managers()) == 3, 60, "three managers that reach each other")
    leader = swarm.lab.host("host1")
    faults.power_off(leader)
    swarm.undo.append(lambda: faults.power_on(leader))
    rest = swarm.fab("validate-overlay", "-H", "host2,host3")
    assert "2 of 2 directed pairs green" in rest.out, rest
    swarm.mend()
    swarm.prove(ALL_PAIRS_GREEN)
    report = swarm.folder / "proof.json"
    swarm.fab("validate-overlay", "--json", str(report)).ok()
    assert load_json_report(report)["between"] == "containers that stand on the network"


def rotate_certificates_and_tokens(swarm):
    before = swarm.pids()
    inspect = "docker swarm ca; docker swarm join-token -q worker; docker swarm join-token -q manager"
    old = swarm.do("host1", inspect)
    ran = swarm.fab("rotate-certificates").ok()
    assert "3 of 3 nodes have their new certificate" in ran.err
    assert ALL_PAIRS_GREEN in ran.out
    new = swarm.do("host1", inspect)
    assert new.partition("SWMTKN")[0] != old.partition("SWMTKN")[0]
    swarm.fab("rotate-join-tokens").ok()
    newest = swarm.do("host1", inspect)
    tokens = [text.split()[-2:] for text in (old, new, newest)]
    assert len({token.rsplit("-", 1)[1] for pair in tokens[1:] for token in pair}) == 4
    assert swarm.pids() == before


@pytest.mark.long
@on_current
def test_rotate_secrets_replaces_swarm_join_token_and_ca(swarm):
    def secrets():
        token = swarm.do("host1", "docker swarm join-token -q worker")
        return {swarm.do("host1", "docker swarm ca"), token.rpartition("-")[2]}

    swarm.deploy("--backend", "swarm").ok()
    old = secrets()
    assert ALL_PAIRS_GREEN in swarm.fab("runbook.rotate-secrets").ok().out
    assert secrets().isdisjoint(old)


def await_anchor(swarm, host):
    """Wait until the boot unit has started the anchor that Docker has given up."""
    try:
        wait_for(lambda: swarm.do(host, "docker ps -q --filter name=overweave-anchor"), 60, "the anchor")
    except DeadlineExceeded as error:
        error.add_note(swarm.do(host, "journalctl -u overweave-boot -u docker -n 60 --no-pager"))
        raise


def lock_and_unlock_a_manager(swarm):
    locks = swarm.wanted() | {"backend": "swarm", "store": {}, "swarm": {"autolock": True}}
    assert swarm.fab("deploy-overlay", inventory=swarm.write("locks.yml", locks)).ok()
    key = swarm.folder / "swarm.key"
    swarm.fab("rotate-unlock-key").ok()
    swarm.fab("swarm-unlock-key", str(key)).ok()
    assert key.stat().st_mode & 0o777 == 0o600
    assert key.read_text().strip() == swarm.do("host2", "docker swarm unlock-key -q").strip()
    swarm.do("host1", RESTART_ENGINE)
    assert "manager LOCKED" in swarm.fab("status").out
    refused = swarm.fab("deploy-overlay")
    assert (refused.status, refused.said.splitlines()[0]) == (
        4,
        "overweave: host1: the engine is in a swarm that is locked",
    )
    output = swarm.fab("unlock-swarm", "--key", str(key)).ok().out
    assert output == "unlocked: host1\n"
    assert "3 of 3 nodes ready" in swarm.fab("status").out
    assert key.read_text().strip() not in "".join(p.read_text() for p in swarm.home.rglob("*.log"))
    await_anchor(swarm, "host1")
    swarm.do("host1", "docker swarm update --autolock=false")
    wait_for(lambda: "ENCRYPTED" not in swarm.do("host1", f"cat {KEY}"), 30, "a key in clear")


def recover_a_lost_quorum(swarm):
    """Lose one of two managers, and so the majority, then recover. The worker and its containers stay."""
    swarm.do("host1", "docker node demote host3")
    # It stops managing at once, but would come back as a manager until it has a new certificate, 5 s later.
    subject = f"openssl x509 -noout -subject -in {CERTIFICATE}"
    wait_for(lambda: "swarm-worker" in swarm.do("host3", subject), 60, "host3 to be a worker")
    runbook = ("runbook.recover-lost-swarm", "--from", "host1", "-H", "host1", "--yes")
    refused = swarm.fab(*runbook)
    assert refused.status == 4
    assert re.fullmatch(
        r"overweave: the swarm has a leader, host[12]: the quorum is not lost\n"
        r"  -> `doctor` on all hosts says what to do about a manager that is away",
        refused.said,
    )
    worker_containers = swarm.do("host3", "docker ps -q --no-trunc")
    # An engine that starts without a majority waits for one for 40 s: what it knows of the swarm goes first.
    reset_script = "rm -rf /var/lib/docker/swarm; systemctl start docker; docker network rm docker_gwbridge"
    swarm.do("host2", "systemctl stop docker.socket docker")
    swarm.undo.append(lambda: swarm.do("host2", reset_script))
    wait_for(lambda: "eachable" not in swarm.do("host1", LIST_REACHABLE_NODES), 60, "the loss to be seen")
    ran = swarm.fab(*runbook).ok()
    assert "the swarm is back, and nothing was proven between hosts: host1 is the only one here" in ran.err
    assert swarm.do("host3", "docker ps -q --no-trunc") == worker_containers
    assert swarm.do("host1", "docker node ls --format '{{.Hostname}} {{.ManagerStatus}}'") == (
        "host1 Leader\nhost3 \n"
    )
    swarm.mend()


CREATE_SHOP_SERVICE = """
printf x | docker secret create password -
echo a | docker config create page -
docker service create -d --name shop --secret password --config page --mode global {image} sleep 100000
"""


def destroy_and_keep_users_services(swarm):
    def tasks():
        return [swarm.do(h.name, "docker ps -q --no-trunc --filter name=shop") for h in swarm.hosts]

    # The host that was lost joins again.
    swarm.deploy("--backend", "swarm").ok()
    swarm.do("host1", CREATE_SHOP_SERVICE.format(image=swarm.image))
    wait_for(lambda: all(tasks()), 60, "a task on each host")
    before = tasks()
    gone = " ".join(swarm.fab("destroy-overlay", "--yes").ok().out.split())
    assert (
        "host1, host2, host3 stay in the swarm, which has service shop; secret password; config page" in gone
    )
    assert tasks() == before
    assert (
        swarm.do("host1", "docker exec $(docker ps -q --filter name=shop) cat /run/secrets/password") == "x"
    )
    assert swarm.fab("destroy-overlay", "--yes").out.startswith("nothing to do")
    # It is the users' swarm now, and they end it.
    swarm.do("host1", "docker service rm shop")
    wait_for(lambda: not any(tasks()), 60, "the end of the tasks")
    for host in reversed(swarm.hosts):
        swarm.do(host.name, "docker swarm leave --force && docker network rm docker_gwbridge")
    assert diff_persistent_state(swarm.pristine, swarm.state()) == []


@on_both
def test_swarm_survives_failures_and_rotations_from_deploy_to_destroy(swarm):
    deploy_without_an_engine_restart(swarm)
    check_status_and_doctor(swarm)
    # The page shows the output of the current engine.
    if swarm.hosts[0].engine == CURRENT:
        reach_containers_by_name(swarm)
    prove_network_that_a_worker_does_not_list(swarm)
    cut_power_of_the_leader(swarm)
    rotate_certificates_and_tokens(swarm)
    lock_and_unlock_a_manager(swarm)
    recover_a_lost_quorum(swarm)
    destroy_and_keep_users_services(swarm)
