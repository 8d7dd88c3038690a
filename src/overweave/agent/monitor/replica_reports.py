"""How monitors tell each other which of their containers serve.

A request to the monitors' port is the line ``replicas NONCE MAC``. The answer is a line with its MAC, then
the report as JSON; null if the host's engine does not answer. An earlier monitor closes the connection.
"""

from __future__ import annotations

import contextlib
import errno
import hmac
import json
import os
import selectors
import socket
import time
from typing import TYPE_CHECKING, Dict

from overweave.agent.linux.sockets import get_address_family
from overweave.agent.model.record_json import load_json_text

from .detours import CHANGING, SERVING, SICK
from .peers import MAX_LISTING_BYTES, compute_mac

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from overweave.agent.model.records import Host

REQUEST_WORD = b"replicas "
CODES = {SERVING: "serving", SICK: "sick", CHANGING: "changing"}
"""The conditions as they travel. An unknown code counts as changing, on which nobody acts."""
Report = Dict[str, str]
"""The conditions of a host's containers by `name_replica`, and of its changing services by `name_service`."""


def build_report_request(key: bytes, nonce: bytes) -> bytes:
    return b"%s%s %s\n" % (REQUEST_WORD, nonce, compute_mac(key, b"ask replicas", nonce))


def answer_report_request(
    key: bytes, host: str, get_report: Callable[[], Report | None], request: bytes
) -> bytes | None:
    """Return this host's signed report. Return None while the request is incomplete, and empty bytes unless
    it is signed with the ``key``."""
    if b"\n" not in request:
        return None
    nonce = request[len(REQUEST_WORD) :].partition(b" ")[0]
    if not hmac.compare_digest(request, build_report_request(key, nonce)):
        return b""
    report = get_report()
    body = json.dumps(report and {name: CODES[condition] for name, condition in report.items()}).encode()
    return compute_mac(key, b"replicas", nonce, host.encode(), body) + b"\n" + body


def parse_report(key: bytes, nonce: bytes, host: str, answer: bytes) -> Report | None:
    """Return the report in a host's answer; None if it has none that is valid."""
    mac, _, body = answer.partition(b"\n")
    if hmac.compare_digest(mac, compute_mac(key, b"replicas", nonce, host.encode(), body)):
        conditions = {code: condition for condition, code in CODES.items()}
        with contextlib.suppress(ValueError, AttributeError, TypeError):
            return {name: conditions.get(code, CHANGING) for name, code in load_json_text(body).items()}
    return None


def fetch_reports(key: bytes, hosts: Iterable[Host], port: int, seconds: float) -> dict[str, Report | None]:
    """Ask the hosts at once. Leave out those that are silent, and give None for one that has no report."""
    nonce = os.urandom(16).hex().encode()
    answers = _ask_hosts(hosts, port, build_report_request(key, nonce), seconds)
    return {name: parse_report(key, nonce, name, bytes(answer)) for name, answer in answers.items()}


def _ask_hosts(hosts: Iterable[Host], port: int, request: bytes, seconds: float) -> dict[str, bytearray]:
    """Return what each host that has accepted or refused the connection has sent in time."""
    answers: dict[str, bytearray] = {}
    deadline = time.monotonic() + seconds
    with selectors.PollSelector() as selector, contextlib.ExitStack() as sockets:
        for host in hosts:
            with contextlib.suppress(OSError):
                sock = sockets.enter_context(socket.socket(get_address_family(host.inner_address)))
                sock.setblocking(False)
                if sock.connect_ex((host.inner_address, port)) in (0, errno.EINPROGRESS):
                    selector.register(sock, selectors.EVENT_WRITE, (host.name, sock))
        while selector.get_map() and (left := deadline - time.monotonic()) > 0:
            for entry, _ in selector.select(left):
                name, sock = entry.data
                if _continue_exchange(sock, request, name, answers):
                    selector.modify(sock, selectors.EVENT_READ, entry.data)
                else:
                    selector.unregister(sock)
    return answers


def _continue_exchange(sock: socket.socket, request: bytes, name: str, answers: dict[str, bytearray]) -> bool:
    """Send the request, or read more of the answer. Return whether more is to come."""
    try:
        if name not in answers:
            sock.send(request)
            answers[name] = bytearray()
            return True
        answers[name] += (chunk := sock.recv(1 << 16))
        return bool(chunk) and len(answers[name]) <= MAX_LISTING_BYTES
    except ConnectionRefusedError:
        answers[name] = bytearray()
    except OSError:
        pass
    return False
