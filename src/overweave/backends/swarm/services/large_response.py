"""Fetches a large answer through the routing mesh. A wrong MTU lets small ones pass, and stalls these."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Sequence

from overweave.agent.probe.replicas import LARGE_ANSWER_BYTES
from overweave.checks.probing.syn_verdicts import NotChecked, combine_verdicts
from overweave.checks.probing.verdict import Verdict
from overweave.core.errors import ConnectionProblem, NoWayToPorts, UsageError
from overweave.core.frozen import frozen
from overweave.core.ip import join_address_port
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session

from .site import SwarmSite

MIN_BODY_BYTES = 10_000
"""Bytes that fill a packet of any MTU."""
MAX_HEADER_BYTES = 1 << 16
STALL_SECONDS, FETCH_SECONDS = 8, 60
"""Seconds without a byte, and for a whole answer."""
STALLED_DETAIL = "the answer stalls"
SKIPPED_MESH_FAILS = NotChecked(detail="small calls have to pass the routing mesh first")


@frozen
class HttpPage:
    """A page to fetch by HTTP from a published port."""

    port: int
    path: str = "/"


def parse_page(value: str) -> HttpPage:
    """Parse the PORT/PATH value of ``--get``. Raises `UsageError`."""
    match = re.fullmatch(r"([0-9]{1,5})(/[!-~]{0,2000})", value)
    if not match:
        raise UsageError(
            f"--get {to_safe_line(value, 60)}: this is no port with a path",
            hint="name a published port and a large file, as in --get 8080/app.js",
        )
    return HttpPage(int(match[1]), match[2])


def get_next_host(hosts: Sequence[str], host: str) -> str:
    """Return the host after ``host``, wrapping around.

    This gives each caller its own target, so that no other caller disturbs that target's round-robin
    balancing.
    """
    return hosts[(hosts.index(host) + 1) % len(hosts)]


def fetch_from_all_hosts(
    session: Session, site: SwarmSite, hosts: Sequence[str], page: HttpPage, times: int
) -> dict[str, Verdict]:
    """Let each host fetch the page ``times`` times from the next host's published port, and return a verdict
    for each.

    ``times`` must exceed a host's number of tasks, so that some response comes from a remote task and crosses
    the overlay.
    """

    def fetch_from_host(host: str) -> Verdict:
        """Let one host fetch the page repeatedly from the next host, stopping at the first failure."""
        target_host = get_next_host(hosts, host)
        for _ in range(times):
            verdict = _fetch_page(session, host, site.address(target_host, caller=host), page)
            if not verdict.ok:
                return combine_verdicts({target_host: site.adjust_mesh_verdict(verdict)})
        return Verdict(True, f"{verdict.detail} through {target_host}, {times} times")

    return session.each(hosts, fetch_from_host).all()


def _fetch_page(session: Session, host: str, address: str, page: HttpPage) -> Verdict:
    data, deadline = bytearray(), session.clock.monotonic() + FETCH_SECONDS
    try:
        with contextlib.closing(session.hosts[host].stream(address, page.port)) as stream:
            stream.settimeout(STALL_SECONDS)
            server = join_address_port(address, page.port)
            stream.sendall(f"GET {page.path} HTTP/1.0\r\nHost: {server}\r\n\r\n".encode())
            while len(data) < LARGE_ANSWER_BYTES + MAX_HEADER_BYTES and (chunk := stream.recv(1 << 16)):
                session.cancel.check()
                data += chunk
                if session.clock.monotonic() > deadline:
                    return NotChecked(detail=f"only {len(data)} bytes came through ssh in {FETCH_SECONDS} s")
    except NoWayToPorts as e:
        return NotChecked(detail=e.message)
    except TimeoutError:
        return Verdict(False, f"{STALLED_DETAIL} after {len(data)} bytes")
    except (ConnectionProblem, OSError, EOFError):
        return Verdict(False, f"the answer breaks off after {len(data)} bytes" if data else "no answer")
    return judge_answer(bytes(data))


def judge_answer(data: bytes) -> Verdict:
    """Judge whether an HTTP response is a complete page that is large enough to test the MTU."""
    head, _, body = data.partition(b"\r\n\r\n")
    if not data:
        return Verdict(False, "no answer")
    if not re.match(rb"HTTP/1\.[01] 200", head):
        status_line = to_safe_line(head.partition(b"\r")[0].decode(errors="replace"), 60)
        return NotChecked(
            detail=f"the service says '{status_line}': give --get a page that it serves by HTTP"
        )
    length = re.search(rb"\ncontent-length: {0,9}([0-9]{1,18})", head.lower())
    if length and len(body) < min(int(length[1]), LARGE_ANSWER_BYTES):
        return Verdict(False, f"the answer breaks off after {len(body)} of {int(length[1])} bytes")
    if len(body) < MIN_BODY_BYTES:
        return NotChecked(
            detail=f"the answer has only {len(body)} bytes: give --get one of {MIN_BODY_BYTES} or more"
        )
    return Verdict(True, f"{min(len(body), LARGE_ANSWER_BYTES)} bytes")
