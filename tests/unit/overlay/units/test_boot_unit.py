"""The boot unit, which completes what Docker abandons at boot: its plan, and its scripts on a stub engine."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import socket
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import IPv4Address

import msgpack
import pytest
from tests.contract.gossip import GossipStream, Memberlist
from tests.oldest_python import PYTHON

from overweave.agent.gossip.memberlist import GossipMember
from overweave.core.command import CommandResult
from overweave.overlay.units import boot_unit
from overweave.remote.agent import FIND_PYTHON
from overweave.remote.facts.installed.boot_unit import (
    FOLDER,
    FORMER_GOSSIP_SCRIPT,
    GOSSIP_SCRIPT,
    SCRIPT,
    UNIT,
    UNIT_FILE,
    BootUnit,
    question,
)
from overweave.remote.steps import InstallUnit, RemoveUnit

PEERS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}
WANTED_FILES = boot_unit.render_boot_unit_files("10.0.0.2", PEERS)


def test_boot_recovery_service_starts_after_docker_with_own_ip_as_first_argument():
    unit = WANTED_FILES[UNIT_FILE]
    assert f"\nExecStart=/bin/sh {SCRIPT} 10.0.0.2 10.0.0.1 10.0.0.3\n" in unit
    for line in (
        "After=docker.service",
        "PartOf=docker.service",
        "Type=simple",
        "TimeoutStopSec=5",
        "WantedBy=docker.service",
    ):
        assert f"\n{line}\n" in unit


@pytest.mark.parametrize(
    ("its", "why"),
    [
        (BootUnit(), boot_unit.INSTALL_REASON),
        (BootUnit(WANTED_FILES | {SCRIPT: "older"}, enabled=True), "it differs from what is wanted"),
        (BootUnit({SCRIPT: WANTED_FILES[SCRIPT]}, enabled=True), "it differs from what is wanted"),
        (BootUnit(WANTED_FILES, enabled=False), "it is disabled"),
    ],
)
def test_boot_unit_is_installed_when_missing_outdated_or_disabled(its, why):
    assert boot_unit.plan_boot_unit_install("b", its, "10.0.0.2", PEERS) == [
        InstallUnit("b", why, UNIT, WANTED_FILES, its.files, FOLDER)
    ]


def test_boot_unit_install_and_removal_are_idempotent():
    assert (
        boot_unit.plan_boot_unit_install("b", BootUnit(WANTED_FILES, enabled=True), "10.0.0.2", PEERS) == []
    )
    assert boot_unit.plan_boot_unit_removal("b", BootUnit()) == []
    (step,) = boot_unit.plan_boot_unit_removal("b", BootUnit(WANTED_FILES, enabled=True))
    assert step == RemoveUnit(
        "b", "the deployment created it", UNIT, (SCRIPT, GOSSIP_SCRIPT, UNIT_FILE), FOLDER
    )


def test_legacy_perl_script_is_removed_and_restored_on_rollback():
    former = BootUnit(
        {SCRIPT: "old", FORMER_GOSSIP_SCRIPT: "perl", UNIT_FILE: WANTED_FILES[UNIT_FILE]}, enabled=True
    )
    (install,), (remove,) = (
        boot_unit.plan_boot_unit_install("b", former, "10.0.0.2", PEERS),
        boot_unit.plan_boot_unit_removal("b", former),
    )
    assert f"\nrm -f {FORMER_GOSSIP_SCRIPT}\n" in install.change().words[2]
    assert f"printf %s perl > {FORMER_GOSSIP_SCRIPT}\n" in install.undo().text
    assert f"\nrm -f {GOSSIP_SCRIPT}\n" in install.undo().text
    assert FORMER_GOSSIP_SCRIPT in remove.files


@pytest.mark.parametrize(
    ("shown", "enabled", "failed"),
    [
        ("UnitFileState=enabled\nActiveState=failed\n", True, True),
        ("UnitFileState=disabled\nActiveState=inactive\n", False, False),
        ("nonsense", False, False),
    ],
)
def test_boot_unit_query_parses_files_and_unit_state(shown, enabled, failed):
    outputs = (shown, "script", "", "", "unit")
    results = [
        CommandResult(query, 0, text, "") for query, text in zip(question.queries, outputs, strict=True)
    ]
    assert question.parse(results) == BootUnit({SCRIPT: "script", UNIT_FILE: "unit"}, enabled, failed)


class GossipServers:
    """Fake engines that gossip on port 7946 of loopback addresses that no other process uses."""

    def __init__(self, stack, count):
        self.stack = stack
        self.engines = []
        # Of this process alone: tests run side by side.
        place = f"127.{os.getpid() // 250 % 250 + 1}.{os.getpid() % 250}"
        for number in range(1, count + 1):
            address = f"{place}.{number}"
            self.engines.append(Memberlist(f"e{number}", IPv4Address(address)))
            listener = socket.create_server((address, 7946))
            stack.callback(listener.close)
            # An accept that waits would keep the port.
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
            threading.Thread(target=self._serve, args=(listener, self.engines[-1]), daemon=True).start()

    @staticmethod
    def _serve(listener, engine):
        while True:
            try:
                connection, _ = listener.accept()
            except OSError:
                return
            with connection:
                stream, asked = GossipStream(engine), b""
                with contextlib.suppress(AssertionError, OSError):
                    asked += connection.recv(1 << 20)
                    stream.sendall(asked)
                    while piece := stream.recv(1 << 10):
                        connection.sendall(piece)

    def addresses(self):
        return [str(engine.address) for engine in self.engines]


@pytest.fixture
def served():
    with contextlib.ExitStack() as stack:
        yield lambda count: GossipServers(stack, count)


def run_gossip_script(tmp_path, *arguments, action="merge", containers="", store=""):
    program = tmp_path / "boot-gossip.py"
    program.write_text(WANTED_FILES[GOSSIP_SCRIPT])
    process = subprocess.run(
        [PYTHON, "-I", "-S", program, action, store, "", *arguments],
        capture_output=True,
        text=True,
        timeout=30,
        input=containers,
    )
    assert process.stderr == ""
    return process.returncode, process.stdout


def introduce_engines(*engines):
    for engine in engines:
        for other in engines:
            engine.merge(other.members())


def test_boot_script_reconnects_isolated_docker_daemon_to_every_gossip_partition(served, tmp_path):
    fleet = served(4)
    alone, *others = fleet.engines
    introduce_engines(*others[:2])
    introduce_engines(others[2])
    peer_addresses = " ".join(fleet.addresses()[1:])
    message = f"the gossip was split: introduced this engine to those at {peer_addresses}\n"
    assert run_gossip_script(tmp_path, *fleet.addresses()) == (3, message)
    assert sorted(alone.seen()) == ["e2", "e3", "e4"]
    assert all("e1" in other.seen() for other in others)
    assert run_gossip_script(tmp_path, *fleet.addresses()) == (0, "")


def test_boot_script_makes_gossip_members_that_consider_each_other_dead_reconnect(served, tmp_path):
    fleet = served(2)
    one, two = fleet.engines
    introduce_engines(one, two)
    one.merge([GossipMember("e2", two.address, 7946, 5, 2)])
    two.merge([GossipMember("e1", one.address, 7946, 300, 2)])
    assert (one.seen(), two.seen()) == ([], [])
    assert run_gossip_script(tmp_path, *fleet.addresses())[0] == 3
    assert (one.seen(), two.seen()) == (["e2"], ["e1"])
    # Whoever was outbid hears of it, and has the last word about itself.
    assert two.known["e1"].incarnation == 301


def test_gossip_repair_ignores_offline_peers_but_fails_if_local_daemon_does_not_answer(served, tmp_path):
    fleet = served(1)
    (own,) = fleet.addresses()
    off = own.rpartition(".")[0] + ".77"
    assert run_gossip_script(tmp_path, own, off) == (0, "")
    assert run_gossip_script(tmp_path, off, own) == (2, "")


NETWORK, ENDPOINT = "a" * 64, "b" * 64


def capture_serf_events(tmp_path, local_address, *peers, words=(), unseen=(), status=0, **more):
    """Run the gossip script and return the (name, payload) of each serf user event that it sends by UDP.

    The receiving engine sees all peers except ``unseen``. The script must exit with ``status``.
    """
    state = b"\x02" + msgpack.packb(
        {"LTime": 9, "StatusLTimes": {"e1": 3}, "EventLTime": 300, "Events": None}
    )
    members = [
        {
            "Name": f"e{number}",
            "Addr": IPv4Address(address).packed,
            "Port": 7946,
            "Incarnation": 1,
            "State": 2 if address in unseen else 0,
        }
        for number, address in enumerate((local_address, *peers))
    ]
    header = {"Nodes": len(members), "UserStateLen": len(state), "Join": False}
    answer = (
        b"\x06" + b"".join(msgpack.packb(part, use_bin_type=False) for part in (header, *members)) + state
    )
    with (
        socket.create_server((local_address, 7946)) as listener,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as datagrams,
    ):
        datagrams.bind((local_address, 7946))
        datagrams.settimeout(0)

        def serve():
            connection, _ = listener.accept()
            with connection:
                connection.recv(1 << 16)
                connection.sendall(answer)

        thread = threading.Thread(target=serve)
        thread.start()
        assert run_gossip_script(tmp_path, local_address, *peers, *words, **more) == (status, "")
        socket.create_connection((local_address, 7946)).close()  # should nobody have asked
        thread.join(5)
        events = []
        with contextlib.suppress(BlockingIOError):
            while message := datagrams.recv(1 << 16):
                assert message[:2] == b"\x08\x03", "a user message of memberlist, a user event of serf"
                event = msgpack.unpackb(message[2:])
                assert (event["LTime"], event["CC"]) == (300, False)
                events.append((event["Name"], event["Payload"]))
        return events


@pytest.fixture
def own():
    """Return a loopback address that only this process uses."""
    return f"127.{os.getpid() // 250 % 250 + 1}.{os.getpid() % 250}.98"


@pytest.mark.parametrize(
    ("line", "told"),
    [
        (f"{NETWORK} {ENDPOINT} 10.211.0.5 16 02:42:0a:d3:00:05", "10.211.0.5 255.255.0.0 02:42:0a:d3:00:05"),
        (f"{NETWORK} {ENDPOINT} 10.9.0.5 29 02:42:0a:09:00:05", "10.9.0.5 255.255.255.248 02:42:0a:09:00:05"),
        ("no container\n\n" + "x" * 99, ""),
        (f"{NETWORK} {ENDPOINT}  0 ", ""),
    ],
)
def test_boot_script_sends_serf_join_event_to_docker_gossip_for_each_local_container(
    tmp_path, own, line, told
):
    found = capture_serf_events(tmp_path, own, containers=f"{line}\n")
    assert found == ([(f"jl {own} {NETWORK} {ENDPOINT}", f"join {told}")] if told else [])


def make_endpoint_record(number, address, locator, name=""):
    """Return an endpoint in the form in which Consul lists it."""
    endpoint = {
        "ep_iface": {"addr": address, "dstPrefix": "eth", "mac": f"02:42:00:00:00:{number:02x}"},
        "locator": locator,
        "name": name or "é" * number,
    }
    value = base64.b64encode(json.dumps(endpoint, separators=(",", ":")).encode()).decode()
    key = f"docker/network/v1.0/endpoint/{NETWORK}/{number:064x}/"
    return {"LockIndex": 0, "Key": key, "Flags": 0, "Value": value, "CreateIndex": 9}


@contextlib.contextmanager
def serve_store(address, records, status=200):
    """Serve ``records`` for a single request, and yield the store's URL as engines write it."""

    class Store(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(status)
            self.end_headers()
            wanted = self.path == "/v1/kv/docker/network/v1.0/endpoint/?recurse=true"
            self.wfile.write(
                json.dumps(records if wanted and status == 200 else [], separators=(",", ":")).encode()
            )

        def log_message(self, *arguments):
            pass

    with HTTPServer((address, 0), Store) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        yield f"consul://{address}:{server.server_port}"


@pytest.mark.parametrize("status", [200, 500])
def test_boot_script_tells_local_docker_about_remote_containers_listed_in_consul(tmp_path, own, status):
    """Endpoints of the local host, of unknown hosts and with duplicate addresses are skipped.

    So are those of a peer that the engine does not see in the gossip: it would miss later changes to their
    entries, and a proof has to reveal that fault.
    """
    records = [
        *(make_endpoint_record(n, f"10.211.0.{n}/16", "10.0.0.2") for n in range(2, 9)),
        make_endpoint_record(20, "10.211.0.20/16", own),
        make_endpoint_record(21, "10.211.0.21/16", "10.0.0.99"),
        make_endpoint_record(22, "10.211.0.22/16", "10.0.0.2"),
        make_endpoint_record(23, "10.211.0.22/16", "10.0.0.3"),
        make_endpoint_record(25, "10.211.0.25/16", "127.0.0.4"),
        {"Key": f"docker/network/v1.0/endpoint/{NETWORK}/{24:064x}/", "Value": "bm9uc2Vuc2U="},
    ]

    with serve_store(own, records, status) as url:
        ran = run_gossip_script(tmp_path, own, "10.0.0.2", "10.0.0.3", "127.0.0.4", store=url, action="list")
    wanted = [f"10.0.0.2 {NETWORK} 10.211.0.{n} 02:42:00:00:00:{n:02x}\n" for n in range(2, 9)]
    blind = f"127.0.0.4 {NETWORK} 10.211.0.25 02:42:00:00:00:19\n"
    assert ran == (0, "".join([*wanted, blind]) if status == 200 else ""), "those that it does not see, too"
    with serve_store(own, records, status) as url:
        found = capture_serf_events(
            tmp_path, own, "10.0.0.2", "10.0.0.3", "127.0.0.4", unseen=["127.0.0.4"], store=url
        )
    wanted = [
        (f"jl 10.0.0.2 {NETWORK} {n:064x}", f"join 10.211.0.{n} 255.255.0.0 02:42:00:00:00:{n:02x}")
        for n in range(2, 9)
    ]
    assert found == (wanted if status == 200 else [])


@pytest.mark.parametrize(
    ("name", "locators", "ours"),
    [
        ("app.1", ["own"], True),
        ("app.1", [], False),
        ("app.1", ["10.0.0.2"], False),
        ("app-1", ["own"], False),
    ],
)
def test_gossip_leave_event_is_sent_only_if_stale_endpoint_belongs_to_this_host(
    tmp_path, own, name, locators, ours
):
    """An endpoint does not count as this host's if another host has a container of that name."""
    records = [make_endpoint_record(9, "10.211.0.9/16", "10.0.0.2")]
    for number, locator in enumerate(locators, 2):
        host = own if locator == "own" else locator
        records.append(make_endpoint_record(number, f"10.211.0.{number}/16", host, "app.1"))
    with serve_store(own, records) as url:
        found = capture_serf_events(
            tmp_path, own, action="leave", words=(NETWORK, name), store=url, status=int(not ours)
        )
    leave_event = (f"jl {own} {NETWORK} {2:064x}", "leave 10.211.0.2 255.255.0.0 02:42:00:00:00:02")
    assert found == ([leave_event] if ours else [])


def test_malformed_gossip_reply_counts_as_no_answer(tmp_path):
    place = f"127.{os.getpid() // 250 % 250 + 1}.{os.getpid() % 250}.99"
    for answer in (b"", b"\x06", b"\xff" * 99, b"\x06\x81\xa5Nodes\xcd\xff\xff", b"\x09" + b"\x81" * 4000):
        with socket.create_server((place, 7946)) as listener:

            def serve(listener=listener, answer=answer):
                connection, _ = listener.accept()
                with connection:
                    connection.recv(1 << 16)
                    connection.sendall(answer)

            thread = threading.Thread(target=serve)
            thread.start()
            assert run_gossip_script(tmp_path, place) == (2, "")
            thread.join(5)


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
"network inspect "*) grep -qw "$3" networks ;;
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
at() { if [ "$TZ" = UTC ]; then echo "Sun 2026-11-22 09:$1 UTC"; else echo "Sun 2026-11-22 17:$1 CST"; fi; }
case "$*" in
"--quiet is-failed docker.service") [ -e "$ENGINE/failed" ] ;;
"--no-block restart docker.service") echo "restart" >> "$ENGINE/log" ;;
*"start docker.service") touch "$ENGINE/up"; rm "$ENGINE/failed" ;;
"cat docker.service") cat "$ENGINE/unit" ;;
"show -p MainPID "*) cat "$ENGINE/pid" ;;
"show -p ExecMainStartTimestamp "*) at 43:43 ;;
"show -p ActiveEnterTimestamp "*) at 43:55 ;;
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
        self.file.write_text(WANTED_FILES[SCRIPT])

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

    def run(self, seconds=20):
        process = subprocess.run(
            ["sh", self.file, "10.0.0.1", "10.0.0.2"],
            capture_output=True,
            text=True,
            timeout=30,
            env={
                "PATH": f"{self.bin}:{os.environ['PATH']}",
                "ENGINE": str(self.engine),
                "OVERWEAVE_SECONDS": str(seconds),
                "OVERWEAVE_ONCE": str(self.engine / "once"),
                "OVERWEAVE_NO_STORE": str(self.engine / "drop-ins/no-store.conf"),
                "OVERWEAVE_SPACES": str(self.engine),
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
    host.file.write_text(WANTED_FILES[SCRIPT].replace(FIND_PYTHON, "python=\n"))
    host.given_up()
    status, (skipped, *rest) = host.run()
    assert skipped.startswith("no Python 3.8 or later: skipped the repair of the gossip")
    assert (status, rest[-1], host.log()) == (0, "all there", [f"start {CONTAINER_ID}"])


def test_boot_script_starts_container_that_docker_left_stopped_without_an_error(host):
    (host.given_up() / "quiet").touch()
    assert host.run() == (0, ["started app: Docker did not, and nobody had stopped it", "all there"])


def test_boot_script_adds_permanent_fdb_entry_where_only_neighbour_entry_exists(host):
    """The engine itself resolves peers that have neither entry. Complete pairs stay, wherever they point."""
    peers = [f"10.0.0.2 id1 10.9.0.{n} 02:42:0a:09:00:0{n}" for n in range(2, 7)]
    (host.engine / "peers").write_text("\n".join([*peers, "10.0.0.2 id9 10.8.0.2 02:42:0a:08:00:02", ""]))
    (host.engine / "1-id1").touch()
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
        MANUALLY_STOPPED | {"FinishedAt": "2026-11-22T09:43:55.0Z"},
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


def test_container_created_after_engine_start_is_not_started(host):
    """Otherwise the script would start a container that a user created, started and stopped meanwhile."""
    (host.given_up(made="2026-11-22T09:43:43.5Z") / "quiet").touch()
    assert host.run() == (0, ["all there: nothing was to be done"])
    assert host.log() == []


def test_boot_script_does_not_start_container_that_is_on_no_overlay_network(host):
    host.given_up(networks="other=id9")
    (host.engine / "networks").write_text("id1 overweave global\n")
    (host.engine / "then").write_text("")
    host.program("docker", DOCKER_STUB.replace("grep -qw", "true"))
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
