"""The boot unit's script that starts the containers that Docker gave up on, run against a stub engine."""

from __future__ import annotations

import fcntl
import json
import os
import subprocess

import pytest

from overweave.network.units import boot_unit
from overweave.remote.agent import FIND_PYTHON
from overweave.remote.facts.installed.boot_unit import SCRIPT

SCRIPT_TEXT = boot_unit.render_boot_unit_files("10.0.0.2", {"a": "10.0.0.1", "b": "10.0.0.2"})[SCRIPT]
DOCKER_STUB = """\
#!/bin/sh
# An engine of files: what it was asked decides, as far as finish-boot.sh asks.
cd "$ENGINE" || exit
[ -e up ] || { echo "Cannot connect to the Docker daemon" >&2; exit 1; }
case "$*" in
"network ls "*) cat networks ;;
"network disconnect -f "*) echo "$*" >> log; rm -f containers/*/fails ;;
"rename "*) echo "$*" >> log ;;
"network inspect --format {{.Driver}} "*) echo overlay ;;
"info --format {{.DockerRootDir}}") pwd ;;
"info "*) echo "$(cat swarm 2> /dev/null || echo inactive) $(pwd)" ;;
"ps "*) ls containers ;;
"start "*)
  if [ -e "containers/$2/fails" ]; then cat "containers/$2/fails" >&2; echo "fails" >> log; exit 1; fi
  [ -e "containers/$2/ends" ] || rm "containers/$2/listed"
  echo "$*" >> log ;;
"restart "*) echo "$*" >> log; sh "containers/$2/restart" ;;
*IPAMConfig*) cat "containers/$5/endpoints" ;;
*RestartPolicy*NetworkID*'{{end}}{{end}} '*)
  shift 3
  for id; do cat "containers/$id/listed" 2> /dev/null; done; true ;;
*println*)
  shift 3
  for id; do cat "containers/$id/joined" 2> /dev/null; done; true ;;
*State.Error*)
  if [ -e "containers/$4/why" ]; then cat "containers/$4/why"; exit; fi
  [ -e "containers/$4/quiet" ] || echo "network overweave not found" ;;
*) echo "not understood: $*" >&2; exit 9 ;;
esac
"""
SYSTEMCTL_STUB = """\
#!/bin/sh
# As on a host in China.
day="Sun 2026-11-22"
[ ! -e "$ENGINE/restarted" ] || day="Mon 2026-11-23"
at() { if [ "$TZ" = UTC ]; then echo "$day 09:$1 UTC"; else echo "$day 17:$1 CST"; fi; }
case "$*" in
"--quiet is-failed docker.service") [ -e "$ENGINE/failed" ] ;;
"--quiet is-active docker.service") [ ! -e "$ENGINE/stopped" ] ;;
"--quiet is-"*" overweave-boot.service") false ;;
"--no-block restart docker.service") echo "restart" >> "$ENGINE/log" ;;
*"start docker.service") touch "$ENGINE/up"; rm "$ENGINE/failed" ;;
"cat docker.service") cat "$ENGINE/unit" ;;
"show -p MainPID "*) cat "$ENGINE/pid" ;;
"show -p ExecMainStartTimestamp "*) at 43:43 ;;
"show -p ActiveEnterTimestamp "*) case "$*" in *=us) at 43:55.400000 ;; *) at 43:55 ;; esac ;;
esac
"""
NSENTER_STUB = """\
#!/bin/sh
shift
case "$*" in
"ip neigh show nud permanent") cat "$ENGINE/neighbours" ;;
"bridge fdb show") cat "$ENGINE/forwarding" ;;
"bridge fdb replace "*) echo "$*" >> "$ENGINE/log" ;;
*) exit 9 ;;
esac
"""
AGENT_STUB = """\
#!/bin/sh
[ "$3" != -c ] || exit 0
shift 3
case $1 in
list) cat "$ENGINE/peers" 2> /dev/null ;;
leave) echo "left $5 $6 at $4" >> "$ENGINE/log"; exit "$(cat "$ENGINE/left")" ;;
merge)
  echo "$2" >> "$ENGINE/store"
  cat > "$ENGINE/told"
  [ ! -e "$ENGINE/gossip" ] || exit "$(cat "$ENGINE/gossip")" ;;
*) exit 9 ;;
esac
"""
CONTAINER_ID = "aaaa"


