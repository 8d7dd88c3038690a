"""What the fleet socket answers, and what monitors tell each other for it."""

import json
import socket
from urllib.parse import quote

import pytest
from tests.fuzz.targets import CALLER, FLEET_NETWORK, SOCKET_VIEW, make_shared, make_socket_view

from overweave.agent.fleet_socket.api import answer_request, render_event
from overweave.agent.fleet_socket.exchange import ContainerExchange, Subscriber, list_changes
from overweave.agent.fleet_socket.link import Link
from overweave.agent.fleet_socket.main import SocketServer
from overweave.agent.fleet_socket.request_parser import Refusal, parse_request
from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.model.shared_containers import API_SOCKET, DROP, SET
from overweave.checks.doctor.proxies import find_proxy_problems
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


@pytest.mark.parametrize("order", [1, -1])
def test_caller_has_a_server_after_each_message_of_a_switch(order):
    old, new = (make_shared(name, FLEET_NETWORK) for name in ("old", "new"))
    before = {c.id: c for c in (old, new._replace(is_stopping=True))[::order]}
    after = {c.id: c for c in (old._replace(is_stopping=True), new)[::order]}
    view, listed = make_socket_view(), []
    with view.lock:
        for message in (*list_changes({}, before), *list_changes(before, after)):
            view.apply_message("b", *json.loads(json.dumps(message)))
            listed.append({c.name for c in view.list_containers(CALLER)} & {"/old", "/new"})
    assert listed[1:] == [{"/old"}, {"/old", "/new"}, {"/new"}]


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


RULE = "traefik.http.routers.web.rule"


def make_replica(name, labels, folder="/srv/overweave/shop", **fields):
    compose = {"project": "shop", "service": "web", "project.working_dir": folder, "config-hash": name}
    of_compose = {f"com.docker.compose.{key}": value for key, value in compose.items()}
    return make_shared(name, FLEET_NETWORK)._replace(labels=of_compose | labels, **fields)


class Proxy:
    """Follows a view by its events, which must agree with its list."""

    def __init__(self):
        self.view, self.names = make_socket_view(), set()

    def tell(self, host, *message):
        """Return the replicas that are shown after a monitor's message."""
        self.view.changes.clear()
        with self.view.lock:
            self.view.apply_message(host, *message)
        for change in self.view.changes:
            event = render_event(self.view, CALLER, change, {})
            apply = self.names.remove if event["Action"] == "die" else self.names.add
            apply(event["Actor"]["Attributes"]["name"])
        assert {c.name[1:] for c in self.view.list_containers(CALLER)} == {"proxy", *self.names}
        return " ".join(sorted(self.names))

    def replace(self, host, old, new):
        """Return what is shown after a start-first replacement. There is a server all the time."""
        for message in (
            (SET, new._replace(is_stopping=True)),
            (SET, old._replace(is_stopping=True)),
            (SET, new),
        ):
            assert self.tell(host, *message)
        return self.tell(host, DROP, old.id)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({RULE: "a"}, {RULE: "b"}),
        ({"traefik.http.services.web.loadbalancer.server.port": "80"}, {}),
        ({}, {"traefik.http.middlewares.short.stripprefix.prefixes": "/a"}),
        ({"caddy": "a.example.com"}, {"caddy": "b.example.com"}),
    ],
)
def test_update_and_rollback_show_one_set_of_labels_and_at_least_half_of_the_replicas(before, after):
    proxy, hosts = Proxy(), ("", "b", "c")
    old, new, back = (
        [make_replica(f"{name}{n}", labels) for n in range(3)]
        for name, labels in (("old", before), ("new", after), ("back", before))
    )
    for host, replica in zip(hosts, old, strict=True):
        proxy.tell(host, SET, replica)
    assert list(map(proxy.replace, hosts, old, new)) == ["old1 old2", "new0 new1", "new0 new1 new2"]
    assert list(map(proxy.replace, hosts, new, back)) == ["new1 new2", "back0 back1", "back0 back1 back2"]


def test_labels_of_a_half_done_release_show_only_when_no_other_replica_serves():
    proxy, new = Proxy(), make_replica("new", {RULE: "b"})
    first, second = (make_replica(name, {RULE: "a"}, "/home/shop") for name in ("first", "second"))
    proxy.tell("", SET, first), proxy.tell("b", SET, second)
    assert proxy.replace("", first, new) == "second"
    assert proxy.tell("b", SET, make_replica("sick", {RULE: "b"}, health="starting")) == "second"
    assert proxy.tell("b", SET, second._replace(health="unhealthy")) == "new sick"
    # A proxy that has just listed it must still be able to inspect it.
    assert proxy.view.find_container(CALLER, second.id).labels[RULE] == "a"
    assert proxy.tell("", DROP, new.id) == "sick"
    assert proxy.tell("b", SET, second) == "second"


@pytest.mark.parametrize(
    ("labels", "folder"),
    [
        ({"org.opencontainers.image.revision": "2"}, "/srv/overweave/shop"),
        ({RULE: "b", "com.docker.compose.service": "admin"}, "/srv/overweave/shop"),
        ({RULE: "b"}, "/home/shop"),
    ],
)
def test_other_differences_hide_no_container(labels, folder):
    proxy = Proxy()
    proxy.tell("", SET, make_replica("one", {}, folder))
    assert proxy.tell("b", SET, make_replica("two", labels, folder)) == "one two"


@pytest.mark.parametrize("host", ["", "b"])
def test_one_off_container_gets_no_requests_and_no_vote(host):
    proxy = Proxy()
    proxy.tell("", SET, make_replica("one", {}, "/srv/overweave/shop"))
    labels = {RULE: "b", "com.docker.compose.oneoff": "True"}
    for name in ("run1", "run2"):
        assert proxy.tell(host, SET, make_replica(name, labels, "/srv/overweave/shop")) == "one"


@pytest.mark.parametrize(
    ("folder", "checks"), [("/srv/overweave/shop", []), ("/home/shop", ["proxy.router"])]
)
def test_rules_between_which_the_socket_chooses_are_no_conflict(folder, checks):
    sites = [
        (host, Container("web", "x", True, make_replica("web", {RULE: host}, folder).labels, ("proxy",)))
        for host in "12"
    ]
    proxy = Container("proxy", "traefik", True, {}, ("proxy",), socket=API_SOCKET)
    assert [finding.check for finding in find_proxy_problems([("1", proxy), *sites])] == checks
