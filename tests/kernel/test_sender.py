"""The probes of `check` against real kernels, on the oldest Python: namespaces stand for containers."""

from __future__ import annotations

import json

import pytest
from tests.kernel.spaces import ONE, THREE, TWO, run_checked
from tests.kernel.test_proof_agent import run_in_background
from tests.oldest_python import PYTHON

from overweave.remote.agent import bundle_program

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
AGENT_IMPORTS = "".join(
    f"from overweave.agent.{module} import *\n"
    for module in (
        "linux.listeners",
        "linux.namespaces",
        "model.records",
        "model.record_json",
        "check.measurements",
        "model.policy",
    )
)


def evaluate_in_agent(space, expression):
    """Evaluate an expression in a namespace, with the agent's modules imported."""
    modules = bundle_program("check").rpartition("sys.exit(")[0]
    program = f"{modules}{AGENT_IMPORTS}print(encode_json_word({expression}))"
    return json.loads(
        run_checked("ip", "netns", "exec", space.name, str(PYTHON), "-I", "-S", "-", text=program)
    )


def probe_peer(spaces, ports):
    source, target = f"Endpoint(namespace='/run/netns/{ONE}')", f"Endpoint(address='{spaces[TWO].address}')"
    ((check, problem, *_),) = evaluate_in_agent(
        spaces[THREE], f"run_measurements([measure_peer_reach({source}, {target}._replace(ports={ports}))])"
    )
    return check, problem


def test_listeners_include_only_sockets_accepting_ipv4(spaces):
    with run_in_background(spaces[TWO], "python3", "-c", SERVERS):
        assert sorted(evaluate_in_agent(spaces[TWO], "list_tcp_listeners()"), key=lambda one: one[1]) == [
            ["0.0.0.0", 80],
            ["127.0.0.1", 81],
            ["0.0.0.0", 82],
            [spaces[TWO].address, 84],
        ]


def test_peer_probe_opens_no_connection_and_reports_reset_or_mtu_loss(spaces):
    address = spaces[TWO].address
    with run_in_background(spaces[TWO], "python3", "-c", SERVERS) as server:
        assert probe_peer(spaces, (80,)) == probe_peer(spaces, ()) == ("peers.reach", "")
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
        assert probe_peer(spaces, (80,)) == ("peers.reach", f"a reset from {address}:80")
        assert probe_peer(spaces, (80, 82)) == ("peers.reach", "")
        spaces[TWO].do("ip", "link", "set", "eth0", "mtu", "1400")
        assert probe_peer(spaces, (82,)) == (
            "peers.size",
            "packets of 1500 bytes are lost, and small ones arrive",
        )
        assert server.poll() is None


def test_probe_obeys_port_specific_routing_rule(spaces):
    spaces[ONE].do("ip", "rule", "add", "ipproto", "tcp", "dport", "80", "prohibit")
    assert probe_peer(spaces, (80,))[1] == f"can't send to {spaces[TWO].address}:80 (permission denied)"
    assert probe_peer(spaces, ())[1] == ""


def test_forbidden_syn_that_reaches_its_target_is_a_policy_violation_even_unanswered(spaces):
    one, two = (f"/run/netns/{name}" for name in (ONE, TWO))

    def problems():
        probes = (f"Probe('{one}', '{spaces[TWO].address}', 80, watch=('{path}',))" for path in (two, one))
        measurements = ", ".join(f"measure_forbidden_probe({probe}, Denial('to', (3,)))" for probe in probes)
        return [
            problem
            for _, problem, *_ in evaluate_in_agent(spaces[THREE], f"run_measurements([{measurements}])")
        ]

    spaces[TWO].do("iptables", "-A", "OUTPUT", "-p", "tcp", "-j", "DROP")
    assert problems() == [f"a hole: it reaches {spaces[TWO].address}:80, which rule 3 forbids", ""]
    spaces[TWO].do("iptables", "-A", "INPUT", "-p", "tcp", "-j", "DROP")
    assert problems() == ["", ""]


def test_probes_beyond_batch_size_are_all_answered(spaces):
    probes = f"[Probe('/run/netns/{ONE}', '{spaces[TWO].address}', port) for port in range(1500)]"
    kinds = evaluate_in_agent(spaces[THREE], f"[answer.kind for answer in send_probes({probes}).values()]")
    assert kinds == ["reply", *["closed"] * 1499]


def probe_egress(spaces, port):
    hosts = f"[Host('b', '{spaces[TWO].address}', {port}, '{spaces[TWO].address}')]"
    return evaluate_in_agent(
        spaces[THREE], f"run_measurements([measure_egress_to_hosts('/run/netns/{ONE}', {hosts})])"
    )[0][:2]


def test_egress_probe_falls_back_to_ping_and_is_inconclusive_if_host_also_gets_no_reply(spaces):
    spaces[TWO].do("iptables", "-A", "INPUT", "-p", "tcp", "-j", "DROP")
    assert probe_egress(spaces, 7946) == ["egress.fleet", ""]
    spaces[TWO].do("iptables", "-A", "INPUT", "-j", "DROP")
    assert probe_egress(spaces, 7946) == ["egress.unmeasured", "its host itself gets no answer from b"]


def test_egress_passes_if_only_the_probed_port_is_closed_to_the_containers_address(spaces):
    drop = ("iptables", "-A", "INPUT", "-s", spaces[ONE].address, "-j", "DROP", "-p", "tcp")
    spaces[TWO].do(*drop, "--dport", "9791")
    assert probe_egress(spaces, 9791)[1] == ""
    spaces[TWO].do(*drop)
    assert (
        probe_egress(spaces, 9791)[1] == f"no answer from {spaces[TWO].address}:9791, which its host reaches"
    )
