"""Resolves names, and sends SYN probes. The kernel resets each connection when the answer comes, so no
application ever accepts one. A probe is known by its sequence number, which NAT does not change.

Input: ``name NAME`` and ``probe NUMBER ADDRESS PORT``, then ``go``.
Output: ``name NAME ADDRESS...``, ``answer NUMBER open|closed SOURCE``, ``failed WHY``, ``bye``.
"""

from __future__ import annotations

import contextlib
import socket
import sys

from overweave.agent.linux.capture import TCP, apply_mask, load_payload, match_one_of, open_raw_socket
from overweave.agent.linux.sockets import get_address_family
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

from .dns import resolve_all
from .sending import send_with_retries
from .syn import ACK, RST, SYN, SynSocket, reserve_source_port

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

TRIES, WAIT_SECONDS = 3, 0.8
MAX_PARALLEL_PROBES = 200
"""Each probe holds a port, and a process may have only 1024 files."""


def probe_and_report(token: str, family: int, targets: dict[int, tuple[str, int]]) -> None:
    """Send a SYN to all the numbered ``targets`` at once, and print "open" or "closed" for each that answers.
    Raises `OSError` if it can't open sockets."""
    loop = EventLoop()
    sources: dict[int, str] = {}
    unanswered: dict[int, Callable[[], object]] = {}

    def report_answer(number: int, kind: str) -> None:
        """Print a probe's first answer (open or closed), and stop the loop when all are answered."""
        if unanswered.pop(number, None):
            report(token, "answer", number, kind, sources[number])
        if not unanswered:
            loop.stop()

    answer_filter = load_payload(13, 1) + apply_mask(SYN | RST | ACK) + match_one_of(SYN | ACK, RST | ACK)
    with contextlib.ExitStack() as sockets:
        raw = sockets.enter_context(open_raw_socket(family, TCP, answer_filter))
        syns = SynSocket(raw, report_answer, match_by_sequence=True)
        loop.on_readable(raw, syns.read_answers)
        for number, target in targets.items():
            if address := _find_source_address(target):
                sources[number] = address
                source = address, reserve_source_port(sockets, family, address)
                unanswered[number] = syns.prepare_probe(number, source, target, sequence=number)
        send_with_retries(loop, unanswered, [WAIT_SECONDS] * TRIES)


def _find_source_address(target: tuple[str, int]) -> str:
    """Return the source address of the route to a target, or "" if there is no route."""
    with socket.socket(get_address_family(target[0]), socket.SOCK_DGRAM) as sock:
        return "" if sock.connect_ex(target) else str(sock.getsockname()[0])


def main(token: str) -> None:
    """Resolve the names and send the SYN probes that stdin lists, and print the results marked with
    ``token``."""
    by_family: dict[int, list[tuple[int, tuple[str, int]]]] = {}
    try:
        for command, *words in map(str.split, sys.stdin):
            if command == "go":
                break
            if command == "name":
                report(token, "name", words[0], *resolve_all(words[0]))
            else:
                number, address, port = words
                by_family.setdefault(get_address_family(address), []).append(
                    (int(number), (address, int(port)))
                )
        else:
            return None
        for family, targets in by_family.items():
            for first in range(0, len(targets), MAX_PARALLEL_PROBES):
                probe_and_report(token, family, dict(targets[first : first + MAX_PARALLEL_PROBES]))
    except OSError as e:
        return report(token, "failed", f"no socket: {e.strerror}")
    return report(token, "bye")