@pytest.fixture
def host(tmp_path):
    machine = BootingHost(tmp_path)
    # A process with the engine's flags.
    words = ["sh", "-c", "read wait", "dockerd", "--cluster-store=consul://127.0.0.1:8500"]
    with subprocess.Popen(words, stdin=subprocess.PIPE) as engine:
        (machine.engine / "pid").write_text(f"{engine.pid}\n")
        yield machine


class BootingHost:
    """A fake host that keeps its engine's state in a folder. Its clock advances only when the script
    sleeps."""

    def __init__(self, folder):
        self.engine, self.bin = folder / "engine", folder / "bin"
        (self.engine / "containers").mkdir(parents=True)
        (self.engine / "up").touch()
        (self.engine / "mounts").touch()
        (self.engine / "networks").write_text("id1 overweave global\n")
        self.bin.mkdir()
        self.turns = folder / "turns"
        sleep = f'#!/bin/sh\necho >> {self.turns}\n[ ! -e "$ENGINE/then" ] || sh "$ENGINE/then"\n'
        cut = f"#!/bin/sh\nwc -l < {self.turns}\n"
        for name, text in (
            ("docker", DOCKER_STUB),
            ("systemctl", SYSTEMCTL_STUB),
            ("sleep", sleep),
            ("nsenter", NSENTER_STUB),
            ("python3.8", AGENT_STUB),
            ("cut", cut),
        ):
            self.program(name, text)
        self.turns.touch()
        self.file = folder / "finish-boot.sh"
        self.file.write_text(SCRIPT_TEXT)

    def program(self, name, text):
        """Install a stub program on the host's PATH."""
        (self.bin / name).write_text(text)
        (self.bin / name).chmod(0o755)

    def given_up(self, name="app", networks="overweave=id1", made="2026-11-22T09:43:42.9Z", **config):
        """Add a container that Docker failed to start, and return its folder."""
        container_dir = self.engine / "containers" / CONTAINER_ID
        container_dir.mkdir()
        (container_dir / "listed").write_text(f"{CONTAINER_ID} {made} /{name} {networks}\n")
        known = {"HasBeenStartedBefore": True, "HasBeenManuallyStopped": False} | config
        (container_dir / "config.v2.json").write_text(json.dumps(known, separators=(",", ":")))
        return container_dir

    def run(self, seconds=20, arguments=("10.0.0.1", "10.0.0.2")):
        process = subprocess.run(
            ["sh", self.file, *arguments],
            capture_output=True,
            text=True,
            timeout=30,
            env={
                "PATH": f"{self.bin}:{os.environ['PATH']}",
                "ENGINE": str(self.engine),
                "OVERWEAVE_SECONDS": str(seconds),
                "OVERWEAVE_LOCK": str(self.engine / "lock"),
                "OVERWEAVE_ONCE": str(self.engine / "once"),
                "OVERWEAVE_NO_STORE": str(self.engine / "drop-ins/no-store.conf"),
                "OVERWEAVE_MOUNTS": str(self.engine / "mounts"),
            },
        )
        assert process.stderr == ""
        return process.returncode, process.stdout.splitlines()

    def log(self):
        log = self.engine / "log"
        return log.read_text().splitlines() if log.exists() else []


def test_boot_script_changes_nothing_on_healthy_host(host):
    assert host.run() == (0, ["all there: nothing was to be done"])
    assert host.log() == []


def test_boot_script_announces_to_gossip_only_containers_on_cluster_store_overlays(host):
    container_dir = host.engine / "containers" / CONTAINER_ID
    container_dir.mkdir()
    (container_dir / "joined").write_text("id1 e1 10.0.0.2 24 02:42\nid9 e9 10.9.0.2 24 02:43\n\n")
    assert host.run() == (0, ["all there: nothing was to be done"])
    assert (host.engine / "told").read_text() == "id1 e1 10.0.0.2 24 02:42\n"
    assert (host.engine / "store").read_text().split("\n") == ["", "consul://127.0.0.1:8500", ""], "once"


