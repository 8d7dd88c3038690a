"""The program that answers for the replicas of services: namespaces of this machine stand for containers."""

from __future__ import annotations

import contextlib

import pytest
from tests.kernel.spaces import ONE, THREE, TWO

from overweave.agent.replicas import LARGE_PORT, PORT, SIZE
from overweave.backends.swarm.services.large import judge_answer
from overweave.core.parallel import Cancel
from overweave.core.waiting import SystemClock
from overweave.overlay.agent_stages import READY, StagedReport, reaches
from overweave.remote.agent import Program

pytestmark = pytest.mark.kernel
FETCH = """\
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), 10) as sock:
    sock.sendall(b"GET / HTTP/1.0\\r\\nHost: x\\r\\n\\r\\n" * int(sys.argv[3]))
    print(sock.makefile("rb").read().hex())
"""


@contextlib.contextmanager
def started(space, robin, virtual):
    arguments = ("node1", 1, f"/run/netns/{robin}", f"/run/netns/{virtual}")
    with contextlib.closing(
        Program(space, "replicas", "t", arguments, StagedReport(), seconds=60)
    ) as program:
        reaches(program, READY, 30, SystemClock(Cancel()), Cancel())
        yield program.report


def test_it_answers_in_the_namespaces_of_both_replicas_until_it_is_closed(spaces):
    def fetch(name, port, requests=0):
        words = (spaces[name].address, str(port), str(requests))
        return bytes.fromhex(spaces[ONE].do("python3", "-c", FETCH, *words))

    with started(spaces[ONE], TWO, THREE):
        assert fetch(TWO, PORT) == fetch(THREE, PORT) == b"node1\n"
        assert judge_answer(fetch(THREE, LARGE_PORT, 1)).detail == f"{SIZE} bytes"
        assert spaces[ONE].listening() == []
    spaces[ONE].process.wait(10)
    assert spaces[TWO].listening() == spaces[THREE].listening() == []


def test_a_replica_that_has_ended_is_a_failure(spaces):
    with started(spaces[ONE], TWO, "gone") as report:
        assert report.failed == "no socket: No such file or directory"
