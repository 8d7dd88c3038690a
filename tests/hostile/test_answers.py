"""Malformed or endless responses from engines and stores give an Overweave error, in bounded memory."""

from __future__ import annotations

import contextlib
import io
import json
import resource
import socket
import threading

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.unit.remote.facts.test_host import QUERY_OUTPUTS, CannedReader

from overweave.backends.cluster_store.clients.consul import ConsulHttp
from overweave.backends.cluster_store.teardown import plan_teardown
from overweave.checks.status import summarize
from overweave.cli.report import data, terminal, text
from overweave.core.command import Secret
from overweave.core.errors import ConnectionProblem, EngineError, OverweaveError, StoreError
from overweave.core.model import Access, Fleet, Host
from overweave.deploy.plan import plan_deployment
from overweave.remote.clients import http
from overweave.remote.clients.engine import EngineApi
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import gather_host

HOST = Host("web1", Access("10.0.0.1"))


class FakeHttpServer:
    """A stream factory whose far end answers each request with ``answer(request line)``."""

    def __init__(self, answer):
        self._answer = answer
        self.requests = []

    def __call__(self):
        client_end, server_end = socket.socketpair()
        threading.Thread(target=self._serve, args=(server_end,), daemon=True).start()
        return client_end

    def _serve(self, connection):
        with connection, contextlib.suppress(OSError):
            received = b""
            while data := connection.recv(1 << 16):
                received += data
                while b"\r\n\r\n" in received:
                    head, _, received = received.partition(b"\r\n\r\n")
                    line = head.partition(b"\r\n")[0].decode()
                    self.requests.append(line)
                    for piece in self._answer(line):
                        connection.sendall(piece)


def make_http_response(body, status="200 OK"):
    return f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


def make_responder(*bodies):
    """Return a responder that answers version requests, and others with ``bodies`` in turn, repeating the
    last."""
    left = list(bodies)

    def answer(line):
        if line.startswith(("GET /_ping", "GET /version")):
            yield make_http_response(b'{"ApiVersion": "1.41"}')
        else:
            yield left.pop(0) if len(left) > 1 else left[0]

    return answer


def make_engine_client(answer):
    return EngineApi(FakeHttpServer(answer), HOST)


def catch_error(call, kind):
    """Return the error of type ``kind`` that ``call`` raises, or None."""
    try:
        call()
    except kind as e:
        return e
    return None


ENGINE_CALLS = {
    "info": lambda e: e.info(),
    "networks": lambda e: e.networks(),
    "network": lambda e: e.network("n"),
    "containers": lambda e: e.containers(),
    "container": lambda e: e.container("n"),
    "images": lambda e: e.images(),
    "find_in_registry": lambda e: e.find_in_registry("x:1"),
    "volumes": lambda e: e.volumes(),
    "create_container": lambda e: e.create_container("n", {"Image": "x"}),
    "create_network": lambda e: e.create_network({"Name": "n"}),
    "remove_container": lambda e: e.remove_container("n"),
    "nodes": lambda e: e.nodes(),
    "init_swarm": lambda e: e.init_swarm("10.0.0.1", port=4789),
    "join_token": lambda e: e.join_token(manager=True),
    "join_swarm": lambda e: e.join_swarm("10.0.0.1", ["10.0.0.2:2377"], Secret("s3cret")),
    "leave_swarm": lambda e: e.leave_swarm(),
    "change_node": lambda e: e.change_node("n", 1, {"Role": "worker"}),
    "remove_node": lambda e: e.remove_node("n"),
}
GARBAGE = {
    "no HTTP": b"\x00\xff\x1b[31m garbage\r\n\r\n",
    "no JSON": make_http_response(b"<html>"),
    "no text": make_http_response(b"\xff\xfe\x00"),
    "deep": make_http_response(b"[" * 200_000),
    "a word": make_http_response(b'"x"'),
    "null": make_http_response(b"null"),
    "huge number": make_http_response(b"1" * 5000),
    "error that is no JSON": make_http_response(b"\x1b[31m<html>", "500 No"),
    "error of another shape": make_http_response(b"[1]", "409 No"),
    "message of another shape": make_http_response(b'{"message": {"a": ["\x1b"]}}', "500 No"),
}


