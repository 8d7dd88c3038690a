"""The program that answers for the replicas of services: namespaces of this machine stand for containers."""

from __future__ import annotations

import contextlib

import pytest
from tests.kernel.spaces import ONE, THREE, TWO

from overweave.agent.probe.replicas import LARGE_ANSWER_BYTES, LARGE_PORT, PORT
from overweave.backends.swarm.services.large_response import judge_answer
from overweave.checks.probing.agent_stages import READY, StagedReport, wait_for_stage
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock
from overweave.remote.agent import AgentProgram

pytestmark = pytest.mark.kernel
FETCH = """\
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), 10) as sock:
    sock.sendall(b"GET / HTTP/1.0\\r\\nHost: x\\r\\n\\r\\n" * int(sys.argv[3]))
    print(sock.makefile("rb").read().hex())
"""


@contextlib.contextmanager
def start_replicas_agent(space, robin, virtual):
    arguments = ("node1", 1, f"/run/netns/{robin}", f"/run/netns/{virtual}")
    with contextlib.closing(
        AgentProgram(space, "replicas", "t", arguments, StagedReport(), seconds=60)
    ) as program:
        wait_for_stage(program, READY, 30, SystemClock(CancelFlag()), CancelFlag())
        yield program.report


def test_agent_answers_tcp_inside_both_service_replicas_and_stops_listening_on_close(spaces):
    def fetch(name, port, requests=0):
        words = (spaces[name].address, str(port), str(requests))
        return bytes.fromhex(spaces[ONE].do("python3", "-c", FETCH, *words))

    with start_replicas_agent(spaces[ONE], TWO, THREE):
        assert fetch(TWO, PORT) == fetch(THREE, PORT) == b"node1\n"
        assert judge_answer(fetch(THREE, LARGE_PORT, 1)).detail == f"{LARGE_ANSWER_BYTES} bytes"
        assert spaces[ONE].listening() == []
    spaces[ONE].process.wait(10)
    assert spaces[TWO].listening() == spaces[THREE].listening() == []


def test_agent_reports_missing_replica_namespace(spaces):
    with start_replicas_agent(spaces[ONE], TWO, "gone") as report:
        assert report.failed == "no socket: No such file or directory"
