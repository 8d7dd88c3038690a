"""What fails in the middle of a deployment is taken back: the hosts are as they were, and the message names
the cause. A saboteur in docker.service strikes once the host's unit is ours: preflight can't see it."""

from __future__ import annotations

import re
import signal

import pytest
from tests.lab.bed import DOWN, DROP_IN, GREEN, NET, SECONDS, differences
from tests.lab.marks import CURRENT, CURRENT_ID, on_current
from tests.lab.test_lock import under_way

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

SABOTEUR = "/root/saboteur"
REJECTED = "iptables -w -{} OUTPUT -p tcp --dport {} -j REJECT --reject-with tcp-reset"


def sabotage(bed, name, strike, retreat="true", *, hook="ExecStartPre"):
    """Have a host do something at each start of its engine with our drop-in, and undo it without."""
    unit = "/etc/systemd/system/docker.service.d/10-saboteur.conf"
    bed.do(
        name,
        f"mkdir -p /etc/systemd/system/docker.service.d\n"
        f"cat > {unit} <<'X'\n[Service]\n{hook}=/bin/sh {SABOTEUR} $MAINPID\nX\n"
        f"cat > {SABOTEUR} <<'X'\nif [ -e {DROP_IN} ]; then {strike}\nelse {retreat}\nfi\nX\n"
        "systemctl daemon-reload",
    )
    bed.undo.append(
        lambda: bed.do(
            name, f"rm {unit} {SABOTEUR}; rmdir {unit.rpartition('/')[0]} || true; systemctl daemon-reload"
        )
    )


def failed_units(bed):
    """What `systemctl is-system-running` looks at."""
    return {
        h.name: bed.do(h.name, "systemctl list-units --all --state=failed --plain --no-legend")
        for h in bed.hosts
    }


def overlay_namespaces(bed):
    """Those that are mounted: an engine deletes the empty file of a namespace up to a minute later."""
    return {h.name: re.findall(r"/netns/(\d+-\w+)", bed.do(h.name, "cat /proc/1/mounts")) for h in bed.hosts}


def fails(bed, *said, status=5, late=(), more=()):
    """A deployment that ends with these words, and with all hosts as they were. Returns what it said.

    ``late``: exit codes of where it is noticed a step later."""
    before, units, namespaces = bed.state(), failed_units(bed), overlay_namespaces(bed)
    ran = bed.deploy(*more)
    assert ran.status in (status, *late), ran
    missing = [text for text in said if text not in ran.said]
    assert not missing, ran.said
    assert differences(before, bed.state()) == []
    for host in bed.hosts:
        assert bed.do(host.name, "ls /var/lib/overweave 2>/dev/null || true") == ""
        assert bed.do(host.name, "systemctl is-active docker") == "active\n"
    assert failed_units(bed) == units
    assert overlay_namespaces(bed) == namespaces
    return ran


def works_without(bed):
    """With the saboteur gone the same command ends green."""
    bed.mend()
    ran = bed.deploy()
    assert ran.status == 0, ran
    assert GREEN in ran.out


TAKEN_BACK = "\n  changes rolled back on host1, host2, host3"


def test_an_engine_that_does_not_start(clean):
    """A setting as a flag and in the file."""
    twice = 'echo \'{"cluster-store": "consul://192.0.2.1:8500"}\' > /etc/docker/daemon.json'
    sabotage(clean, "host2", twice, "rm -f /etc/docker/daemon.json")
    ran = fails(
        clean,
        "host2: the engine does not start:\n",
        "cause on host2: cluster-store is given both as a flag and in /etc/docker/daemon.json (moby#31359)\n"
        "    -> remove cluster-store from /etc/docker/daemon.json",
        TAKEN_BACK,
    )
    assert "host1     roll back the changes" in ran.err
    works_without(clean)


