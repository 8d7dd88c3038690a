"""A deployment that fails midway is rolled back, and its message names the cause.

A hook in docker.service injects the fault only once our drop-in is installed, so preflight can't see it.
"""

from __future__ import annotations

import re
import signal

import pytest
from tests.lab import overlays
from tests.lab.bed import COMMAND_TIMEOUT_SECONDS, DROP_IN, ENGINE_DOWN_ERRORS
from tests.lab.host_state import diff_persistent_state
from tests.lab.marks import CURRENT, CURRENT_ID, on_current
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.slot import NET
from tests.lab.test_lock import start_and_await_line

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

SABOTEUR = "/root/saboteur"
REJECT_RULE_TEMPLATE = "iptables -w -{} OUTPUT -p tcp --dport {} -j REJECT --reject-with tcp-reset"


def install_engine_fault(bed, name, inject, revert="true", *, hook="ExecStartPre"):
    """Have the host run ``inject`` whenever its engine starts with our drop-in, and ``revert`` without it."""
    unit = "/etc/systemd/system/docker.service.d/10-saboteur.conf"
    bed.do(
        name,
        f"mkdir -p /etc/systemd/system/docker.service.d\n"
        f"cat > {unit} <<'X'\n[Service]\n{hook}=/bin/sh {SABOTEUR} $MAINPID\nX\n"
        f"cat > {SABOTEUR} <<'X'\nif [ -e {DROP_IN} ]; then {inject}\nelse {revert}\nfi\nX\n"
        "systemctl daemon-reload",
    )
    bed.undo.append(
        lambda: bed.do(
            name, f"rm {unit} {SABOTEUR}; rmdir {unit.rpartition('/')[0]} || true; systemctl daemon-reload"
        )
    )


def list_failed_units(bed):
    """Return each host's failed units, on which `systemctl is-system-running` depends."""
    return {
        h.name: bed.do(h.name, "systemctl list-units --all --state=failed --plain --no-legend")
        for h in bed.hosts
    }


def list_overlay_namespaces(bed):
    """Return each host's mounted overlay namespaces, of which it may have none."""
    return {h.name: bed.do(h.name, f"{overlays.list_overlay_namespaces()} || :").split() for h in bed.hosts}


def assert_deploy_rolls_back(bed, *messages, status=5, late_statuses=(), more=()):
    """Assert that a deployment fails with these messages and leaves all hosts unchanged. Return its result.

    ``late_statuses`` has further exit codes to accept, for a fault that may be noticed one step later.
    """
    before, units, namespaces = bed.state(), list_failed_units(bed), list_overlay_namespaces(bed)
    result = bed.deploy(*more)
    assert result.status in (status, *late_statuses), result
    missing = [text for text in messages if text not in result.said]
    assert not missing, result.said
    assert diff_persistent_state(before, bed.state()) == []
    for host in bed.hosts:
        assert bed.do(host.name, "ls /var/lib/overweave 2>/dev/null || true") == ""
        assert bed.do(host.name, "systemctl is-active docker") == "active\n"
    assert list_failed_units(bed) == units
    assert list_overlay_namespaces(bed) == namespaces
    return result


def assert_deploys_without_fault(bed):
    bed.mend()
    ran = bed.deploy()
    assert ran.status == 0, ran
    assert ALL_PAIRS_GREEN in ran.out


ROLLED_BACK_MESSAGE = "\n  changes rolled back on host1, host2, host3"


def test_deploy_rolls_back_when_engine_fails_to_start(clean):
    """The same setting is given both as a flag and in daemon.json."""
    twice = 'echo \'{"cluster-store": "consul://192.0.2.1:8500"}\' > /etc/docker/daemon.json'
    install_engine_fault(clean, "host2", twice, "rm -f /etc/docker/daemon.json")
    ran = assert_deploy_rolls_back(
        clean,
        "host2: the engine does not start:\n",
        "cause on host2: cluster-store is given both as a flag and in /etc/docker/daemon.json (moby#31359)\n"
        "    -> remove cluster-store from /etc/docker/daemon.json",
        ROLLED_BACK_MESSAGE,
    )
    assert "host1     roll back the changes" in ran.err
    assert_deploys_without_fault(clean)


