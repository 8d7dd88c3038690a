"""Ssh servers on loopback, with settings of sshd that people change. Commands run on this machine."""

from __future__ import annotations

import os
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import paramiko
from paramiko.common import MSG_CHANNEL_REQUEST

HOST_KEY = paramiko.ECDSAKey.generate(bits=256)
CHUNK_BYTES = 1 << 15
REPLY_LOCK = threading.Lock()
"""Held until a request is answered. A command that ended sooner would close its channel too early."""


def _handle_request_locked(channel: paramiko.Channel, message: paramiko.Message) -> None:
    with REPLY_LOCK:
        paramiko.Channel._handle_request(channel, message)  # type: ignore[attr-defined]


class _LockingTransport(paramiko.Transport):
    _channel_handler_table = paramiko.Transport._channel_handler_table | {
        MSG_CHANNEL_REQUEST: _handle_request_locked
    }  # type: ignore[attr-defined]


class Sshd:
    """An SSH server on loopback that runs commands on this machine.

    ``forwards`` is `AllowTcpForwarding`, and ``sessions`` is `MaxSessions`. The first ``drops`` connections
    are sent ``words`` and dropped, as by `MaxStartups`. ``programs`` is a folder of executables that replace
    those of this machine.
    """

    def __init__(
        self,
        *,
        forwards: bool = True,
        sessions: int = 10,
        drops: int = 0,
        words: bytes = b"",
        programs: Path | None = None,
    ) -> None:
        self.forwards, self.sessions, self.drops, self.words = forwards, sessions, drops, words
        self.programs = programs
        self.connections: list[paramiko.Transport] = []
        """Those that were not dropped."""
        self.offered: list[bytes] = []
        """Keys that users have shown. None opens anything but ``lets_in``."""
        self.lets_in = b""
        self.reached: list[int] = []
        """The ports that it forwarded to."""
        self._listening = socket.create_server(("127.0.0.1", 0), backlog=100)
        self.port: int = self._listening.getsockname()[1]
        threading.Thread(target=self._serve, daemon=True).start()

    @property
    def known_hosts(self) -> str:
        return f"[127.0.0.1]:{self.port} {HOST_KEY.get_name()} {HOST_KEY.get_base64()}\n"

    def close(self) -> None:
        with suppress(OSError):
            self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()
        for connection in self.connections:
            connection.close()

    def _serve(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listening.accept()
                if self.drops:
                    self.drops -= 1
                    with client:
                        client.sendall(self.words)
                    continue
                transport = _LockingTransport(client)
                transport.add_server_key(HOST_KEY)
                self.connections.append(transport)
                transport.start_server(threading.Event(), _ConnectionHandler(self, transport))


@contextmanager
def closing_servers(*servers: Sshd) -> Iterator[None]:
    try:
        yield
    finally:
        for server in servers:
            server.close()


class _ConnectionHandler(paramiko.ServerInterface):
    def __init__(self, sshd: Sshd, transport: paramiko.Transport) -> None:
        self._sshd, self._transport = sshd, transport
        self._sessions = 0
        self._forwarded: dict[int, socket.socket] = {}
        threading.Thread(target=self._accept, daemon=True).start()

    def check_auth_password(self, username: str, password: str) -> int:
        return paramiko.AUTH_SUCCESSFUL

    def get_allowed_auths(self, username: str) -> str:
        return "publickey,password"

    def check_auth_publickey(self, username: str, key: paramiko.PKey) -> int:
        self._sshd.offered.append(key.asbytes())
        return paramiko.AUTH_SUCCESSFUL if key.asbytes() == self._sshd.lets_in else paramiko.AUTH_FAILED

    def check_channel_request(self, kind: str, chanid: int) -> int:
        if self._sessions >= self._sshd.sessions:
            return paramiko.OPEN_FAILED_CONNECT_FAILED
        self._sessions += 1
        return paramiko.OPEN_SUCCEEDED

    def check_channel_exec_request(self, channel: paramiko.Channel, command: bytes) -> bool:
        threading.Thread(target=self._run, args=(channel, command), daemon=True).start()
        return True

    def check_channel_direct_tcpip_request(
        self, chanid: int, origin: tuple[str, int], destination: tuple[str, int]
    ) -> int:
        if not self._sshd.forwards:
            return paramiko.OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED
        try:
            server = socket.create_connection(destination)
        except OSError:
            return paramiko.OPEN_FAILED_CONNECT_FAILED
        self._sshd.reached.append(destination[1])
        self._forwarded[chanid] = server
        return paramiko.OPEN_SUCCEEDED

    def _accept(self) -> None:
        # paramiko closes a channel that nobody holds, maybe before its command has come.
        held = []
        while not self._transport.is_alive() or self._transport.is_active():
            held.append(channel := self._transport.accept(1))
            if channel is not None and channel.get_id() in self._forwarded:
                server = self._forwarded.pop(channel.get_id())
                _start_copy_thread(channel.recv, server.sendall, server.close)
                _start_copy_thread(server.recv, channel.sendall, channel.close)

    def _run(self, channel: paramiko.Channel, command: bytes) -> None:
        folder = self._sshd.programs
        process = subprocess.Popen(
            ("/bin/sh", "-c", command.replace(b"/usr/bin", bytes(folder)) if folder else command),
            env={**os.environ, "PATH": str(folder)} if folder else None,
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stderr is not None
        with process:
            _start_copy_thread(channel.recv, process.stdin.write, process.stdin.close)
            out = _start_copy_thread(process.stdout.read, channel.sendall, lambda: None)
            _start_copy_thread(process.stderr.read, channel.sendall_stderr, lambda: None).join()
            out.join()
            status = process.wait()
        self._sessions -= 1
        with REPLY_LOCK:
            pass
        with suppress(OSError, EOFError):
            channel.send_exit_status(status)
            channel.close()


def _start_copy_thread(
    read: Callable[[int], bytes | None], write: Callable[[bytes], object], end: Callable[[], None]
) -> threading.Thread:
    def copy_until_eof() -> None:
        with suppress(OSError, EOFError, ValueError):
            while data := read(CHUNK_BYTES):
                write(data)
        with suppress(OSError, EOFError):
            end()

    thread = threading.Thread(target=copy_until_eof, daemon=True)
    thread.start()
    return thread
