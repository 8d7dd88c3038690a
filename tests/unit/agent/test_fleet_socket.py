"""What the fleet socket answers, and what monitors tell each other for it."""

import json
import socket
from urllib.parse import quote

import pytest
from tests.fuzz.targets import CALLER, FLEET_NETWORK, SOCKET_VIEW, make_shared

from overweave.agent.fleet_socket.api import answer_request
from overweave.agent.fleet_socket.exchange import ContainerExchange, Subscriber
from overweave.agent.fleet_socket.link import Link
from overweave.agent.fleet_socket.main import SocketServer
from overweave.agent.fleet_socket.request_parser import Refusal, parse_request
from overweave.agent.model.records import ProbeSettings
from overweave.agent.model.shared_containers import API_SOCKET, SET
from overweave.overlay.doctor.proxies import find_proxy_problems
from overweave.remote.facts.docker.engine import Container


def get(path, **filters):
    head = f"GET /v1.24{path}?filters={quote(json.dumps(filters))} HTTP/1.1\r\n"
    with SOCKET_VIEW.lock:
        return answer_request(SOCKET_VIEW, CALLER, parse_request(head.encode()))


def test_caller_sees_only_shared_networks_under_their_local_ids():
    assert [entry["Names"] for entry in get("/containers/json")] == [["/proxy"], ["/web"]]
    networks = get("/containers/web/json")["NetworkSettings"]["Networks"]
    assert {name: endpoint["NetworkID"] for name, endpoint in networks.items()} == {"proxy": "local-id"}
    with pytest.raises(Refusal, match="404"):
        get("/containers/secret/json")


@pytest.mark.parametrize(
    ("filters", "count"),
    [
        ({"label": {"name=web": True}}, 1),
        ({"label": ["name", "other"]}, 0),
        ({"name": ["^/web$", "pro"]}, 2),
        ({"status": ["exited"]}, 0),
    ],
)
def test_filters_select_as_the_engine_does(filters, count):
    assert len(get("/containers/json", **filters)) == count


@pytest.mark.parametrize("filters", [{"volume": ["x"]}, {"name": ["(a*)*b"]}, {"label": "a"}, {"label": [1]}])
def test_filter_that_can_not_be_applied_is_refused(filters):
    with pytest.raises(Refusal, match="400"):
        get("/containers/json", **filters)


@pytest.mark.parametrize(
    ("line", "caller", "status"),
    [
        ("POST /containers/create", "a", 403),
        ("GET /containers/a/archive", "a", 403),
        ("GET /images/json", "a", 403),
        ("GET /containers/json", "", 403),
        (f"GET /{'a' * 9000}", "a", 431),
        ("hello", "a", 400),
    ],
    ids=lambda value: str(value)[:30],
)
def test_other_requests_are_refused_with_a_message(line, caller, status):
    client, server = socket.socketpair()
    with client:
        client.sendall(f"{line} HTTP/1.1\r\n\r\n".encode())
        client.shutdown(socket.SHUT_WR)
        SocketServer().serve_caller(server, caller)
        head, _, body = client.recv(4096).partition(b"\r\n\r\n")
    assert (int(head.split()[1]), list(json.loads(body))) == (status, ["message"])


@pytest.mark.parametrize(("key", "names"), [(b"key", ["/web"]), (b"other", [])])
def test_monitor_publishes_only_the_wanted_fleet_networks_and_only_for_its_key(key, names):
    exchange, (ours, theirs), seen = ContainerExchange(ProbeSettings("a"), 0, None), socket.socketpair(), []
    own = (
        make_shared("web", FLEET_NETWORK, "fleet secret 2"),
        make_shared("db", "fleet secret 2", "local secret 3"),
    )
    exchange.containers = {container.id: container for container in own}

    class Client(Link):
        def receive(self, chunk):
            if self.key:
                seen.extend(self.read_signed(chunk))
                self.close()
            else:
                self.key = key
                self.begin_signing("a", chunk, b"nonce", publishes=False)
                self.send_signed(FLEET_NETWORK, "local secret 3")

        def close(self, errno=0):
            exchange.loop.stop()

    with ours, theirs:
        Subscriber(exchange, theirs, b"key", b"nonce"), Client(exchange.loop, ours)
        exchange.loop.run()
    assert [message[1][1] for message in seen if message[0] == SET] == names
    assert "secret" not in str(seen)


@pytest.mark.parametrize(
    ("image", "mounted", "rule", "checks"),
    [
        ("traefik:v3", "/var/run/docker.sock", "b", ["proxy.socket"]),
        ("portainer/portainer-ce", "/var/run/docker.sock", "b", []),
        ("traefik:v3", API_SOCKET, "a", []),
        ("docker.io/library/traefik", API_SOCKET, "b", ["proxy.router"]),
    ],
)
def test_blind_proxy_and_conflicting_routers_are_reported(image, mounted, rule, checks):
    sites = [
        (host, Container("web", "x", True, {"traefik.http.routers.web.rule": text}, ("proxy",)))
        for host, text in (("1", "a"), ("2", rule))
    ]
    proxy = Container("proxy", image, True, {}, ("proxy",), socket=mounted)
    assert [finding.check for finding in find_proxy_problems([("1", proxy), *sites])] == checks