INCOMPATIBLE_ENGINES = (
    pytest.param(
        # One string of the binary is replaced: what it says then is what Debian 12's says.
        "sed 's#libkv/store/consul#libkv/store/consxl#g; s#consul#consxl#g' "
        "/usr/sbin/dockerd > /root/dockerd; chmod +x /root/dockerd",
        'exec /root/dockerd "$@"',
        "cause on host2: this engine was built without the Consul store, as Debian 12's is",
        id="an engine without Consul",
        marks=pytest.mark.long,
    ),
    pytest.param(
        "true",
        'exec /usr/sbin/dockerd "$@" --cluster-weave=1',
        "cause on host2: the engine does not know the flag --cluster-weave",
        id="a flag that the engine does not know",
        marks=pytest.mark.long,
    ),
)


@pytest.mark.parametrize(("prepare", "run", "cause"), INCOMPATIBLE_ENGINES)
def test_deploy_rolls_back_on_incompatible_engine_missed_by_preflight(clean, prepare, run, cause):
    folder = "/etc/systemd/system/docker.service.d"
    clean.do(
        "host2",
        f"{prepare}; mkdir -p {folder}\n"
        "cat > /root/engine <<'X'\n#!/bin/sh\n"
        f'case "$*" in *--cluster-store*) {run} ;; esac\nexec /usr/sbin/dockerd "$@"\nX\n'
        "chmod +x /root/engine\n"
        f"printf '[Service]\\nExecStart=\\nExecStart=/root/engine -H fd://\\n' > {folder}/10-engine.conf\n"
        "systemctl daemon-reload; systemctl restart docker",
    )
    clean.undo.append(
        lambda: clean.do(
            "host2",
            f"rm -rf {folder} /root/engine /root/dockerd; systemctl daemon-reload; systemctl restart docker",
        )
    )
    assert_deploy_rolls_back(clean, "host2: the engine does not start:\n", cause, ROLLED_BACK_MESSAGE)


@pytest.mark.long
def test_deploy_rolls_back_when_store_port_is_in_use(clean):
    listener = (
        "use Socket; socket(S,PF_INET,SOCK_STREAM,0); setsockopt(S,SOL_SOCKET,SO_REUSEADDR,1); "
        "bind(S,sockaddr_in(8501,INADDR_ANY)) or die; listen(S,9); while (accept(C, S)) { close C }"
    )
    install_engine_fault(
        clean,
        "host1",
        f"systemd-run --quiet --unit=squatter perl -e '{listener}'",
        "systemctl stop squatter 2>/dev/null; true",
    )
    assert_deploy_rolls_back(
        clean,
        "host1: the store has elected no leader",
        "cause on host1: the port is taken: ",
        ROLLED_BACK_MESSAGE,
        status=6,
    )


@pytest.mark.long
def test_deploy_rolls_back_when_store_is_unreachable(clean):
    rule = REJECT_RULE_TEMPLATE.format("{}", 8501)
    install_engine_fault(clean, "host2", rule.format("A"), f"{rule.format('D')} 2>/dev/null; true")
    assert_deploy_rolls_back(
        clean,
        "host2: the engine is not registered in the store after 20 s\n"
        "  -> is the store's port open from host2? `overweave preflight` tests it\n",
        f"cause on host2: the engine does not reach the store at {NET}.11:8501 (moby#29316)",
        ROLLED_BACK_MESSAGE,
        status=6,
    )


SWARM = ("--backend", "swarm")


@pytest.fixture
def in_use(clean):
    """Clean hosts with users' containers. One has an anchor's name, and no restart policy brings back those
    on host2."""
    run, forever = "docker run -d --name", f"{clean.image} sleep 100000"
    clean.undo.append(lambda: clean.do("host2", "docker rm -f app beside held > /dev/null"))
    clean.undo.append(lambda: clean.do("host3", "docker rm -f overweave-anchor-overweave-host3 > /dev/null"))
    clean.do("host3", f"{run} overweave-anchor-overweave-host3 {forever}")
    clean.do(
        "host2",
        f"{run} app {forever}; {run} beside --restart always --network container:app {forever}\n"
        f"{run} held {forever}; docker pause held",
    )
    return clean


