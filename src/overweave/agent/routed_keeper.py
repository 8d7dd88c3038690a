"""Keeps the kernel's part of a routed network whole: the names that are diverted, and whatever a firewall's
reload or a network manager removes."""

from __future__ import annotations

import json
import os
import socket
import time
from typing import TYPE_CHECKING

from .netlink import NETFILTER, NFTABLES_GROUP, has_news, open_socket
from .routed_config import POLICY_TABLE, Config
from .routed_divert import install, is_installed, update
from .routed_path import RUN_FOLDER, converge
from .service import Waker

if TYPE_CHECKING:
    from collections.abc import Callable

STATE = f"{RUN_FOLDER}/state.json"
IPV4_ROUTES_GROUP = 0x40
DELETIONS = (2, 5, 8)
"""Messages of nftables: a table, a chain or a rule is gone. iptables-nft sends them, too."""
REST_SECONDS, IDLE_SECONDS = 1.0, 30.0
"""Between two looks at the kernel: at least, and at most."""


class Keeper:
    """`run` has a thread of its own, since commands take longer than a DNS answer may."""

    def __init__(
        self, config: Config, parts: Callable[[], set[bytes] | None], state: Callable[[], object]
    ) -> None:
        """``parts`` gives those of all names, or None while those of an earlier agent are still better."""
        self._config, self._parts, self._state = config, parts, state
        self._installed: set[bytes] | None = None
        self._written = ""
        self._waker = Waker()
        self._rules = open_socket(NETFILTER, NFTABLES_GROUP)
        self._routes = open_socket(socket.NETLINK_ROUTE, IPV4_ROUTES_GROUP)

    def wake(self) -> None:
        self._waker.wake()

    def restore(self) -> None:
        """Raises `OSError`."""
        for line in converge(self._config):
            print(line, flush=True)
        if not is_installed():
            parts = self._parts() or set()
            install(self._config, parts)
            self._installed = parts

    def run(self) -> None:
        looked, due = time.monotonic(), IDLE_SECONDS
        # What the kernel has reported so far are the changes of the first `restore`.
        for sock in (self._rules, self._routes):
            has_news(sock)
        while True:
            left = max(looked + due - time.monotonic(), 0)
            self._waker.wait(left, self._rules, self._routes)
            if has_news(self._rules, _is_deletion) | has_news(self._routes):
                due = REST_SECONDS
            try:
                if time.monotonic() >= looked + due:
                    looked, due = time.monotonic(), IDLE_SECONDS
                    self.restore()
                self._follow_names()
            except OSError as e:
                print(e, flush=True)
                due = REST_SECONDS
            self._write_state()

    def _follow_names(self) -> None:
        if (parts := self._parts()) is None:
            return
        installed, self._installed = self._installed, None
        if installed is None:
            install(self._config, parts)
        else:
            update(installed, parts)
        self._installed = parts

    def _write_state(self) -> None:
        if (text := json.dumps(self._state())) != self._written:
            self._written = text
            with open(f"{STATE}.new", "w") as file:
                file.write(text)
            os.replace(f"{STATE}.new", STATE)


def _is_deletion(kind: int, message: bytes) -> bool:
    """The rules of a policy change with its containers, and have a keeper of their own."""
    return kind & 0xFF in DELETIONS and POLICY_TABLE.encode() not in message
