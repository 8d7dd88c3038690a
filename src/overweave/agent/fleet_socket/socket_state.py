"""Tells `check` what the engine has, and what the host's fleet socket shows."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import sys
from typing import Any

from overweave.agent.model.records import encode_json_word
from overweave.agent.model.shared_containers import API_SOCKET, FEED_SOCKET, REPORT
from overweave.agent.runtime.engine import EngineError
from overweave.agent.runtime.protocol import report

from .follower import ContainerReader, find_socket_mount


def _has_stale_mount(pid: int) -> bool:
    """Return whether a container has mounted a socket that was since removed."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/mountinfo", "rb") as file:
        return f"{API_SOCKET[4:]}//deleted ".encode() in file.read()
    return False


def _ask_server() -> Any:
    with contextlib.suppress(OSError, ValueError), socket.socket(socket.AF_UNIX) as sock:
        sock.settimeout(10)
        sock.connect(FEED_SOCKET)
        sock.sendall(json.dumps(["", REPORT]).encode() + b"\n")
        return json.loads(sock.makefile("rb").readline())
    return None


def read_state() -> Any:
    """Return the fields of the tool's `SocketState`. Without a caller, it does not start the server."""
    reader = ContainerReader()
    found = list(filter(None, map(reader.read_container, reader.list_ids())))
    callers = {c.id: _has_stale_mount(raw["State"]["Pid"]) for c, raw in found if find_socket_mount(raw)}
    is_there = os.path.exists(API_SOCKET) and not os.path.isdir(API_SOCKET)
    shown = None if not is_there else _ask_server() if callers else {}
    return {c.id: (c.name[1:], c.compute_checksums(), c.is_oversized) for c, _ in found}, callers, shown


def main(token: str) -> None:
    for _ in sys.stdin:
        try:
            report(token, "answer", encode_json_word(read_state()))
        except EngineError as e:
            report(token, "failed", e)
