"""Answers for a host's replicas of the temporary services, whose image has no server, and calls the services
from the network namespace that it runs in.

Input: ``call NAME TIMES``, then ``go``. It answers until its input ends.
Output: ``ready``, ``answer NAME ADDRESS [WORD]`` for each connection, ``failed WHY``, ``bye``.
"""

from __future__ import annotations

import contextlib
import socket
import sys
import threading
import time

from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.runtime.protocol import report

from .dns import resolve_all

PORT, LARGE_PORT = 7000, 7001
"""In the replicas' own network namespaces."""
LARGE_ANSWER_BYTES = 3_000_000
"""Bytes of the large answer."""
ANSWER_SECONDS = 3
"""Seconds that a connection may take to answer."""
LARGE_SECONDS = 60
GOSSIP_TRIES = 3


def serve_fixed_answer(namespace: str, port: int, answer: bytes) -> None:
    """Listen in a network namespace, and send ``answer`` to every client from background threads."""

    def send_answer(connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError):
            connection.settimeout(LARGE_SECONDS)
            if port == LARGE_PORT:
                # A socket that closes with an unread request resets the connection.
                with connection.makefile("rb") as request:
                    while request.readline(4096).strip():
                        pass
            connection.sendall(answer)

    def accept_forever() -> None:
        while True:
            with contextlib.suppress(ConnectionError):
                threading.Thread(target=send_answer, args=(listener.accept()[0],), daemon=True).start()

    with enter_namespace(namespace):
        listener = socket.create_server(("", port), backlog=socket.SOMAXCONN)
    threading.Thread(target=accept_forever, daemon=True).start()


def call_service(token: str, name: str, address: str) -> None:
    """Connect to one address of a service, and report which node answered, if any."""
    answer = b""
    with contextlib.suppress(OSError), socket.socket() as sock:
        sock.settimeout(ANSWER_SECONDS)
        sock.connect((address, PORT))
        answer = sock.recv(99)
    report(token, "answer", name, address, *answer.decode("ascii", "replace").split()[:1])


def call_all_services(token: str, services: list[tuple[str, int]], replicas: int) -> None:
    """Connect to every address of each Swarm service in parallel, and report which nodes answer.

    ``services`` has each service's name and the number of connections per address. For each, first wait
    briefly until DNS lists ``replicas`` tasks.
    """
    calls = []
    for name, times in services:
        # An engine hears of new replicas with the next rounds of gossip.
        for _ in range(GOSSIP_TRIES):
            if len(resolve_all(f"tasks.{name}")) >= replicas:
                break
            time.sleep(1)
        for address in resolve_all(name) * times:
            calls.append(threading.Thread(target=call_service, args=(token, name, address)))
            calls[-1].start()
    for thread in calls:
        thread.join()


def main(token: str, node: str, replicas: str, robin: str, virtual: str) -> None:
    """Answer connections to this host's replicas of two Swarm test services, and connect to the services that
    stdin names.

    Each replica answers with ``node``. ``robin`` and ``virtual`` are the network namespaces of the DNS
    round-robin and the virtual IP replica. ``replicas`` is how many each service should have.
    """
    try:
        for namespace in (robin, virtual):
            serve_fixed_answer(namespace, PORT, f"{node}\n".encode())
        serve_fixed_answer(
            virtual,
            LARGE_PORT,
            b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n" % LARGE_ANSWER_BYTES + bytes(LARGE_ANSWER_BYTES),
        )
    except OSError as e:
        return report(token, "failed", f"no socket: {e.strerror or e}")
    report(token, "ready")
    services = []
    for command, *words in map(str.split, sys.stdin):
        if command == "call":
            services.append((words[0], int(words[1])))
        else:
            call_all_services(token, services, int(replicas))
            report(token, "bye")
    return None