def test_boot_script_starts_container_that_docker_failed_to_start_and_logs_dockers_error(host):
    host.given_up()
    assert host.run() == (
        0,
        ["started app: Docker had given it up: network overweave not found", "all there"],
    )
    assert host.log() == [f"start {CONTAINER_ID}"]


def test_boot_without_python_starts_containers_and_skips_gossip_repair(host):
    host.file.write_text(SCRIPT_TEXT.replace(FIND_PYTHON, "python=\n"))
    host.given_up()
    status, (skipped, *rest) = host.run()
    assert skipped.startswith("no Python 3.8 or later: skipped the repair of the gossip")
    assert (status, rest[-1], host.log()) == (0, "all there", [f"start {CONTAINER_ID}"])


def test_boot_script_starts_container_that_docker_left_stopped_without_an_error(host):
    (host.given_up() / "quiet").touch()
    assert host.run() == (0, ["started app: Docker did not, and nobody had stopped it", "all there"])


@pytest.mark.parametrize("space", ["1-id1", "overlay/0-id1"])
def test_boot_script_adds_permanent_fdb_entry_where_only_neighbour_entry_exists(host, space):
    """The engine itself resolves peers that have neither entry. Complete pairs stay, wherever they point."""
    peers = [f"10.0.0.2 id1 10.9.0.{n} 02:42:0a:09:00:0{n}" for n in range(2, 7)]
    (host.engine / "peers").write_text("\n".join([*peers, "10.0.0.2 id9 10.8.0.2 02:42:0a:08:00:02", ""]))
    (host.engine / "mounts").write_text(f"9 1 0:4 net:[7] /run/docker/netns/{space} rw - nsfs nsfs rw\n")
    neighbours = [f"10.9.0.{n} dev vxlan0 lladdr 02:42:0a:09:00:0{n} PERMANENT" for n in (2, 3, 4, 5)]
    (host.engine / "neighbours").write_text("\n".join([*neighbours, ""]))
    forwarding = [
        "02:42:0a:09:00:02 dev vxlan0 dst 10.0.0.2 link-netnsid 0 self permanent",
        "02:42:0a:09:00:03 dev vxlan0 dst 10.0.0.2 link-netnsid 0 self",
        "02:42:0a:09:00:05 dev vxlan0 dst 10.0.0.9 link-netnsid 0 self permanent",
        "02:42:0a:09:00:09 dev vxlan0 master br0 permanent",
    ]
    (host.engine / "forwarding").write_text("\n".join([*forwarding, ""]))
    message = "wrote the missing FDB entry of 10.9.0.{} on overweave: it points to 10.0.0.2"
    assert host.run() == (
        0,
        [message.format(3), message.format(4), "all there: nothing was to be done"],
    )
    write = "bridge fdb replace 02:42:0a:09:00:0{} dev vxlan0 dst 10.0.0.2 self permanent"
    assert host.log() == [write.format(3), write.format(4)]


def test_repeatedly_exiting_container_does_not_fail_boot_script(host):
    for mark in ("quiet", "ends"):
        (host.given_up() if mark == "quiet" else host.engine / "containers" / CONTAINER_ID).joinpath(
            mark
        ).touch()
    started = "started app: Docker did not, and nobody had stopped it"
    assert host.run() == (0, [*[started] * 5, "all there"])


MANUALLY_STOPPED = {"HasBeenManuallyStopped": True}


@pytest.mark.parametrize(
    "config",
    [
        MANUALLY_STOPPED,
        {"HasBeenStartedBefore": False},
        MANUALLY_STOPPED | {"FinishedAt": "2026-11-22T09:43:42.999Z"},
        MANUALLY_STOPPED | {"FinishedAt": "2026-11-22T09:43:55.5Z"},
        MANUALLY_STOPPED | {"FinishedAt": "nonsense"},
        MANUALLY_STOPPED | {"FinishedAt": "2026-11-22T09:43:50Z", "HasBeenStartedBefore": False},
    ],
)
def test_manually_stopped_or_never_started_container_is_not_started(host, config):
    host.given_up(**config)
    assert host.run() == (0, ["all there: nothing was to be done"])


