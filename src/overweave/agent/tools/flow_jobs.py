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

from overweave.agent.model.records import encode_json_word, load_json_text
from overweave.agent.runtime.engine import EngineClient, EngineError
from overweave.agent.runtime.protocol import report

from .flows import ENGINE_SECONDS, MAX_FLOWS, FlowCollector

if TYPE_CHECKING:
    import socket

START_EVENTS_PATH = '/events?filters={"type":["container"],"event":["start"]}'.replace('"', "%22")
MAX_HELD_NAMESPACES = 500


def _hold_namespaces(events: socket.socket, held: dict[int, Any]) -> None:
    """Open the network namespace of each container that starts, and store its inspect data in ``held`` under
    the file descriptor."""
    engine = EngineClient(ENGINE_SECONDS)
    events.settimeout(None)
    for line in events.makefile("rb"):
        # Some lines are HTTP headers, and some containers have ended already.
        with contextlib.suppress(ValueError, TypeError, LookupError, OSError, EngineError):
            inspected = engine.get(f"/containers/{load_json_text(line)['Actor']['ID']}/json")
            if len(held) < MAX_HELD_NAMESPACES:
                held[os.open(f"/proc/{inspected['State']['Pid']}/ns/net", os.O_RDONLY)] = inspected


def _read_ended_containers(
    held: dict[int, Any], networks: list[str], ranges: list[str], host_addresses: list[str]
) -> list[object]:
    """Return the connection counts of each exited container in ``held``, in the form that
    `flows.read_host_flows` returns.

    ``held`` maps the descriptors of open network namespaces to their containers' inspect data. Those of
    exited containers are closed and removed.
    """
    answers: list[object] = []
    for descriptor, inspected in list(held.items()):
        if not os.path.exists(f"/proc/{inspected['State']['Pid']}"):
            collector = FlowCollector(networks, ranges, host_addresses)
            with contextlib.suppress(OSError):
                flows = collector.read_container(inspected, {}, (), f"/proc/self/fd/{descriptor}")
                answers.append(
                    (collector.owners, list(filter(collector.is_policy_relevant, flows))[:MAX_FLOWS], [], 0)
                )
            del held[descriptor]
            os.close(descriptor)
    return answers


def main(token: str) -> None:
    """Keep new containers' network namespaces open, and answer each request on stdin with the connections of
    those that have exited since."""
    held: dict[int, Any] = {}
    try:
        events = EngineClient(ENGINE_SECONDS).stream(START_EVENTS_PATH)
    except EngineError as e:
        return report(token, "failed", e)
    threading.Thread(target=_hold_namespaces, args=(events, held), daemon=True).start()
    for line in sys.stdin:
        report(token, "answer", encode_json_word(_read_ended_containers(held, *load_json_text(line)[1:])))
    return None
