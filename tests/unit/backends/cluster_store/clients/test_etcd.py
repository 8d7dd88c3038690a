"""Tests the client of etcd against an HTTPS server on loopback that answers like etcd 3.4."""

from __future__ import annotations

import http.server
import json
import socket
import ssl
import threading
from urllib.parse import parse_qs, unquote, urlsplit

import pytest
from tests.contract import etcds

from overweave.backends.cluster_store import certificates
from overweave.backends.cluster_store.certificates import CertificateSpec, Issuer
from overweave.backends.cluster_store.clients.etcd import EtcdHttp
from overweave.backends.cluster_store.clients.tls import TlsStream
from overweave.core.errors import StoreError

NOW = certificates.now()
FLEET_CA = certificates.generate_ca(NOW)


class EtcdV2Handler(http.server.BaseHTTPRequestHandler):
    """A fake of etcd's v2 API, with its conditions, errors and response shapes. Keys live in a dictionary."""

    protocol_version = "HTTP/1.1"
    keys: dict[str, str]
    indices: dict[str, int]
    living: dict[str, int]
    index = 7
    health = "true"
    version = "3.4.23"
    joined: tuple[str, ...] = ()
    left: tuple[str, ...] = ()

    def log_message(self, *words):
        pass

    def answer(self, status, body):
        text = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.send_header("X-Etcd-Index", str(self.index))
        self.send_header("X-Raft-Index", str(self.index + 5))
        self.send_header("X-Raft-Term", "2")
        self.end_headers()
        self.wfile.write(text)

    def node(self, path):
        if path in self.keys:
            index = self.indices.get(path, 1)
            raw = {"key": path, "value": self.keys[path], "createdIndex": index, "modifiedIndex": index}
            return raw | ({"ttl": self.living[path]} if path in self.living else {})
        below = sorted(
            {k[: k.find("/", len(path) + 1) % (len(k) + 1)] for k in self.keys if k.startswith(path + "/")}
        )
        return {"key": path, "dir": True, "nodes": [self.node(child) for child in below]} if below else None

    def member(self, number, id_):
        base_url = f"https://10.0.0.{number}"
        return {
            "id": id_,
            "name": f"host{number}",
            "peerURLs": [f"{base_url}:2380"],
            "clientURLs": [f"{base_url}:2379"],
        }

    def handle_any(self):
        url = urlsplit(self.path)
        params = {name: value for name, (value, *_) in parse_qs(url.query, keep_blank_values=True).items()}
        size = int(self.headers.get("Content-Length") or 0)
        body = self.rfile.read(size).decode()
        form = {name: value for name, (value, *_) in parse_qs(body, keep_blank_values=True).items()}
        path = unquote(url.path).removeprefix("/v2/keys")
        if url.path == "/health":
            return self.answer(200 if self.health == "true" else 503, {"health": self.health})
        if url.path == "/version":
            return self.answer(200, {"etcdserver": self.version, "etcdcluster": "3.4.0"})
        if url.path == "/v2/stats/self":
            state = {"name": "host1", "id": "a1", "state": "StateFollower", "leaderInfo": {"leader": "b2"}}
            return self.answer(200, state)
        if url.path == "/v2/members" and self.command == "POST":
            type(self).joined = [*self.joined, *json.loads(body)["peerURLs"]]
            return self.answer(201, {"id": "c3"})
        if url.path == "/v2/members":
            return self.answer(200, {"members": [self.member(1, "a1"), self.member(2, "b2")]})
        if url.path.startswith("/v2/members/"):
            if url.path.rpartition("/")[2] not in ("a1", "b2"):
                return self.answer(500, {"message": "Internal Server Error"})
            type(self).left = [*self.left, url.path.rpartition("/")[2]]
            self.send_response(204)
            return self.end_headers()
        found = self.node(path)
        if params.get("prevExist") == "false" and found:
            return self.answer(412, {"errorCode": 105, "message": "Key already exists"})
        if path == "/":
            return self.answer(200, {"action": "get", "node": {"dir": True}})
        if params.get("prevValue") == "":
            return self.answer(400, {"errorCode": 201, "message": "PrevValue is Required in POST form"})
        if not found and (self.command != "PUT" or {"prevValue", "prevIndex"} & params.keys()):
            return self.answer(404, {"errorCode": 100, "message": "Key not found", "index": self.index})
        if "prevIndex" in params and str(found["modifiedIndex"]) != params["prevIndex"]:
            return self.answer(412, {"errorCode": 101, "message": "Compare failed"})
        if "prevValue" in params and found["value"] != params["prevValue"]:
            return self.answer(412, {"errorCode": 101, "message": "Compare failed"})
        if self.command != "GET":
            type(self).index += 1
        if self.command == "PUT":
            self.keys[path], self.indices[path] = form["value"], self.index
        if self.command == "DELETE":
            del self.keys[path]
        return self.answer(200, {"node": self.node(path) or {}})

    do_GET = do_PUT = do_POST = do_DELETE = handle_any