ENGINES = (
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


@pytest.mark.parametrize(("prepare", "run", "cause"), ENGINES)
def test_another_engine_than_preflight_saw(clean, prepare, run, cause):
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
    fails(clean, "host2: the engine does not start:\n", cause, TAKEN_BACK)


@pytest.mark.long
def test_a_port_that_is_taken(clean):
    listener = (
        "use Socket; socket(S,PF_INET,SOCK_STREAM,0); setsockopt(S,SOL_SOCKET,SO_REUSEADDR,1); "
        "bind(S,sockaddr_in(8501,INADDR_ANY)) or die; listen(S,9); while (accept(C, S)) { close C }"
    )
    sabotage(
        clean,
        "host1",
        f"systemd-run --quiet --unit=squatter perl -e '{listener}'",
        "systemctl stop squatter 2>/dev/null; true",
    )
    fails(
        clean,
        "host1: the store has elected no leader",
        "cause on host1: the port is taken: ",
        TAKEN_BACK,
        status=6,
    )


@pytest.mark.long
def test_a_store_that_can_not_be_reached(clean):
    rule = REJECTED.format("{}", 8501)
    sabotage(clean, "host2", rule.format("A"), f"{rule.format('D')} 2>/dev/null; true")
    fails(
        clean,
        "host2: the engine is not registered in the store after 20 s\n"
        "  -> is the store's port open from host2? `fab preflight` tests it\n",
        f"cause on host2: the engine does not reach the store at {NET}.11:8501 (moby#29316)",
        TAKEN_BACK,
        status=6,
    )


SWARM = ("--backend", "swarm")


@pytest.fixture
def in_use(clean):
    """Clean hosts with containers of users: one has the name of an anchor, and those on host2 are such as no
    restart policy brings back."""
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


def with_engines_anew(bed):
    """One that has left a swarm may go on to listen on the gossip's port (moby: "timeout waiting for leave
    broadcast"), which the next test is refused for."""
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
def test_what_fails_last_of_all(in_use, more):
    """Behind the health gate, where all but an anchor is there."""
    if more:
        with_engines_anew(in_use)
    fails(
        in_use,
        'The container name "/overweave-anchor-overweave-host3" is already in use',
        TAKEN_BACK,
        more=more,
    )
    assert in_use.do("host2", "docker inspect --format '{{.State.Status}}' app beside held").split() == [
        "running",
        "running",
        "paused",
    ]


@pytest.mark.long
def test_hosts_leave_the_swarm_of_a_run_that_was_killed_by_themselves(clean):
    with_engines_anew(clean)
    before = clean.state()
    clean.broken_off("host1     create overlay network", signal.SIGKILL, "deploy-overlay", *SWARM)
    left = []

    def back():
        left[:] = differences(before, clean.state())
        return not left

    try:
        wait_for(back, 150, "the hosts as they were")
    finally:
        assert left == []


@pytest.mark.long
def test_a_store_that_does_not_take_its_new_settings(deployed):
    """The store that worked has been put away, and comes back."""
    before = deployed.state()
    inventory = deployed.wanted()
    inventory["store"] = {**inventory.get("store", {}), "options": {"no_such_setting": True}}
    ran = deployed.deploy(inventory=deployed.write("i.yml", inventory))
    assert ran.status == 6, ran
    assert ran.said.startswith("overweave: host1: the store has elected no leader")
    assert "  changes rolled back on host1" in ran.said.splitlines()
    wait_for(lambda: are_as_before(deployed, before), 20, "the store as it was")
    assert {n: s.alive["pid"] for n, s in deployed.state().items()} == {
        n: s.alive["pid"] for n, s in before.items()
    }
    assert GREEN in deployed.fab("validate-overlay").ok().out


@pytest.mark.long
def test_a_disk_that_is_full(bare):
    """Where the engine unpacks what is loaded into it."""
    place = "/var/lib/docker/tmp"
    sabotage(
        bare,
        "host1",
        f"mkdir -p {place}; mount -t tmpfs -o size=1m none {place}",
        f"umount {place} 2>/dev/null; true",
    )
    fails(bare, "host1: ", "no space left on device", "cause on host1: a disk is full", TAKEN_BACK)


@pytest.mark.long
def test_an_engine_that_is_killed_whenever_it_starts(clean):
    sabotage(clean, "host3", "kill -9 $1", hook="ExecStartPost")
    fails(clean, "cause on host3: the engine was killed", TAKEN_BACK, late=(6,))


@pytest.mark.long
def test_an_engine_that_is_killed_once_comes_back_and_is_waited_for(clean):
    """systemd starts it again after 2 s: no reason to give up."""
    sabotage(clean, "host3", "[ -e /root/once ] || { touch /root/once; kill -9 $1; }", hook="ExecStartPost")
    clean.undo.append(lambda: clean.do("host3", "rm -f /root/once"))
    ran = clean.deploy()
    assert ran.status in (0, 5), ran
    if ran.status == 5:
        assert "cause on host3: the engine was killed" in ran.said
        assert TAKEN_BACK in ran.said
        clean.do("host3", f"test ! -e {DROP_IN}")


def cut_off(bed, name):
    """Host that loses its ssh while its engine restarts, until its unit is its own again."""
    rules = "iptables -w -{0} OUTPUT -p tcp --sport 22 -j DROP"
    sabotage(bed, name, rules.format("A"), f"{rules.format('D')} 2>/dev/null; true")


def are_as_before(bed, before):
    try:
        return differences(before, bed.state()) == []
    except DOWN:  # an engine is just restarting
        return False


@pytest.mark.long
def test_an_ssh_connection_that_is_cut_off(clean):
    """The host itself misses the heartbeat, and takes back what was begun."""
    cut_off(clean, "host2")
    ready = clean.state()
    ran = clean.deploy()
    assert ran.status == 3, ran
    assert re.search(r"host2: the ssh connection (broke off|is gone)", ran.said), ran.said
    assert "\n  changes rolled back on host1, host3" in ran.said
    assert (
        "\n  host2 is out of reach: it rolls back its changes by itself when it notices that this connection "
        "is gone, or at its next boot" in ran.said
    )
    wait_for(lambda: are_as_before(clean, ready), 60, "host2 as it was")


@pytest.mark.long
def test_the_power_of_a_host_is_lost(clean):
    host3 = clean.lab.host("host3")
    sabotage(clean, "host3", "touch /run/striking; sleep 20", "true")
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
    wait_for(lambda: are_as_before(clean, ready), 60, "host3 as it was")
    works_without(clean)


@on_current
def test_a_host_loses_its_power_in_a_swarm_that_was_just_made(clean):
    host3 = clean.lab.host("host3")
    clean.undo.append(lambda: faults.power_on(host3))
    before = clean.state()
    with under_way(clean, "host1     create overlay network", "deploy-overlay", "--yes") as process:
        # It must not come to its end before the host is off.
        process.send_signal(signal.SIGSTOP)
        faults.power_off(host3)
        process.send_signal(signal.SIGCONT)
        _, err = process.communicate(timeout=SECONDS)
    assert process.returncode == 3, err
    assert "  changes rolled back on host1, host2" in err.splitlines()
    assert "host3 is out of reach: it rolls back its changes by itself" in err
    faults.power_on(host3)
    wait_for(lambda: are_as_before(clean, before), 150, "host3 as it was")


@pytest.mark.long
def test_the_operators_machine_is_lost(clean):
    """SIGKILL in the middle: every host notices, and takes back what was begun."""
    before = clean.state()
    ran = clean.broken_off("host1     run container consul", signal.SIGKILL, "deploy-overlay", "--yes")
    assert ran.status == -signal.SIGKILL
    wait_for(lambda: are_as_before(clean, before), 60, "the hosts as they were")
    ran = clean.deploy("--wait-lock", "30")
    assert ran.status == 0, ran
    assert GREEN in ran.out