def test_swarm_worker_starts_container_without_waiting_for_network(host):
    (host.engine / "swarm").write_text("active")
    (host.engine / "networks").write_text("")
    (host.engine / "gossip").write_text("2")
    host.given_up()
    assert host.run()[0] == 0, "nobody looks at the gossip of a swarm"
    assert host.log() == ["start aaaa"]


def test_boot_script_waits_for_engine_to_rejoin_swarm(host):
    (host.engine / "swarm").write_text("pending")
    assert host.run(5) == (1, ["gave up after 5 s: the engine is not in its swarm yet: pending"])


def test_container_starts_when_swarm_manager_returns_late(host):
    (host.engine / "swarm").write_text("pending")
    fails = host.given_up() / "fails"
    fails.write_text("invalid cluster node while attaching to network\n")
    manager_returns = f'rm -f {fails}; echo active > "$ENGINE/swarm"'
    (host.engine / "then").write_text(f'[ "$(wc -l < {host.turns})" -lt 9 ] || {{ {manager_returns}; }}\n')
    assert host.run()[0] == 0
    assert host.log() == ["start aaaa"]


@pytest.mark.parametrize(
    "message",
    [
        "Could not attach to network id1: context deadline exceeded",
        "could not find a network matching network mode overweave: network overweave not found",
    ],
)
def test_start_is_repeated_for_as_long_as_swarm_fails_to_provide_network(host, message):
    (host.engine / "swarm").write_text("active")
    fails = host.given_up() / "fails"
    fails.write_text(message)
    (host.engine / "then").write_text(f'[ "$(wc -l < {host.turns})" -lt 9 ] || rm -f {fails}\n')
    assert host.run()[0] == 0


def test_container_is_started_again_after_its_restart_for_a_swarm_address_failed(host):
    (host.engine / "swarm").write_text("active")
    container = host.given_up()
    (container / "endpoints").write_text("o4xs4aup2n83rdarm5zoqzpt0 null\n")
    (container / "restart").write_text(
        f"cd {container}; rm endpoints; echo '{CONTAINER_ID} error /app overweave=id1' > listed\n"
        "sed -i s/false/true/ config.v2.json; echo 'attaching to network failed' >&2; exit 1\n"
    )
    assert host.run() == (
        0,
        [
            "restarting app: Docker gave it an address without asking the swarm",
            "app does not start: attaching to network failed",
            "started app: Docker had given it up: network overweave not found",
            "all there",
        ],
    )


def test_container_stopped_during_engine_startup_is_started(host):
    """After dockerd was killed, Docker marks such a container as manually stopped."""
    (host.given_up(**MANUALLY_STOPPED, FinishedAt="2026-11-22T09:43:53.741496462Z") / "quiet").touch()
    assert host.run() == (0, ["started app: Docker did not, and nobody had stopped it", "all there"])


@pytest.mark.parametrize(("stopped", "is_started"), [("09:43:53.7Z", True), ("09:43:58.7Z", False)])
def test_own_restart_of_the_engine_keeps_in_mind_who_stopped_a_container(host, stopped, is_started):
    (host.given_up(**MANUALLY_STOPPED, FinishedAt=f"2026-11-22T{stopped}") / "quiet").touch()
    (host.engine / "drop-ins").mkdir()
    (host.engine / "drop-ins/no-store.conf").touch()
    assert host.run() == (0, ["restarting the engine with its store"])
    (host.engine / "restarted").touch()
    assert host.run()[0] == 0
    assert host.log() == ["restart", *[f"start {CONTAINER_ID}"] * is_started]


def test_container_created_after_engine_start_is_not_started(host):
    """Otherwise the script would start a container that a user created, started and stopped meanwhile."""
    (host.given_up(made="2026-11-22T09:43:43.5Z") / "quiet").touch()
    assert host.run() == (0, ["all there: nothing was to be done"])
    assert host.log() == []


