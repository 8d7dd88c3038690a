"""Catches the containers that start while `fab flows` watches, since a job may be gone at the next reading.

An open file keeps each one's network namespace, with its tracked connections, beyond its end. Requests
and answers are those of `agent.check`.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from typing import TYPE_CHECKING, Any

from .engine import Engine, EngineError
from .flows import ENGINE_SECONDS, MOST_FLOWS, Host
from .protocol import report
from .records import encode, parse

if TYPE_CHECKING:
    import socket

STARTS = '/events?filters={"type":["container"],"event":["start"]}'.replace('"', "%22")
MAX_HELD = 500


def _hold_namespaces(events: socket.socket, held: dict[int, Any]) -> None:
    engine = Engine(ENGINE_SECONDS)
    events.settimeout(None)
    for line in events.makefile("rb"):
        # Some lines are HTTP headers, and some containers have ended already.
        with contextlib.suppress(ValueError, TypeError, LookupError, OSError, EngineError):
            inspected = engine.get(f"/containers/{parse(line)['Actor']['ID']}/json")
            if len(held) < MAX_HELD:
                held[os.open(f"/proc/{inspected['State']['Pid']}/ns/net", os.O_RDONLY)] = inspected


def _read_ended(held: dict[int, Any], network: str, ranges: list[str], own: list[str]) -> list[object]:
    """Return an answer like that of `flows.read` for each held container that has ended, and let it go."""
    answers: list[object] = []
    for descriptor, inspected in list(held.items()):
        if not os.path.exists(f"/proc/{inspected['State']['Pid']}"):
            host = Host(network, ranges, own)
            with contextlib.suppress(OSError):
                flows = host.read_container(inspected, {}, (), f"/proc/self/fd/{descriptor}")
                answers.append((host.owners, list(filter(host.matters, flows))[:MOST_FLOWS], [], 0))
            del held[descriptor]
            os.close(descriptor)
    return answers


def main(token: str) -> None:
    held: dict[int, Any] = {}
    try:
        events = Engine(ENGINE_SECONDS).stream(STARTS)
    except EngineError as e:
        return report(token, "failed", e)
    threading.Thread(target=_hold_namespaces, args=(events, held), daemon=True).start()
    for line in sys.stdin:
        report(token, "answer", encode(_read_ended(held, *parse(line)[1:])))
    return None