def restart_engines_on_cleanup(bed):
    """Restart all engines after the test.

    An engine that has left a swarm may keep listening on the gossip port (moby: "timeout waiting for leave
    broadcast"), which would fail the next test's preflight.
    """
    bed.undo += [lambda name=host.name: bed.do(name, "systemctl restart docker") for host in bed.hosts]


@pytest.mark.parametrize(
    ("bed", "more"),
    [
        pytest.param(CURRENT, SWARM, id=CURRENT_ID),
        pytest.param(None, (), id="a store", marks=pytest.mark.long),
        pytest.param(None, SWARM, id="a swarm", marks=pytest.mark.long),
    ],
    indirect=["bed"],
    scope="module",
)
def test_failure_in_last_step_rolls_back_and_restores_user_containers(in_use, more):
    """The failure comes after the health gate, when only an anchor is missing."""
    if more:
        restart_engines_on_cleanup(in_use)
    assert_deploy_rolls_back(
        in_use,
        'The container name "/overweave-anchor-overweave-host3" is already in use',
        ROLLED_BACK_MESSAGE,
        more=more,
    )
    assert in_use.do("host2", "docker inspect --format '{{.State.Status}}' app beside held").split() == [
        "running",
        "running",
        "paused",
    ]


@pytest.mark.long
def test_hosts_leave_new_swarm_after_deploy_is_killed(clean):
    restart_engines_on_cleanup(clean)
    before = clean.state()
    clean.broken_off("host1     create overlay network", signal.SIGKILL, "deploy-overlay", *SWARM)
    leftovers = []

    def is_restored():
        leftovers[:] = diff_persistent_state(before, clean.state())
        return not leftovers

    try:
        wait_for(is_restored, 150, "the hosts as they were")
    finally:
        assert leftovers == []


@pytest.mark.long
def test_invalid_store_settings_are_rolled_back(deployed):
    """The working store was set aside, and is restored."""
    before = deployed.state()
    inventory = deployed.wanted()
    inventory["store"] = {**inventory.get("store", {}), "options": {"no_such_setting": True}}
    ran = deployed.deploy(inventory=deployed.write("i.yml", inventory))
    assert ran.status == 6, ran
    assert ran.said.startswith("overweave: host1: the store has elected no leader")
    assert "  changes rolled back on host1" in ran.said.splitlines()
    wait_for(lambda: is_state_restored(deployed, before), 20, "the store as it was")
    assert {n: s.alive["pid"] for n, s in deployed.state().items()} == {
        n: s.alive["pid"] for n, s in before.items()
    }
    assert ALL_PAIRS_GREEN in deployed.fab("validate-overlay").ok().out


@pytest.mark.long
def test_deploy_rolls_back_when_disk_is_full(bare):
    """The full file system is the one where the engine unpacks loaded images."""
    place = "/var/lib/docker/tmp"
    install_engine_fault(
        bare,
        "host1",
        f"mkdir -p {place}; mount -t tmpfs -o size=1m none {place}",
        f"umount {place} 2>/dev/null; true",
    )
    assert_deploy_rolls_back(
        bare, "host1: ", "no space left on device", "cause on host1: a disk is full", ROLLED_BACK_MESSAGE
    )


@pytest.mark.long
def test_deploy_rolls_back_when_engine_is_killed_at_every_start(clean):
    install_engine_fault(clean, "host3", "kill -9 $1", hook="ExecStartPost")
    assert_deploy_rolls_back(
        clean, "cause on host3: the engine was killed", ROLLED_BACK_MESSAGE, late_statuses=(6,)
    )