@pytest.mark.parametrize("call", ENGINE_CALLS)
@pytest.mark.parametrize("garbage", GARBAGE)
def test_malformed_engine_response_raises_only_short_printable_engine_error(call, garbage):
    engine = make_engine_client(make_responder(GARBAGE[garbage]))
    error = catch_error(lambda: ENGINE_CALLS[call](engine), EngineError)
    assert error is None or (error.host, error.message.isprintable()) == ("web1", True)
    assert error is None or len(error.message) < 700


@pytest.mark.parametrize("body", [b"[1]", b"{}", b'{"ApiVersion": 7}', b'{"ApiVersion": "\\u001b[1"}', b"["])
def test_malformed_version_response_raises_engine_error(body):
    with pytest.raises(EngineError):
        make_engine_client(lambda line: [make_http_response(body)]).info()


def make_endless_responder(head, piece):
    def answer(line):
        if line.startswith(("GET /_ping", "GET /version")):
            yield make_http_response(b'{"ApiVersion": "1.41"}')
            return
        yield head
        while True:
            yield piece

    return answer


ENDLESS_RESPONSES = {
    "body": (b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n[", b'"x",' * 4096),
    "chunks": (
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"4000\r\n" + b"1," * 8192 + b"\r\n",
    ),
    "headers": (b"HTTP/1.1 200 OK\r\n", b"X: y\r\n" * 1000),
    "line": (b"HTTP/1.1 200 OK\r\nX: ", b"x" * 16384),
}


@pytest.mark.parametrize("kind", ENDLESS_RESPONSES)
def test_endless_engine_response_is_aborted_in_bounded_memory(kind):
    before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    with pytest.raises(EngineError) as caught:
        make_engine_client(make_endless_responder(*ENDLESS_RESPONSES[kind])).networks()
    if kind in ("body", "chunks"):
        assert caught.value.message == (
            f"listing networks: the engine sends an answer of more than {http.MAX_RESPONSE_BYTES} bytes"
        )
    grown = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before
    assert grown * 1024 < 5 * http.MAX_RESPONSE_BYTES


def test_size_limit_applies_per_response_not_per_connection():
    body = make_http_response(json.dumps(["x" * 1000] * 8000).encode())
    server = FakeHttpServer(make_responder(body))
    engine = EngineApi(server, HOST)
    for _ in range(http.MAX_RESPONSE_BYTES // len(body) + 2):
        assert len(engine.networks()) == 8000


@pytest.mark.parametrize("kind", ENDLESS_RESPONSES)
def test_endless_store_response_raises_store_error(kind):
    with pytest.raises(StoreError):
        ConsulHttp(FakeHttpServer(make_endless_responder(*ENDLESS_RESPONSES[kind])), "Consul on web1").keys(
            "x"
        )


@pytest.mark.parametrize("garbage", GARBAGE)
def test_malformed_store_response_raises_only_printable_store_error(garbage):
    store = ConsulHttp(FakeHttpServer(lambda line: [GARBAGE[garbage]]), "Consul on web1")
    for call in (lambda: store.keys("x"), lambda: store.get("x"), lambda: store.put("x", b"y")):
        error = catch_error(call, StoreError)
        assert error is None or error.message.isprintable()
    leader = store.leader()
    assert isinstance(leader, str)
    assert leader.isprintable()


JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats()
    | st.text(st.characters(codec=None), max_size=8)
    | st.sampled_from(["", "/", "\ud800", "\x1b[31m", "running", "overlay"]),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(
                ["Id", "Name", "Names", "Labels", "IPAM", "Config", "Subnet", "Options", "Swarm", "Volumes"]
            )
            | st.sampled_from(
                ["RepoTags", "State", "Image", "Driver", "Scope", "ServerVersion", "LocalNodeState"]
            ),
            inner,
            max_size=5,
        )
    ),
    max_leaves=12,
)


class CannedEngine:
    """An engine that returns the given responses."""

    def __init__(self, responses):
        self.info, self.containers, self.images, self.volumes, self.networks = (
            lambda t=t: t for t in responses
        )


def gather_and_render(outputs, engine):
    """Gather facts, then render the status and plans. Only Overweave's own errors are tolerated."""
    reader = CannedReader(outputs)
    reader.engine = engine
    fleet = Fleet((reader.host,))
    with contextlib.suppress(OverweaveError):
        facts = FleetFacts(fleet, {"web1": gather_host(reader)})
        state = summarize(facts)
        json.dumps(data.status_to_json(state))
        terminal.SafeConsole(file=io.StringIO()).print(text.render_status(state, has_store=True))
        json.dumps(data.plan(plan_teardown(facts)))
        json.dumps(data.plan(plan_deployment(facts)))