@pytest.fixture
def server(tmp_path):
    """Yield a fake etcd. Its ``handler`` can be changed; ``reach`` connects with a certificate of the CA
    ``by``."""
    file = tmp_path / "tls.pem"
    file.write_text(FLEET_CA.issue(CertificateSpec("host1", "127.0.0.1"), NOW))
    trusted = Issuer(FLEET_CA, {}, NOW).ca_bundle.reveal()
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cadata=trusted)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(file)

    class Its(EtcdV2Handler):
        pass

    Its.indices, Its.living = {}, {"/docker/nodes/10.0.0.1:2376": 17}
    Its.keys = {"/docker/nodes/10.0.0.1:2376": "10.0.0.1:2376", "/docker/network/v1.0/idm/x": "a b+c"}

    http_server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Its)
    http_server.socket = context.wrap_socket(http_server.socket, server_side=True)
    thread = threading.Thread(target=http_server.serve_forever)
    thread.start()

    def reach(by=FLEET_CA):
        stream = socket.create_connection(http_server.server_address)
        return TlsStream(stream, Issuer(by, {}, NOW).build_operator_pem(), seconds=5)

    http_server.reach, http_server.handler = reach, Its
    yield http_server
    http_server.shutdown()
    thread.join()
    http_server.server_close()


@pytest.fixture
def store(server):
    return EtcdHttp(server.reach, "etcd on host1")


def test_keys_are_listed_recursively_without_surrounding_slashes(store):
    assert store.tree("docker/") == {
        "docker/network/v1.0/idm/x": b"a b+c",
        "docker/nodes/10.0.0.1:2376": b"10.0.0.1:2376",
    }
    assert store.keys("docker/nodes/") == ["docker/nodes/10.0.0.1:2376"]
    assert store.keys("nothing/") == []
    assert store.get("docker/network/v1.0/idm/x/") == b"a b+c"
    assert store.get("docker/nodes") is None, "a folder has no value"
    assert store.get("docker/none") is None


def test_etcd_members_can_be_added_and_removed(server, store):
    store.add_member("https://10.0.0.3:2380")
    store.remove_member("b2")
    assert (server.handler.joined, server.handler.left) == (["https://10.0.0.3:2380"], ["b2"])
    with pytest.raises(StoreError) as caught:
        store.remove_member("d4")
    reason = 'status 500: {"message": "Internal Server Error"}'
    assert caught.value.message == f"etcd on host1: removing server d4: {reason}"


def test_compare_and_swap_succeeds_only_with_expected_previous_value(store):
    store.put("overweave/proven/net", b"1")
    assert not store.swap("overweave/proven/net", b"0", b"2")
    assert not store.swap("overweave/proven/net", None, b"2")
    assert store.swap("overweave/proven/net", b"1", b"2")
    assert store.get("overweave/proven/net") == b"2"
    assert store.swap("overweave/proven/net", b"2", None)
    assert store.get("overweave/proven/net") is None
    assert not store.swap("overweave/proven/net", b"2", b"3")
    assert store.swap("overweave/proven/net", None, None)
    assert store.swap("overweave/proven/net", None, b"3")


def test_compare_and_swap_accepts_empty_string_as_previous_value(store):
    store.put("overweave/empty", b"")
    assert not store.swap("overweave/none", b"", b"1")
    assert store.swap("overweave/empty", b"", b"1")
    assert not store.swap("overweave/empty", b"", b"2")
    assert store.get("overweave/empty") == b"1"
    store.put("overweave/empty", b"")
    assert store.swap("overweave/empty", b"", None)
    assert store.get("overweave/empty") is None


def test_leader_is_reported_only_with_quorum(store, server):
    assert store.leader() == "10.0.0.2:2380"
    server.handler.health = "false"
    assert store.leader() == ""


def test_client_with_foreign_ca_cannot_read_store(server):
    foreign_client = EtcdHttp(lambda: server.reach(certificates.generate_ca(NOW)), "etcd on host1")
    with pytest.raises(StoreError) as caught:
        foreign_client.get("docker/nodes")
    assert str(caught.value) == (
        "etcd on host1: reading docker/nodes: no answer\n  -> see `docker logs etcd` on its host"
    )
    assert foreign_client.leader() == ""


def test_server_certificate_from_other_ca_is_rejected(server):
    other = certificates.generate_ca(NOW)
    stream = socket.create_connection(server.server_address)
    with pytest.raises(ssl.SSLCertVerificationError):
        TlsStream(stream, Issuer(other, {}, NOW).build_operator_pem(), seconds=5)
    assert stream.fileno() == -1, "it is closed"


def test_malformed_response_raises_store_error(store, server):
    server.handler.node = lambda self, path: {"value": 1}
    with pytest.raises(
        StoreError, match="etcd on host1: reading all of docker/: the answer can't be read: KeyError"
    ):
        store.tree("docker/")


def test_etcd_client_passes_shared_interface_tests_and_key_dump_includes_index_and_ttl(store, server):
    etcds.assert_etcd_contract(store)
    found = store.dump("docker/nodes/")
    assert found["index"] == server.handler.index
    (node,) = found["node"]["nodes"]
    assert (node["key"], node["ttl"]) == ("/docker/nodes/10.0.0.1:2376", 17)


def test_unhealthy_server_still_reports_state(store, server):
    server.handler.health = "false"
    assert store.server() == {
        "name": "host1",
        "id": "a1",
        "state": "StateFollower",
        "leaderInfo": {"leader": "b2"},
        "health": "false",
        "version": "3.4.23",
        "term": 2,
        "index": 12,
    }


def test_refused_connection_raises_store_error_naming_operation():
    def nobody():
        raise ConnectionRefusedError(111, "Connection refused")

    store = EtcdHttp(nobody, "etcd on host1")
    for call, doing in (
        (store.members, "listing the servers"),
        (store.server, "reading the server's state"),
        (lambda: store.dump("docker/"), "reading all of docker/ with its indices"),
    ):
        with pytest.raises(StoreError) as caught:
            call()
        assert str(caught.value) == (
            f"etcd on host1: {doing}: no answer\n  -> see `docker logs etcd` on its host"
        )