def test_boot_script_does_not_start_container_that_is_on_no_overlay_network(host):
    host.given_up(networks="other=id9")
    (host.engine / "networks").write_text("id1 overweave global\nid9 other local\n")
    assert host.run() == (0, ["all there: nothing was to be done"])


def test_boot_script_waits_for_network_and_reports_timeout(host):
    host.given_up()
    (host.engine / "networks").write_text("")
    assert host.run(5) == (1, ["gave up after 5 s: app waits for its network overweave"])
    host.turns.write_text("")
    (host.engine / "then").write_text(
        f'[ "$(wc -l < {host.turns})" -lt 3 ] || echo "id1 overweave global" > "$ENGINE/networks"\n'
    )
    assert host.run()[1][-1] == "all there"
    assert host.log() == [f"start {CONTAINER_ID}"]


def test_failing_container_start_is_tried_five_times(host):
    container_dir = host.given_up()
    (container_dir / "fails").write_text("port is already allocated\n")
    status, output = host.run()
    assert (status, output) == (
        1,
        ["app does not start: port is already allocated"] * 5 + ["gave up after 20 s: app is not running"],
    )


NAME_TAKEN_ERROR = """\
Error response from daemon: endpoint with name app already exists in network overweave
Error: failed to start containers: aaaa
"""


def test_boot_script_removes_stale_endpoint_whose_name_prevents_container_from_starting(host):
    (host.given_up() / "fails").write_text(NAME_TAKEN_ERROR)
    (host.engine / "left").write_text("0")
    assert host.run() == (
        0,
        [
            "freed the name app on overweave: "
            "an endpoint that an earlier start had left in the store kept it",
            "started app: Docker had given it up: network overweave not found",
            "all there",
        ],
    )
    assert host.log() == [
        "fails",
        "left id1 app at 10.0.0.1",
        "rename app overweave-aside-app",
        "network disconnect -f overweave app",
        "rename overweave-aside-app app",
        "start aaaa",
    ]


def test_boot_script_keeps_conflicting_endpoint_that_belongs_to_another_host(host):
    (host.given_up() / "fails").write_text(NAME_TAKEN_ERROR)
    (host.engine / "left").write_text("1")
    status, output = host.run()
    assert (status, output[0]) == (1, f"app does not start: {NAME_TAKEN_ERROR.splitlines()[0]}")
    assert not [line for line in host.log() if "disconnect" in line or "rename" in line]


def test_temporarily_renamed_container_regains_name_after_power_loss(host):
    host.given_up("overweave-aside-app")
    assert host.run()[0] == 0
    assert host.log() == ["rename aaaa app", "start aaaa"]


def test_docker_stuck_after_power_loss_is_restarted_once_without_cluster_store_flags(host):
    exec_start, drop_in = (
        "ExecStart=/usr/sbin/dockerd -H fd:// $DOCKER_OPTS",
        host.engine / "drop-ins/no-store.conf",
    )
    flags = "--cluster-store=consul://10.0.0.1:8501 --cluster-advertise=eth0:2376 --cluster-store-opt=kv.x=/y"
    (host.engine / "unit").write_text(
        f"ExecStart=/bin/old\nExecStart=\n{exec_start} {flags}\n\nExecReload=\n"
    )
    container_dir = host.given_up()
    (container_dir / "why").write_text(
        'could not get network sandbox (oper true): failed get network namespace ""\n'
    )
    (container_dir / "fails").write_text("as before\n")
    message = "the engine is stuck with endpoints from before a power loss: restarting it without its store"
    assert host.run(5)[1][0] == message
    assert host.log()[:2] == ["restart", "fails"], "what a restart does not help is tried as all else"
    assert drop_in.read_text() == f"[Service]\nExecStart=\n{exec_start}\n"
    assert host.run() == (0, ["restarting the engine with its store"])
    assert not drop_in.parent.exists()
    host.turns.write_text("")
    assert message not in host.run(5)[1]
    assert host.log().count("restart") == 2


