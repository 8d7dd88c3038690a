"""The monitor's two ports on loopback: the server, its HTTP, and the listings between monitors."""

import contextlib
import socket
import threading
from functools import partial
from urllib.request import ProxyHandler, build_opener

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.agent import monitor_peers
from overweave.agent.loop import Loop
from overweave.agent.monitor import http
from overweave.agent.monitor_peers import answer, fetch
from overweave.agent.records import Endpoint, Host, Listing, Published
from overweave.agent.server import MOST_BYTES, MOST_CLIENTS, Server

KEY, LOOPBACK = b"k" * 32, "127.0.0.1"
WEB1 = Host("web1", inner_address=LOOPBACK)
LISTING = Listing((Endpoint("a", "web1", "api", address="10.0.0.2"),), (Published("a", "web1", port=80),))
GET = b"GET /metrics HTTP/1.1\r\nHost: web1\r\n\r\n"
metrics = partial(http, lambda: "up 1\n")


@pytest.fixture
def serve():
    """Starts a server, and returns its port. At the end, its loop must still run."""
    with contextlib.ExitStack() as stack:

        def start(answering, **limits):
            loop, (stop, stopped) = Loop(), map(stack.enter_context, socket.socketpair())
            listening = stack.enter_context(Server(loop, LOOPBACK, 0, answering, **limits).socket)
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


def rest(sock):
    """All that the server sends until it closes the connection."""
    with sock, sock.makefile("rb") as stream:
        try:
            return stream.read()
        except ConnectionResetError:
            return b""


def ask(port, request):
    sock = connect(port)
    sock.sendall(request)
    return rest(sock)


def test_a_real_client_gets_a_body_that_is_larger_than_any_buffer(serve):
    port = serve(partial(http, lambda: "ü" * 5_000_000))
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
def test_only_the_metrics_are_served(request_, status):
    assert metrics(request_).split()[1] == status


def test_a_request_may_come_in_parts():
    assert [metrics(GET[:size]) for size in range(1, len(GET))] == [None] * (len(GET) - 1)


@given(st.lists(st.sampled_from([b"GET /", b"metrics", b" ", b"\r", b"\n", b"?"]) | st.binary(max_size=4)))
def test_any_bytes_get_an_answer_or_wait(parts):
    request = b"".join(parts)
    assert (metrics(request) or b"HTTP/1.1 ").startswith(b"HTTP/1.1 ")
    assert answer(KEY, "web1", pytest.fail, request) == (b"" if b"\n" in request else None)


def test_a_request_may_have_the_most_bytes_and_no_more(serve):
    port, padded = serve(metrics), GET[:-4].ljust(MOST_BYTES - 4)
    assert ask(port, padded + b"\r\n\r\n").endswith(b"up 1\n")
    assert ask(port, padded + b" \r\n\r\n") == b""


def test_slow_clients_are_closed(serve):
    port = serve(metrics, seconds=0.05)
    for _ in range(2):
        silent = connect(port)
        assert (ask(port, GET[:-1]), rest(silent)) == (b"", b"")


def test_a_crowd_from_one_address_only_displaces_itself(serve):
    port = serve(metrics, seconds=600)
    patient = connect(port, "127.0.0.2")
    crowd = [connect(port) for _ in range(3 * MOST_CLIENTS)]
    assert {rest(sock) for sock in crowd[: 1 - MOST_CLIENTS]} == {b""}
    for sock in (patient, *crowd[1 - MOST_CLIENTS :]):
        sock.sendall(GET)
        assert rest(sock).endswith(b"up 1\n")


@pytest.mark.parametrize("listing", [LISTING, Listing(), None])
def test_a_monitor_gets_a_listing_of_the_age_that_it_asks_for(serve, listing):
    port = serve(partial(answer, KEY, "web1", {9: listing}.__getitem__))
    assert fetch(KEY, WEB1, port, 9) == listing


@pytest.mark.parametrize(
    ("key", "host", "listing", "why"),
    [
        (b"x" * 32, "web1", LISTING, "another key"),
        (KEY, "web2", LISTING, "is another host"),
        (KEY, "web1", Listing((Endpoint(host="web2"),)), "containers of another host"),
        (KEY, "web1", Listing((), (Published(host="web2"),)), "containers of another host"),
        (KEY, "web1", Listing((Endpoint(host="web1", address="a-name"),)), "address is not valid"),
        (KEY, "web1", Listing((Endpoint("x" * monitor_peers.MOST_BYTES),)), "more than 2 MiB"),
    ],
)
def test_a_wrong_answer_is_refused(serve, key, host, listing, why):
    with pytest.raises(ValueError, match=why):
        fetch(KEY, WEB1, serve(partial(answer, key, host, lambda _: listing)), 1)


def test_an_answer_is_good_for_one_request(serve):
    given = []

    def repeat(request):
        given.append(answer(KEY, "web1", lambda _: LISTING, request))
        return given[0]

    port = serve(repeat)
    assert fetch(KEY, WEB1, port, 1) == LISTING
    with pytest.raises(ValueError, match="another key"):
        fetch(KEY, WEB1, port, 1)


@pytest.mark.parametrize("seconds", ["", -1, "soon", "9" * 5000])
def test_a_bad_request_with_the_key_gets_nothing(serve, seconds):
    with pytest.raises(ValueError, match="another key"):
        fetch(KEY, WEB1, serve(partial(answer, KEY, "web1", pytest.fail)), seconds)


def test_nobody_waits_long_for_a_monitor_that_says_nothing():
    with socket.create_server((LOOPBACK, 0)) as silent, pytest.raises(TimeoutError):
        fetch(KEY, WEB1, silent.getsockname()[1], 1, timeout=0.05)
