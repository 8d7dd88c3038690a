"""The probes of `check` against real kernels, on the oldest Python: namespaces stand for containers."""

from __future__ import annotations

import json

import pytest
from tests.kernel.spaces import ONE, THREE, TWO, must
from tests.kernel.test_proof_agent import running
from tests.oldest_python import PYTHON

from overweave.remote.agent import bundle

pytestmark = pytest.mark.kernel

SERVERS = """\
import socket
def listen(family, address, port, only_ipv6=0, backlog=5):
    sock = socket.socket(family)
    if family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, only_ipv6)
    sock.bind((address, port))
    sock.listen(backlog)
    return sock
kept = [
    listen(socket.AF_INET, "", 80),
    listen(socket.AF_INET, "127.0.0.1", 81),
    listen(socket.AF_INET6, "::", 82),
    listen(socket.AF_INET6, "::", 83, only_ipv6=1),
    listen(socket.AF_INET6, "::ffff:10.98.9.2", 84),
    listen(socket.AF_INET, "", 85, backlog=0),
    socket.create_connection(("127.0.0.1", 85)),
]
print("up", flush=True)
kept[0].accept()
"""
NAMES = "".join(
    f"from agent.{module} import *\n"
    for module in ("listeners", "namespaces", "records", "measurements", "policy")
)


def evaluate(space, expression):
    """In a namespace, with the agent's names."""
    modules = bundle("check").rpartition("sys.exit(")[0]
    program = f"{modules}{NAMES}print(encode({expression}))"
    return json.loads(must("ip", "netns", "exec", space.name, str(PYTHON), "-I", "-S", "-", text=program))


def reach(spaces, ports):
    source, target = f"Endpoint(namespace='/run/netns/{ONE}')", f"Endpoint(address='{spaces[TWO].address}')"
    ((check, problem, *_),) = evaluate(
        spaces[THREE], f"run([reach({source}, {target}._replace(ports={ports}))])"
    )
    return check, problem


def test_listeners_are_those_that_would_answer_ipv4(spaces):
    with running(spaces[TWO], "python3", "-c", SERVERS):
        assert sorted(evaluate(spaces[TWO], "listeners()"), key=lambda one: one[1]) == [
            ["0.0.0.0", 80],
            ["127.0.0.1", 81],
            ["0.0.0.0", 82],
            [spaces[TWO].address, 84],
        ]


def test_a_peer_is_reached_without_a_connection_and_each_loss_has_its_name(spaces):
    address = spaces[TWO].address
    with running(spaces[TWO], "python3", "-c", SERVERS) as server:
        assert reach(spaces, (80,)) == reach(spaces, ()) == ("peers.reach", "")
        spaces[TWO].do(
            "iptables",
            "-A",
            "INPUT",
            "-p",
            "tcp",
            "--dport",
            "80",
            "-j",
            "REJECT",
            "--reject-with",
            "tcp-reset",
        )
        assert reach(spaces, (80,)) == ("peers.reach", f"a reset from {address}:80")
        assert reach(spaces, (80, 82)) == ("peers.reach", "")
        spaces[TWO].do("ip", "link", "set", "eth0", "mtu", "1400")
        assert reach(spaces, (82,)) == ("peers.size", "packets of 1500 bytes are lost, and small ones arrive")
        assert server.poll() is None


def test_a_routing_rule_for_one_port_stops_its_probes_as_it_stops_connections(spaces):
    spaces[ONE].do("ip", "rule", "add", "ipproto", "tcp", "dport", "80", "prohibit")
    assert reach(spaces, (80,))[1] == f"can't send to {spaces[TWO].address}:80 (permission denied)"
    assert reach(spaces, ())[1] == ""


def test_a_forbidden_syn_is_a_hole_where_it_arrives_even_without_an_answer(spaces):
    one, two = (f"/run/netns/{name}" for name in (ONE, TWO))

    def problems():
        probes = (f"Probe('{one}', '{spaces[TWO].address}', 80, watch=('{path}',))" for path in (two, one))
        measurements = ", ".join(f"kept_out({probe}, Denial('to', (3,)))" for probe in probes)
        return [problem for _, problem, *_ in evaluate(spaces[THREE], f"run([{measurements}])")]

    spaces[TWO].do("iptables", "-A", "OUTPUT", "-p", "tcp", "-j", "DROP")
    assert problems() == [f"a hole: it reaches {spaces[TWO].address}:80, which rule 3 forbids", ""]
    spaces[TWO].do("iptables", "-A", "INPUT", "-p", "tcp", "-j", "DROP")
    assert problems() == ["", ""]


def test_more_probes_than_a_batch_takes_are_all_answered(spaces):
    probes = f"[Probe('/run/netns/{ONE}', '{spaces[TWO].address}', port) for port in range(1500)]"
    kinds = evaluate(spaces[THREE], f"[answer.kind for answer in send({probes}).values()]")
    assert kinds == ["reply", *["closed"] * 1499]


def test_egress_falls_back_to_a_ping_and_is_not_measured_if_the_host_gets_no_answer(spaces):
    def outcome():
        hosts = f"[Host('b', '{spaces[TWO].address}', 7946, '{spaces[TWO].address}')]"
        return evaluate(spaces[THREE], f"run([reach_fleet('/run/netns/{ONE}', {hosts})])")[0][:2]

    spaces[TWO].do("iptables", "-A", "INPUT", "-p", "tcp", "-j", "DROP")
    assert outcome() == ["egress.fleet", ""]
    spaces[TWO].do("iptables", "-A", "INPUT", "-j", "DROP")
    assert outcome() == ["egress.unmeasured", "its host itself gets no answer from b"]
