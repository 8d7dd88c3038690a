"""Asks the kernel by netlink, and hears of its changes."""

from __future__ import annotations

import errno
import os
import socket
import struct

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

NETFILTER, NFTABLES, NFTABLES_GROUP = 12, 10, 1 << 6
REQUEST, ACK, DUMP, CREATE = 1, 4, 0x300, 0x400
ERROR, DONE, BEGIN, END = 2, 3, 16, 17
HEADER = struct.Struct("=IHH8x")
NESTED, INET = 0x8000, 1


def open_socket(protocol: int, groups: int = 0) -> socket.socket:
    """With ``groups``, it is for `has_news`."""
    sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol)
    sock.bind((0, groups))
    sock.settimeout(0 if groups else 10)
    return sock


def attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(value), kind) + value + bytes(-len(value) % 4)


def attributes(data: bytes) -> dict[int, bytes]:
    found, at = {}, 0
    while at + 4 <= len(data):
        size, kind = struct.unpack_from("=HH", data, at)
        found[kind & 0x3FFF] = data[at + 4 : at + size]
        at += max(size + -size % 4, 4)
    return found


def split_messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    at = 0
    while at + HEADER.size <= len(data):
        size, kind, _ = HEADER.unpack_from(data, at)
        yield kind, data[at + HEADER.size : at + size]
        at += max(size + -size % 4, HEADER.size)


def ask(sock: socket.socket, kind: int, body: bytes, flags: int = ACK) -> Iterator[bytes]:
    """The messages of the answer. Read them all before the next question. Raises `OSError`."""
    sock.send(_message(kind, body, flags))
    return _answer(sock)


def set_named(table: str, name: str) -> bytes:
    """How a message about the elements of a set of nftables begins."""
    names = attribute(1, f"{table}\0".encode()) + attribute(2, f"{name}\0".encode())
    return struct.pack("B3x", INET) + names


def change_nftables(*changes: tuple[int, bytes, int]) -> None:
    """Make changes in one transaction. Each has its kind, its body and its flags. Raises `OSError`."""
    begin, end = (_message(mark, struct.pack("!2xH", NFTABLES), 0) for mark in (BEGIN, END))
    with open_socket(NETFILTER) as sock:
        messages = (_message(NFTABLES << 8 | kind, body, flags | ACK) for kind, body, flags in changes)
        sock.send(begin + b"".join(messages) + end)
        for _ in changes:
            list(_answer(sock))


def _message(kind: int, body: bytes, flags: int) -> bytes:
    return HEADER.pack(HEADER.size + len(body), kind, REQUEST | flags) + body


def _answer(sock: socket.socket) -> Iterator[bytes]:
    while True:
        for its_kind, message in split_messages(sock.recv(1 << 16)):
            if its_kind not in (ERROR, DONE):
                yield message
            elif code := -struct.unpack_from("=i", message)[0]:
                raise OSError(code, os.strerror(code))
            else:
                return


def has_news(sock: socket.socket, matters: Callable[[int, bytes], bool] = lambda kind, message: True) -> bool:
    """Read all messages. Those that were lost may have mattered."""
    news = False
    while True:
        try:
            data = sock.recv(1 << 16)
        except OSError as e:
            if e.errno != errno.ENOBUFS:
                return news
            news = True
        else:
            news = news or any(matters(*message) for message in split_messages(data))
