"""Tests that calls to engines and stores use only their stream, whatever is set on this machine."""

from __future__ import annotations

import contextlib
import socket
import threading

import pytest
import requests

from overweave.backends.cluster_store.clients.consul import ConsulHttp
from overweave.backends.cluster_store.clients.etcd import EtcdHttp
from overweave.core.command import Secret
from overweave.core.errors import OverweaveError
from overweave.core.model import Access, Host
from overweave.remote.clients.engine import EngineApi
from overweave.remote.clients.http import PLACEHOLDER_HOST, StreamAdapter, StreamSession

ANSWERS = {"/version": b'{"ApiVersion": "1.41"}', "/v1/status/leader": b'"10.0.0.1:8300"'}
REDIRECT_RESPONSE = b"HTTP/1.1 302 Found\r\nLocation: %s\r\nContent-Length: 0\r\n\r\n"


class RecordingHttpServer:
    """A stream factory that answers HTTP requests and records their headers.

    With ``redirect``, every request is redirected to that URL.
    """

    def __init__(self, redirect=b""):
        self.heads, self._redirect = [], redirect

    def __call__(self):
        client_end, server_end = socket.socketpair()
        threading.Thread(target=self._serve, args=(server_end,), daemon=True).start()
        return client_end

    def _serve(self, theirs):
        with theirs, contextlib.suppress(OSError):
            asked = b""
            while data := theirs.recv(1 << 16):
                asked += data
                while b"\r\n\r\n" in asked:
                    head, _, asked = asked.partition(b"\r\n\r\n")
                    self.heads.append(head.decode())
                    theirs.sendall(self._answer(head.split()[1].decode()))

    def _answer(self, path):
        if self._redirect:
            return REDIRECT_RESPONSE % self._redirect
        body = ANSWERS.get(path, b"[]")
        return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)


@pytest.fixture
def own(tmp_path, monkeypatch):
    """An environment that leads to a server on this machine, with the operator's own secrets for it."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        place = f"127.0.0.1:{server.getsockname()[1]}"
        names = ("localhost", "127.0.0.1", PLACEHOLDER_HOST)
        (tmp_path / ".netrc").write_text("".join(f"machine {it} login ops password secret\n" for it in names))
        (tmp_path / ".netrc").chmod(0o600)
        (tmp_path / "config.json").write_text(
            f'{{"proxies": {{"default": {{"httpProxy": "http://{place}", "httpsProxy": "http://{place}"}}}}}}'
        )
        for name, value in {
            "HOME": str(tmp_path),
            "NETRC": str(tmp_path / ".netrc"),
            "DOCKER_CONFIG": str(tmp_path),
            "DOCKER_HOST": f"tcp://{place}",
            "DOCKER_TLS_VERIFY": "1",
            "CONSUL_HTTP_ADDR": place,
            "CONSUL_HTTP_SSL": "true",
            "CONSUL_HTTP_SSL_VERIFY": "false",
            "CONSUL_HTTP_TOKEN": "the-operators-own",
            "http_proxy": f"http://{place}",
            "https_proxy": f"http://{place}",
            "all_proxy": f"http://{place}",
            "REQUESTS_CA_BUNDLE": "/nowhere.pem",
        }.items():
            monkeypatch.setenv(name, value)
        monkeypatch.delenv("no_proxy", raising=False)
        yield server


def assert_no_connection(server):
    with pytest.raises(BlockingIOError):
        server.accept()


CALLS = {
    "engine": lambda reach: EngineApi(reach, Host("web1", Access("10.0.0.1"))).networks(),
    "consul": lambda reach: ConsulHttp(reach, "Consul on web1", token=lambda: Secret("the-fleets")).keys("x"),
    "consul, a transaction": lambda reach: ConsulHttp(reach, "it").register_anew("web1", "1", "10.0.0.1"),
    "consul, without a token": lambda reach: ConsulHttp(reach, "it").leader(),
    "etcd": lambda reach: EtcdHttp(reach, "etcd on web1").members(),
}


@pytest.mark.parametrize("call", CALLS)
def test_clients_ignore_proxies_and_credentials_from_environment(own, call):
    recorder = RecordingHttpServer()
    with contextlib.suppress(OverweaveError):
        CALLS[call](recorder)
    assert recorder.heads
    sent_headers = "\n".join(recorder.heads)
    assert ("X-Consul-Token: the-fleets" in sent_headers) == (call == "consul")
    assert "the-operators-own" not in sent_headers
    assert "Authorization" not in sent_headers
    assert {head.partition("Host: ")[2].partition("\r\n")[0] for head in recorder.heads} == {"localhost"}
    assert_no_connection(own)


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("call", CALLS)
def test_http_redirect_cannot_divert_client_to_other_server(own, call, scheme):
    place = f"{scheme}://127.0.0.1:{own.getsockname()[1]}/"
    with contextlib.suppress(OverweaveError):
        CALLS[call](RecordingHttpServer(place.encode()))
    assert_no_connection(own)


@pytest.mark.parametrize("proxies", [{}, {"http": "http://127.0.0.1:1"}])
def test_old_and_new_requests_adapter_api_both_use_the_ssh_stream_connection_pool(proxies):
    """`get_connection` is what versions before 2.32 call."""
    adapter = StreamAdapter(RecordingHttpServer(), timeout=1)
    request = requests.Request("GET", f"http://{PLACEHOLDER_HOST}/").prepare()
    assert adapter.get_connection_with_tls_context(request, True, proxies=proxies) is adapter.pool
    with pytest.warns(DeprecationWarning, match="get_connection"):
        assert adapter.get_connection(request.url, proxies) is adapter.pool


def test_substitute_urllib3_pool_manager_raises_attribute_error_for_unknown_method():
    session = StreamSession(StreamAdapter(RecordingHttpServer(), timeout=1))
    with pytest.raises(AttributeError):
        _ = session.get_adapter("https://other/").poolmanager.connection_from_elsewhere
