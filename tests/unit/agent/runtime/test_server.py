"""The monitor's two ports on loopback: the server, its HTTP, and the listings between monitors."""

import contextlib
import socket
import threading
from functools import partial
from urllib.request import ProxyHandler, build_opener

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.records import Endpoint, Host, Published
from overweave.agent.monitor import peers
from overweave.agent.monitor.main import answer_metrics_request
from overweave.agent.monitor.peers import answer_listing_request, fetch_peer_listing
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.server import MAX_CLIENTS, MAX_REQUEST_BYTES, RequestServer

KEY, LOOPBACK = b"k" * 32, "127.0.0.1"
WEB1 = Host("web1", inner_address=LOOPBACK)
LISTING = Listing((Endpoint("a", "web1", "api", address="10.0.0.2"),), (Published("a", "web1", port=80),))
METRICS_REQUEST = b"GET /metrics HTTP/1.1\r\nHost: web1\r\n\r\n"
answer_metrics = partial(answer_metrics_request, lambda: "up 1\n")


@pytest.fixture
def serve():
    """Starts a server, and returns its port. At the end, its loop must still run."""
    with contextlib.ExitStack() as stack:

        def start(answering, **limits):
            loop, (stop, stopped) = EventLoop(), map(stack.enter_context, socket.socketpair())
            listening = stack.enter_context(RequestServer(loop, LOOPBACK, 0, answering, **limits).socket)
            loop.on_readable(stopped, loop.stop)
            thread = threading.Thread(target=loop.run, daemon=True)
            thread.start()

            @stack.callback
            def end():
                assert thread.is_alive()
                stop.send(b".")
                thread.join()

            return listening.getsockname()[1]

        yield start


def connect(port, source=LOOPBACK):
    return socket.create_connection((LOOPBACK, port), 30, (source, 0))


def read_until_closed(sock):
    with sock, sock.makefile("rb") as stream:
        try:
            return stream.read()
        except ConnectionResetError:
            return b""


def send_request(port, request):
    sock = connect(port)
    sock.sendall(request)
    return read_until_closed(sock)


def test_http_client_receives_10_mb_body_intact(serve):
    port = serve(partial(answer_metrics_request, lambda: "ü" * 5_000_000))
    with build_opener(ProxyHandler({})).open(f"http://{LOOPBACK}:{port}/metrics?a=b") as response:
        assert response.headers["Content-Type"] == "text/plain; version=0.0.4; charset=utf-8"
        assert response.read().decode() == "ü" * 5_000_000


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (b"GET /metrics\n\n", b"200"),
        (b"GET / HTTP/1.1\r\n\r\n", b"404"),
        (b"GET /metrics/../state.json HTTP/1.1\r\n\r\n", b"404"),
        (b"POST /metrics HTTP/1.1\r\n\r\n", b"400"),
        (b"\x16\x03\x01", b"400"),
        (b"\n\n", b"400"),
    ],
)
def test_http_serves_only_get_metrics(request_, status):
    assert answer_metrics(request_).split()[1] == status


def test_partial_request_waits_for_more_data():
    assert [answer_metrics(METRICS_REQUEST[:size]) for size in range(1, len(METRICS_REQUEST))] == [None] * (
        len(METRICS_REQUEST) - 1
    )


@given(st.lists(st.sampled_from([b"GET /", b"metrics", b" ", b"\r", b"\n", b"?"]) | st.binary(max_size=4)))
def test_arbitrary_bytes_never_crash_request_handlers(parts):
    request = b"".join(parts)
    assert (answer_metrics(request) or b"HTTP/1.1 ").startswith(b"HTTP/1.1 ")
    assert answer_listing_request(KEY, "web1", pytest.fail, request) == (b"" if b"\n" in request else None)


def test_request_size_limit_is_exact(serve):
    port, padded = serve(answer_metrics), METRICS_REQUEST[:-4].ljust(MAX_REQUEST_BYTES - 4)
    assert send_request(port, padded + b"\r\n\r\n").endswith(b"up 1\n")
    assert send_request(port, padded + b" \r\n\r\n") == b""


def test_slow_clients_are_disconnected(serve):
    port = serve(answer_metrics, seconds=0.05)
    for _ in range(2):
        silent = connect(port)
        assert (send_request(port, METRICS_REQUEST[:-1]), read_until_closed(silent)) == (b"", b"")


def test_connection_flood_evicts_only_clients_from_same_address(serve):
    port = serve(answer_metrics, seconds=600)
    patient = connect(port, "127.0.0.2")
    crowd = [connect(port) for _ in range(3 * MAX_CLIENTS)]
    assert {read_until_closed(sock) for sock in crowd[: 1 - MAX_CLIENTS]} == {b""}
    for sock in (patient, *crowd[1 - MAX_CLIENTS :]):
        sock.sendall(METRICS_REQUEST)
        assert read_until_closed(sock).endswith(b"up 1\n")


@pytest.mark.parametrize("listing", [LISTING, Listing(), None])
def test_fetch_from_peer_monitor_sends_max_cache_age_and_returns_its_container_list(serve, listing):
    port = serve(partial(answer_listing_request, KEY, "web1", {9: listing}.__getitem__))
    assert fetch_peer_listing(KEY, WEB1, port, 9) == listing


@pytest.mark.parametrize(
    ("key", "host", "listing", "why"),
    [
        (b"x" * 32, "web1", LISTING, "another key"),
        (KEY, "web2", LISTING, "is another host"),
        (KEY, "web1", Listing((Endpoint(host="web2"),)), "containers of another host"),
        (KEY, "web1", Listing((), (Published(host="web2"),)), "containers of another host"),
        (KEY, "web1", Listing((Endpoint(host="web1", address="a-name"),)), "address is not valid"),
        (KEY, "web1", Listing((Endpoint("x" * peers.MAX_LISTING_BYTES),)), "more than 2 MiB"),
    ],
)
def test_unauthenticated_invalid_or_oversized_container_list_from_peer_is_refused(
    serve, key, host, listing, why
):
    with pytest.raises(ValueError, match=why):
        fetch_peer_listing(KEY, WEB1, serve(partial(answer_listing_request, key, host, lambda _: listing)), 1)


def test_fetch_refuses_replayed_answer(serve):
    given = []

    def repeat(request):
        given.append(answer_listing_request(KEY, "web1", lambda _: LISTING, request))
        return given[0]

    port = serve(repeat)
    assert fetch_peer_listing(KEY, WEB1, port, 1) == LISTING
    with pytest.raises(ValueError, match="another key"):
        fetch_peer_listing(KEY, WEB1, port, 1)


@pytest.mark.parametrize("seconds", ["", -1, "soon", "9" * 5000])
def test_signed_request_with_invalid_max_cache_age_gets_no_container_list(serve, seconds):
    with pytest.raises(ValueError, match="another key"):
        fetch_peer_listing(
            KEY, WEB1, serve(partial(answer_listing_request, KEY, "web1", pytest.fail)), seconds
        )


def test_fetch_times_out_on_silent_monitor():
    with socket.create_server((LOOPBACK, 0)) as silent, pytest.raises(TimeoutError):
        fetch_peer_listing(KEY, WEB1, silent.getsockname()[1], 1, timeout=0.05)
