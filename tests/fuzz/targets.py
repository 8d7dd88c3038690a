"""The parsers that listen on hosts. Each target takes any bytes, and raises an error only for a bug."""

import json
import re
from contextlib import suppress

import dns.exception
import dns.message

from overweave.agent.fleet_socket.api import answer_request
from overweave.agent.fleet_socket.request_parser import Refusal, parse_request
from overweave.agent.fleet_socket.view import FleetView
from overweave.agent.model.policy import DENY_ALL_RULES, Policy
from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.record_json import encode_json_word, load_json_text
from overweave.agent.model.records import Endpoint, Published
from overweave.agent.model.routed_config import RoutedConfig, RoutedMember
from overweave.agent.model.shared_containers import ENDPOINT_FIELDS, HOSTS, SET, SharedContainer
from overweave.agent.monitor import peers
from overweave.agent.monitor.main import answer_metrics_request
from overweave.agent.probe.dns import parse_answer_addresses
from overweave.agent.routed.dns_diversion import split_name_parts
from overweave.agent.routed.dns_server import AAAA, A, build_answer, parse_question
from overweave.agent.routed.names import DnsZone, NameDirectory, RoutedContainer, parse_containers
from overweave.agent.routed.policy_digests import TermDigests
from overweave.agent.routed.policy_tables import render_policy_tables
from overweave.agent.runtime.signed_stream import SignedListStream

KEY = b"k" * 32
MEMBERS = (RoutedMember(1, "a", "192.0.2.1"), RoutedMember(2, "b", "192.0.2.2"))
CONFIG = RoutedConfig("net", "10.211.0.0/16", "fd4f:5700::/48", 24, "vxlan", 8472, 1450, 1, MEMBERS, number=1)
POLICY = Policy(DENY_ALL_RULES, CONFIG)
ZONE = DnsZone("net")
ZONE.replace_host(
    2, [RoutedContainer((f"10.211.2.{n}", f"fd4f:5700:0:2::{n}"), ("db", "a.b")) for n in range(2, 22)]
)
QUERYING_CONTAINER = RoutedContainer((), (), networks=("net",), links=(("sql", "net", "db"),))


def fuzz_dns(data):
    """Any query gets no answer, or one that fits and that dnspython reads."""
    for kind in (A, AAAA):
        parse_answer_addresses(data, kind)
    if question := parse_question(data):
        for records in (
            NameDirectory({"net": ZONE}).resolve(QUERYING_CONTAINER, question),
            ZONE.find_for_host(question.name),
        ):
            answer = build_answer(question, records, question.room)
            assert len(answer) <= question.room
            assert dns.message.from_wire(answer).id == int.from_bytes(data[:2])


def fuzz_peer_messages(data):
    """Nothing passes without the key. What a peer with the key sends is refused, or else usable."""
    with suppress(ValueError):
        assert not list(SignedListStream(KEY, 2, b"challenge", b"nonce").read(data))
    assert not peers.answer_listing_request(KEY, "a", lambda seconds: Listing(), data)
    with suppress(ValueError):
        listing = Listing.decode(load_json_text(data))
        assert Listing.decode(load_json_text(encode_json_word(listing))) == listing
    try:
        listed = parse_containers(data, CONFIG.slices(2))
    except ValueError:
        return
    digests, zone = TermDigests([KEY], POLICY.terms), DnsZone("net")
    containers = [one._replace(terms=digests.reveal(one.terms)) for one in listed]
    zone.replace_host(2, containers)
    split_name_parts(zone.list_host_names(2))
    for address in re.findall(r"[{,] ([^{,]*) : jump", render_policy_tables(POLICY, {2: containers})):
        assert re.fullmatch(r"10\.211\.2\.\d+|fd4f:5700:0:2:[0-9a-f:]+", address)


def fuzz_http(data):
    """An answer is as long as it says, and has the metrics only if they were asked for."""
    if (answer := answer_metrics_request(lambda: "metric 1\n", data)) is not None:
        head, _, body = answer.partition(b"\r\n\r\n")
        assert b"\r\nContent-Length: %d\r\n" % len(body) in head
        assert (body == b"metric 1\n") == bool(re.match(rb"GET /metrics[?\s]", data))


def make_shared(name, *networks):
    endpoints = {key: dict.fromkeys(ENDPOINT_FIELDS, "") for key in networks}
    ports = {"80/tcp": [{"HostIp": "::", "HostPort": "80"}]}
    return SharedContainer(
        name.encode().hex().ljust(64, "0"),
        f"/{name}",
        "x",
        {"name": name},
        "running",
        "",
        "proxy",
        ports,
        endpoints,
    )


def make_socket_view(*remote):
    view = FleetView()
    with view.lock:
        for message in (("", HOSTS, "a", ["b"]), ("", SET, CALLER), *(("b", SET, one) for one in remote)):
            view.apply_message(*message)
    return view


FLEET_NETWORK = "fleet proxy 1"
CALLER = make_shared("proxy", FLEET_NETWORK)._replace(
    networks={FLEET_NETWORK: {"Name": "proxy", "Id": "local-id", "Driver": "bridge", "Labels": None}}
)
SOCKET_VIEW = make_socket_view(
    make_shared("web", FLEET_NETWORK, "fleet secret 2"), make_shared("secret", "fleet secret 2")
)


def fuzz_socket(data):
    """No request shows another network. What a peer says of a container is refused, or else can be served."""
    with suppress(Refusal), SOCKET_VIEW.lock:
        assert "secret" not in json.dumps(answer_request(SOCKET_VIEW, CALLER, parse_request(data)))
        assert data.startswith((b"GET ", b"HEAD "))
    try:
        view = make_socket_view(load_json_text(data))
    except ValueError:
        return
    with view.lock:
        json.dumps(
            [
                answer_request(view, CALLER, parse_request(b"GET /containers/json HTTP/1.1")),
                view.build_report(),
            ]
        )


TARGETS = {"dns": fuzz_dns, "peers": fuzz_peer_messages, "http": fuzz_http, "socket": fuzz_socket}
QUESTIONS = (
    ("db", "A"),
    ("sql.net", "AAAA"),
    ("2.2.211.10.in-addr.arpa", "PTR"),
    (".".join("x" * 127), "MX"),
)
SEEDS = {
    "dns": [
        dns.message.make_query(*one, use_edns=edns, id=7).to_wire() for one in QUESTIONS for edns in (-1, 0)
    ],
    "peers": [
        json.dumps(
            [[["10.211.2.2", "fd4f:5700:0:2::2"], ["db", "a.b"], "every", "#AAAAAAAA", "!ready"]]
        ).encode(),
        encode_json_word(
            Listing((Endpoint(address="10.211.2.2", ports=(80,), terms=("every",)),), (Published(),))
        ).encode(),
        SignedListStream(b"another key", 2, b"challenge", b"nonce").build_frame(b"[]"),
        b"2-00ff 30 0123abcd\n",
    ],
    "socket": [
        b'GET /v1.44/containers/json?filters={"label":{"name":true},"name":["w"]} HTTP/1.1\r\nHost: a\r\n',
        b"GET /containers/web/json HTTP/1.0\n",
        b'HEAD /networks?filters={"driver":["bridge"]} HTTP/1.1\r\nContent-Length: 0\r\n',
        json.dumps(make_shared("web", FLEET_NETWORK)).encode(),
    ],
    "http": [b"GET /metrics?x=1 HTTP/1.1\r\nHost: a\r\n\r\n", b"GET / HTTP/1.0\n\n", b"POST /metrics"],
}
"""Well-formed inputs, from which the fuzzer starts."""
