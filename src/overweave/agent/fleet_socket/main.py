"""The server of the fleet socket. systemd holds its two sockets, so a restart leaves their mounts valid.

It has no key, no network and no access to the engine. Each connection has a thread.
"""

from __future__ import annotations

import contextlib
import json
import re
import select
import socket
import struct
import threading
import time
from http import HTTPStatus
from typing import Any

from overweave.agent.model.record_json import load_json_text
from overweave.agent.model.shared_containers import REPORT, SharedContainer
from overweave.agent.runtime.service import exit_on_thread_crash, take_inherited_sockets

from .api import API_VERSION, CONSTANT_ANSWERS, EVENT_FILTERS, answer_request, match_route, render_event
from .request_parser import MAX_REQUEST_BYTES, Refusal, Request, parse_filters, parse_request
from .view import Change, FleetView

MAX_CONNECTIONS = 16
"""Of each container."""
IDLE_SECONDS, COMPLETE_SECONDS = 120, 10


def identify_caller(sock: socket.socket) -> str:
    """Return the ID of the container whose process has connected, or ""."""
    pid, _, _ = struct.unpack("3i", sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    with contextlib.suppress(OSError), open(f"/proc/{pid}/cgroup", "rb") as file:
        # The first: a container may name the groups below its own.
        if match := re.search(rb"[/-]([0-9a-f]{64})\b", file.read()):
            return match[1].decode()
    return ""


def build_head(status: int, *headers: str) -> bytes:
    lines = (
        f"HTTP/1.1 {status} {HTTPStatus(status).phrase}",
        f"Api-Version: {API_VERSION}",
        "Ostype: linux",
        "Content-Type: application/json",
        *headers,
    )
    return "".join(f"{line}\r\n" for line in (*lines, "")).encode()


def build_response(status: int, value: Any, *, closes: bool, has_body: bool = True) -> bytes:
    body = value if isinstance(value, bytes) else json.dumps(value).encode() + b"\n"
    return (
        build_head(status, f"Content-Length: {len(body)}", *["Connection: close"] * closes) + body * has_body
    )


class SocketServer:
    def __init__(self) -> None:
        self._view = FleetView()
        self._connections: list[str] = []

    def accept(self, listener: socket.socket, *, is_feed: bool) -> None:
        sock, _ = listener.accept()
        if is_feed:
            threading.Thread(target=self.serve_feed, args=(sock,), daemon=True).start()
        elif self._connections.count(caller := identify_caller(sock)) < MAX_CONNECTIONS:
            self._connections.append(caller)
            threading.Thread(target=self._serve_counted, args=(sock, caller), daemon=True).start()
        else:
            with sock, contextlib.suppress(OSError):
                sock.send(
                    build_response(
                        429, {"message": f"a container may have {MAX_CONNECTIONS} connections"}, closes=True
                    )
                )

    def serve_feed(self, sock: socket.socket) -> None:
        """Take the monitor's messages, or answer `check`."""
        with contextlib.suppress(OSError), sock, sock.makefile("rb") as lines:
            for line in lines:
                with contextlib.suppress(ValueError, TypeError):
                    host, kind, *values = load_json_text(line)
                    with self._view.lock:
                        self._view.apply_message(host, kind, *values)
                        report = self._view.build_report() if kind == REPORT else None
                    if report is not None:
                        sock.sendall(json.dumps(report).encode() + b"\n")

    def _serve_counted(self, sock: socket.socket, caller_id: str) -> None:
        self.serve_caller(sock, caller_id)
        self._connections.remove(caller_id)

    def serve_caller(self, sock: socket.socket, caller_id: str) -> None:
        sock.settimeout(IDLE_SECONDS)
        with contextlib.suppress(OSError), sock, sock.makefile("rb") as stream:
            try:
                while head := _read_head(stream):
                    request = parse_request(head)
                    if (request.method, request.path) == ("GET", "/events"):
                        self._stream_events(sock, caller_id, request)
                        return
                    value = CONSTANT_ANSWERS.get(request.path) or self._answer(caller_id, request)
                    sock.sendall(
                        build_response(
                            200, value, closes=not request.keeps_alive, has_body=request.method == "GET"
                        )
                    )
                    if not request.keeps_alive:
                        return
            except Refusal as e:
                sock.sendall(build_response(e.args[0], {"message": e.args[1]}, closes=True))
                # A client that is still sending its body would miss the answer.
                sock.shutdown(socket.SHUT_WR)
                sock.settimeout(1)
                stream.read(1 << 20)

    def _await_caller(self, caller_id: str, *, needs_all: bool) -> SharedContainer:
        """Return the caller. Its first list waits for all hosts, but one that hangs must not block the
        rest."""
        view = self._view
        if not caller_id:
            raise Refusal(403, "Overweave's fleet socket can't tell which container is calling")

        def is_ready() -> bool:
            caller = view.find_caller(caller_id)
            return caller is not None and (
                not needs_all or caller_id in view.listed or view.is_complete(caller)
            )

        view.lock.wait_for(is_ready, COMPLETE_SECONDS)
        if caller := view.find_caller(caller_id):
            return caller
        # A proxy keeps its routes after an error, and not after an empty list.
        raise Refusal(503, "this host's monitor has not listed its containers: see `overweave check`")

    def _answer(self, caller_id: str, request: Request) -> Any:
        match_route(request)
        with self._view.lock:
            caller = self._await_caller(caller_id, needs_all=request.path == "/containers/json")
            return answer_request(self._view, caller, request)

    def _stream_events(self, sock: socket.socket, caller_id: str, request: Request) -> None:
        view, filters = self._view, parse_filters(request, EVENT_FILTERS)
        # Traefik inspects all containers at each event, so it gets the next one only when it has begun that.
        lists_again = request.agent.startswith("Traefik")
        with view.lock:
            self._await_caller(caller_id, needs_all=False)
            # It must not miss what has happened since its list.
            position = view.listed.get(caller_id, -1) if lists_again else view.serial
        sock.sendall(build_head(200, "Connection: close" if request.is_old else "Transfer-Encoding: chunked"))
        watcher = select.poll()
        watcher.register(sock, 0)
        while not watcher.poll(0):
            with view.lock:
                if position == view.serial:
                    view.lock.wait(1)
                if not (caller := view.find_caller(caller_id)):
                    return
                missed, position = view.serial - position, view.serial
                changes = [view.changes[-n] for n in range(min(missed, len(view.changes)), 0, -1)]
                changes += [Change(position, time.time_ns(), "", None, caller)] * (missed > len(changes))
                events = [
                    event for change in changes if (event := render_event(view, caller, change, filters))
                ]
            if lists_again:
                events = [event for event in events if "pause" not in event["Action"]][-1:]
            for line in (json.dumps(event).encode() + b"\n" for event in events):
                sock.sendall(line if request.is_old else b"%x\r\n%s\r\n" % (len(line), line))
            if lists_again and events:
                self._await_list(caller_id, position)

    def _await_list(self, caller_id: str, serial: int) -> None:
        with self._view.lock:
            self._view.lock.wait_for(lambda: self._view.listed.get(caller_id, 0) >= serial, 2)


def _read_head(stream: Any) -> bytes:
    """Read a request up to its empty line, or a byte more than the limit."""
    head = b""
    while (line := stream.readline(MAX_REQUEST_BYTES + 1 - len(head))).strip(b"\r\n"):
        head += line
    return head


def main(feed_path: str) -> None:
    exit_on_thread_crash()
    server, listeners = SocketServer(), take_inherited_sockets(lambda sock: True)
    while True:
        for listener in select.select(listeners, [], [])[0]:
            with contextlib.suppress(OSError):
                server.accept(listener, is_feed=listener.getsockname() == feed_path)