@given(st.tuples(JSON, JSON, JSON, JSON, JSON))
@settings(max_examples=300)
def test_arbitrary_docker_api_json_causes_no_unexpected_exception(told):
    gather_and_render(QUERY_OUTPUTS, CannedEngine(told))


OUTPUT = st.text(st.characters(exclude_categories=["Cs"]), max_size=40) | JSON.map(json.dumps)


def mutate_leaves(valid):
    """Return a strategy for values shaped like ``valid``, with some leaves replaced by arbitrary JSON."""
    if isinstance(valid, dict):
        return st.fixed_dictionaries({key: mutate_leaves(value) for key, value in valid.items()})
    if isinstance(valid, list):
        return st.tuples(*map(mutate_leaves, valid)).map(list)
    return st.sampled_from([valid] * 9) | JSON


ADDRESS = {"family": "inet", "local": "10.96.0.11", "prefixlen": 24, "scope": "global"}
MUTATED_HOST_OUTPUTS = {
    "ip -json -4 address": mutate_leaves([{"ifname": "eth0", "mtu": 1500, "addr_info": [ADDRESS, ADDRESS]}]),
    "ip -json -4 route": mutate_leaves(
        [{"dst": "default", "dev": "eth0"}, {"dst": "10.0.0.0/8", "dev": "eth0"}]
    ),
    "sh /etc/docker/daemon.json": mutate_leaves(
        {"cluster-store": "x", "live-restore": True, "hosts": ["fd://"]}
    ),
    "/var/lib/overweave/before.json": mutate_leaves(
        {"networks": ["a"], "images": ["b"], "drop_in_folder": True}
    ),
}
MUTATED_ENGINE_RESPONSES = st.tuples(
    mutate_leaves({"ServerVersion": "20.10.5", "Swarm": {"LocalNodeState": "inactive"}}),
    mutate_leaves(
        [{"Names": ["/consul"], "Image": "i", "State": "running", "Labels": {"io.overweave.spec": "x"}}]
    ),
    mutate_leaves([{"RepoTags": ["consul:1.8.7", "busybox:1.36"]}]),
    mutate_leaves([{"Name": "v"}]),
    mutate_leaves(
        [
            {
                "Id": "1",
                "Name": "overweave",
                "Driver": "overlay",
                "Scope": "global",
                "IPAM": {"Config": [{"Subnet": "10.211.0.0/16"}]},
                "Options": {"com.docker.network.driver.mtu": "1500"},
            }
        ]
    ),
)


@given(st.fixed_dictionaries(MUTATED_HOST_OUTPUTS), MUTATED_ENGINE_RESPONSES)
@settings(max_examples=300)
def test_randomly_mutated_host_responses_cause_no_unexpected_exception(told, of_engine):
    gather_and_render(
        QUERY_OUTPUTS | {piece: json.dumps(answer) for piece, answer in told.items()}, CannedEngine(of_engine)
    )


@given(
    st.dictionaries(
        st.sampled_from(sorted(QUERY_OUTPUTS)),
        OUTPUT | st.tuples(st.integers(0, 255), OUTPUT),
        max_size=4,
    )
)
@settings(max_examples=200)
def test_arbitrary_command_output_causes_no_unexpected_exception(told):
    gather_and_render(QUERY_OUTPUTS | told, CannedEngine(([], [], [], [], [])))


@given(JSON)
def test_arbitrary_store_json_gives_value_or_store_error(told):
    store = ConsulHttp(
        FakeHttpServer(lambda line: [make_http_response(json.dumps(told).encode())]), "Consul on web1"
    )
    for call in (lambda: store.keys("x"), lambda: store.get("x")):
        try:
            found = call()
        except StoreError:
            continue
        assert found is None or isinstance(found, list | bytes)
        assert not isinstance(found, list) or all(isinstance(key, str) for key in found)


def test_engine_client_propagates_connection_problem():
    def broken():
        raise ConnectionProblem("no way", host="web1")

    with pytest.raises(ConnectionProblem, match="no way"):
        EngineApi(broken, HOST).info()