def test_failed_docker_service_is_started_again(host):
    (host.engine / "up").unlink()
    (host.engine / "failed").touch()
    assert host.run() == (
        0,
        ["the engine does not start: systemd has given it up, once more", "all there"],
    )


@pytest.mark.parametrize(
    ("code", "waits"),
    [
        (3, "the gossip was split"),
        (2, "the engine takes no part in the gossip"),
        (1, "the gossip could not be checked"),
    ],
)
def test_boot_script_retries_unhealthy_gossip_until_timeout(host, code, waits):
    (host.engine / "gossip").write_text(str(code))
    assert host.run(5) == (1, [f"gave up after 5 s: {waits}"])


def test_boot_script_keeps_trying_slowly_after_five_starts(host):
    fails = host.given_up() / "fails"
    fails.write_text("connection refused\n")
    (host.engine / "then").write_text(f'[ "$(wc -l < {host.turns})" -lt 9 ] || rm -f {fails}\n')
    assert host.run(60)[0] == 0
    assert host.log() == [*["fails"] * 5, "start aaaa"]


def fail_restart(host, policy="always", limit=0, error="no route", **config):
    """Add a container on a routed network whose restart has failed, and return its folder."""
    (host.engine / "networks").write_text("id1 overweave bridge\n")
    state = {"Running": False, "Error": error, "StartedAt": "first"}
    container = host.given_up(made="error", State=state, **config)
    settings = {"RestartPolicy": {"Name": policy, "MaximumRetryCount": limit}}
    (container / "hostconfig.json").write_text(json.dumps(settings, separators=(",", ":")))
    return container


def watch(host, turns=3):
    host.turns.write_text("")
    (host.engine / "then").write_text(f'[ "$(wc -l < {host.turns})" -lt {turns} ]\n')
    return host.run(arguments=["watch"])[1]


@pytest.mark.parametrize(
    ("case", "starts"),
    [
        ({}, True),
        ({"policy": "on-failure", "RestartCount": 9}, True),
        ({"policy": "on-failure", "limit": 3, "RestartCount": 2}, True),
        ({"policy": "on-failure", "limit": 3, "RestartCount": 3}, False),
        ({"policy": "no"}, False),
        ({"policy": ""}, False),
        ({"error": ""}, False),
        ({"HasBeenStartedBefore": False}, False),
        (MANUALLY_STOPPED, False),
    ],
)
def test_watch_starts_only_what_the_restart_policy_asks_for(host, case, starts):
    fail_restart(host, **case)
    watch(host)
    assert host.log() == ["start aaaa"] * starts


@pytest.mark.parametrize(
    ("ended", "starts"), [("42.9", False), ("50.0", True), ("55.3", True), ("55.5", False)]
)
def test_watch_starts_only_what_a_killed_engines_successor_has_stopped(host, ended, starts):
    finished = f"2026-11-22T09:43:{ended}Z"
    fail_restart(host, "unless-stopped", error="", FinishedAt=finished, **MANUALLY_STOPPED)
    watch(host)
    assert host.log() == ["start aaaa"] * starts


def test_watch_backs_off_and_logs_an_error_once(host):
    (fail_restart(host) / "fails").write_text("no route\n")
    assert watch(host, 40) == ["app does not start: no route"]
    assert host.log() == ["fails"] * 4


def test_watch_leaves_a_stopped_engine_alone(host):
    fail_restart(host)
    (host.engine / "stopped").touch()
    (host.engine / "up").unlink()
    assert watch(host) == []


def test_only_an_explicit_try_starts_a_container_during_a_change(host):
    fail_restart(host)
    with (host.engine / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert watch(host) == []
        assert host.run(arguments=["now"])[0] == 0
    assert host.log() == ["start aaaa"]


def test_container_is_kept_down_until_its_next_start(host):
    config = fail_restart(host) / "config.v2.json"
    assert host.run(arguments=["keep-down", CONTAINER_ID]) == (0, [])
    assert (watch(host), host.run(arguments=["list"])) == ([], (0, []))
    config.write_text(config.read_text().replace("first", "second"))
    assert host.run(arguments=["list"]) == (0, [CONTAINER_ID])
