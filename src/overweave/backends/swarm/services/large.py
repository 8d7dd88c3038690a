"""Fetches a large answer through the routing mesh. A wrong MTU lets small ones pass, and stalls these."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Sequence

from overweave.agent.replicas import SIZE as SIZE
from overweave.core.errors import ConnectionProblem, NoWayToPorts, UsageError
from overweave.core.frozen import frozen
from overweave.core.ip import with_port
from overweave.core.printable import one_line
from overweave.overlay.proof.matrix import Verdict
from overweave.overlay.session import Session
from overweave.overlay.syn_verdicts import NotChecked, worst

from .site import Site

LEAST = 10_000
"""Bytes that fill a packet of any MTU."""
HEAD = 1 << 16
STALL_SECONDS, SECONDS = 8, 60
"""Seconds without a byte, and for a whole answer."""
STALLS = "the answer stalls"
AFTER_SMALL = NotChecked(detail="small calls have to pass the routing mesh first")


@frozen
class Page:
    port: int
    path: str = "/"


def parse_page(words: str) -> Page:
    """Raises `UsageError`."""
    match = re.fullmatch(r"([0-9]{1,5})(/[!-~]{0,2000})", words)
    if not match:
        raise UsageError(
            f"--get {one_line(words, 60)}: this is no port with a path",
            hint="name a published port and a large file, as in --get 8080/app.js",
        )
    return Page(int(match[1]), match[2])


def next_of(hosts: Sequence[str], host: str) -> str:
    """Each host calls another one, so that nobody else takes turns at its balancer."""
    return hosts[(hosts.index(host) + 1) % len(hosts)]


def fetch_all(
    session: Session, site: Site, hosts: Sequence[str], page: Page, times: int
) -> dict[str, Verdict]:
    """Each host fetches the page from the next. ``times`` must be more than a host has tasks: only answers
    from another host cross the wire."""

    def fetch(host: str) -> Verdict:
        at = next_of(hosts, host)
        for _ in range(times):
            verdict = _fetch(session, host, site.address(at, caller=host), page)
            if not verdict.ok:
                return worst({at: site.through_mesh(verdict)})
        return Verdict(True, f"{verdict.detail} through {at}, {times} times")

    return session.each(hosts, fetch).all()


def _fetch(session: Session, host: str, address: str, page: Page) -> Verdict:
    data, deadline = bytearray(), session.clock.monotonic() + SECONDS
    try:
        with contextlib.closing(session.hosts[host].stream(address, page.port)) as stream:
            stream.settimeout(STALL_SECONDS)
            server = with_port(address, page.port)
            stream.sendall(f"GET {page.path} HTTP/1.0\r\nHost: {server}\r\n\r\n".encode())
            while len(data) < SIZE + HEAD and (chunk := stream.recv(1 << 16)):
                session.cancel.check()
                data += chunk
                if session.clock.monotonic() > deadline:
                    return NotChecked(detail=f"only {len(data)} bytes came through ssh in {SECONDS} s")
    except NoWayToPorts as e:
        return NotChecked(detail=e.message)
    except TimeoutError:
        return Verdict(False, f"{STALLS} after {len(data)} bytes")
    except (ConnectionProblem, OSError, EOFError):
        return Verdict(False, f"the answer breaks off after {len(data)} bytes" if data else "no answer")
    return judge_answer(bytes(data))


def judge_answer(data: bytes) -> Verdict:
    head, _, body = data.partition(b"\r\n\r\n")
    if not data:
        return Verdict(False, "no answer")
    if not re.match(rb"HTTP/1\.[01] 200", head):
        first = one_line(head.partition(b"\r")[0].decode(errors="replace"), 60)
        return NotChecked(detail=f"the service says '{first}': give --get a page that it serves by HTTP")
    length = re.search(rb"\ncontent-length: {0,9}([0-9]{1,18})", head.lower())
    if length and len(body) < min(int(length[1]), SIZE):
        return Verdict(False, f"the answer breaks off after {len(body)} of {int(length[1])} bytes")
    if len(body) < LEAST:
        return NotChecked(detail=f"the answer has only {len(body)} bytes: give --get one of {LEAST} or more")
    return Verdict(True, f"{min(len(body), SIZE)} bytes")