@pytest.mark.long
def test_deploy_succeeds_or_rolls_back_when_engine_is_killed_once(clean):
    """systemd starts it again after 2 s: no reason to give up."""
    install_engine_fault(
        clean, "host3", "[ -e /root/once ] || { touch /root/once; kill -9 $1; }", hook="ExecStartPost"
    )
    clean.undo.append(lambda: clean.do("host3", "rm -f /root/once"))
    ran = clean.deploy()
    assert ran.status in (0, 5), ran
    if ran.status == 5:
        assert "cause on host3: the engine was killed" in ran.said
        assert ROLLED_BACK_MESSAGE in ran.said
        clean.do("host3", f"test ! -e {DROP_IN}")


def block_ssh_on_engine_restart(bed, name):
    """Make the host drop ssh traffic from the restart of its engine until our drop-in is removed."""
    rules = "iptables -w -{0} OUTPUT -p tcp --sport 22 -j DROP"
    install_engine_fault(bed, name, rules.format("A"), f"{rules.format('D')} 2>/dev/null; true")


def is_state_restored(bed, before):
    try:
        return diff_persistent_state(before, bed.state()) == []
    except ENGINE_DOWN_ERRORS:  # an engine is just restarting
        return False


@pytest.mark.long
def test_host_rolls_itself_back_after_losing_ssh_connection(clean):
    """The host notices the missing heartbeat."""
    block_ssh_on_engine_restart(clean, "host2")
    ready = clean.state()
    ran = clean.deploy()
    assert ran.status == 3, ran
    assert re.search(r"host2: the ssh connection (broke off|is gone)", ran.said), ran.said
    assert "\n  changes rolled back on host1, host3" in ran.said
    assert (
        "\n  host2 is out of reach: it rolls back its changes by itself when it notices that this connection "
        "is gone, or at its next boot" in ran.said
    )
    wait_for(lambda: is_state_restored(clean, ready), 60, "host2 as it was")


@pytest.mark.long
def test_host_rolls_back_at_boot_after_power_loss_during_deploy(clean):
    host3 = clean.lab.host("host3")
    install_engine_fault(clean, "host3", "touch /run/striking; sleep 20", "true")
    clean.undo.append(lambda: faults.power_on(host3))
    ready = clean.state()
    process = clean.start("deploy-overlay", "--yes", inventory=clean.inventory)
    wait_for(lambda: host3.run(("test", "-e", "/run/striking")).ok, 60, "the restart of the engine")
    faults.power_off(host3)
    _, err = process.communicate(timeout=120)
    # Ending, systemd may still say that the restart failed.
    assert process.returncode in (3, 5), err
    assert "  changes rolled back on host1, host2" in err.splitlines()
    assert "host3 is out of reach: it rolls back its changes by itself" in err
    faults.power_on(host3)
    wait_for(lambda: is_state_restored(clean, ready), 60, "host3 as it was")
    assert_deploys_without_fault(clean)


@on_current
def test_new_swarm_is_rolled_back_after_host_power_loss(clean):
    host3 = clean.lab.host("host3")
    clean.undo.append(lambda: faults.power_on(host3))
    before = clean.state()
    with start_and_await_line(
        clean, "host1     create overlay network", "deploy-overlay", "--yes"
    ) as process:
        # It must not come to its end before the host is off.
        process.send_signal(signal.SIGSTOP)
        faults.power_off(host3)
        process.send_signal(signal.SIGCONT)
        _, err = process.communicate(timeout=COMMAND_TIMEOUT_SECONDS)
    assert process.returncode == 3, err
    assert "  changes rolled back on host1, host2" in err.splitlines()
    assert "host3 is out of reach: it rolls back its changes by itself" in err
    faults.power_on(host3)
    wait_for(lambda: is_state_restored(clean, before), 150, "host3 as it was")


@pytest.mark.long
def test_all_hosts_roll_back_after_deploy_is_killed(clean):
    """SIGKILL stands for the loss of the operator's machine."""
    before = clean.state()
    ran = clean.broken_off("host1     run container consul", signal.SIGKILL, "deploy-overlay", "--yes")
    assert ran.status == -signal.SIGKILL
    wait_for(lambda: is_state_restored(clean, before), 60, "the hosts as they were")
    ran = clean.deploy("--wait-lock", "30")
    assert ran.status == 0, ran
    assert ALL_PAIRS_GREEN in ran.out
