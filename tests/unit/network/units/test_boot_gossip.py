"""The boot unit's program that repairs Docker's gossip, run against fake engines on loopback addresses."""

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
from overweave.network.units import boot_unit
from overweave.remote.facts.installed.boot_unit import GOSSIP_SCRIPT

SCRIPT_TEXT = boot_unit.render_boot_unit_files("10.0.0.2", {"a": "10.0.0.1", "b": "10.0.0.2"})[GOSSIP_SCRIPT]
# Each process has addresses of its own, because tests run side by side.
LOOPBACK_PREFIX = f"127.{os.getpid() // 250 % 250 + 1}.{os.getpid() % 250}"


class GossipServers:
    """Fake engines that gossip on port 7946 of loopback addresses that no other process uses."""

    def __init__(self, stack, count):
        self.stack = stack
        self.engines = []
        for number in range(1, count + 1):
            address = f"{LOOPBACK_PREFIX}.{number}"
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
    program.write_text(SCRIPT_TEXT)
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


def answer_one_request(listener, answer):
    connection, _ = listener.accept()
    with connection:
        connection.recv(1 << 16)
        connection.sendall(answer)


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
        thread = threading.Thread(target=answer_one_request, args=(listener, answer))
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
    return f"{LOOPBACK_PREFIX}.98"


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
    place = f"{LOOPBACK_PREFIX}.99"
    for answer in (b"", b"\x06", b"\xff" * 99, b"\x06\x81\xa5Nodes\xcd\xff\xff", b"\x09" + b"\x81" * 4000):
        with socket.create_server((place, 7946)) as listener:
            thread = threading.Thread(target=answer_one_request, args=(listener, answer))
            thread.start()
            assert run_gossip_script(tmp_path, place) == (2, "")
            thread.join(5)
