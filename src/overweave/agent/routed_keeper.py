"""Keeps the kernel's part of a routed network whole: the names that are diverted, and whatever a firewall's
reload, a network manager or a person removes. It also writes the agent's state."""

from __future__ import annotations

import contextlib
import json
import socket
import sys
import time
from typing import TYPE_CHECKING

from .netlink import NETFILTER, NFTABLES_GROUP, has_news, open_socket
from .routed_config import DEVICE, POLICY_TABLE, ROUTE_PROTOCOL, Config
from .routed_divert import install, is_installed, update
from .routed_errors import STATE, clear_error, current_errors, explain_nft, on_errors_changed, report_error
from .routed_path import CORRECTED, converge
from .routed_run_files import retry_saves, save
from .service import Waker

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

# From linux/rtnetlink.h: links, neighbours, IPv4 routes and IPv6 routes.
ROUTING_GROUPS = 0x1 | 0x4 | 0x40 | 0x400
LINK_MESSAGES, NEIGHBOUR_MESSAGES = (16, 17), (28, 29)
NETLINK_XFRM, XFRM_POLICY_GROUP = 6, 0x8
NEW_RULE, DELETIONS = 6, (2, 5, 8)
"""Messages of nftables: a rule is new; a table, a chain or a rule is gone. iptables-nft sends them, too."""
REST_SECONDS, RETRY_SECONDS, IDLE_SECONDS = 1.0, 5.0, 30.0
"""Between two looks at the kernel: at least, after one that left a gap, and at most."""
STATE_BYTES = 8192
"""The state is padded to this size, so that its file has room for errors when /run is full."""


class Keeper:
    """`run` has a thread of its own, since commands take longer than a DNS answer may."""

    def __init__(
        self,
        config: Config,
        parts: Callable[[], set[bytes] | None],
        state: Callable[[], Mapping[str, object]],
    ) -> None:
        """``parts`` gives those of all names, or None while those of an earlier agent are still better."""
        self._config, self._parts, self._state = config, parts, state
        self._installed: set[bytes] | None = None
        self._written = ""
        self._pause, self._device_index = IDLE_SECONDS, b""
        self._waker = Waker()
        self._watched: dict[socket.socket, Callable[[int, bytes], bool]] = {
            open_socket(NETFILTER, NFTABLES_GROUP): _affects_filters,
            open_socket(socket.NETLINK_ROUTE, ROUTING_GROUPS): self._affects_routing,
        }
        # A kernel may lack IPsec.
        with contextlib.suppress(OSError):
            self._watched[open_socket(NETLINK_XFRM, XFRM_POLICY_GROUP)] = lambda kind, message: True
        on_errors_changed(self.wake)

    def wake(self) -> None:
        self._waker.wake()

    def restore(self) -> None:
        """Close all gaps of the data path. Raises `OSError` if a vital part is still missing."""
        try:
            self._restore_path()
            if not is_installed():
                self._installed = None
                self._set_names(self._parts() or set())
        except OSError:
            # If this is the start, the agent ends now, and `doctor` should know why.
            self._pause = REST_SECONDS
            self._write_state()
            raise

    def run(self) -> None:
        looked = time.monotonic()
        while True:
            is_woken = self._waker.wait(max(looked + self._pause - time.monotonic(), 0), *self._watched)
            # Each socket has to be read, or the next wait would end at once.
            if [sock for sock, matters in self._watched.items() if has_news(sock, matters)]:
                self._pause = REST_SECONDS
            if time.monotonic() >= looked + self._pause:
                looked = time.monotonic()
                with contextlib.suppress(OSError):
                    self.restore()
            elif not is_woken:
                continue
            try:
                if (parts := self._parts()) is not None:
                    self._set_names(parts)
            except OSError:
                self._pause = min(self._pause, RETRY_SECONDS)
            retry_saves()
            self._write_state()

    def _restore_path(self) -> None:
        try:
            lines = converge(self._config)
        except OSError as e:
            report_error("path", explain_nft(str(e)))
            raise
        failures = [line for line in lines if not line.startswith(CORRECTED)]
        for line in lines:
            if line not in failures:
                print(line, flush=True)
        if failures:
            report_error("path", "; ".join(failures))
        else:
            clear_error("path")
        self._pause = RETRY_SECONDS if failures else IDLE_SECONDS
        with contextlib.suppress(OSError):
            self._device_index = socket.if_nametoindex(DEVICE).to_bytes(4, sys.byteorder)

    def _set_names(self, parts: set[bytes]) -> None:
        installed, self._installed = self._installed, None
        try:
            if installed is not None:
                # This fails if the table has just been removed, which is no error if it can be written anew.
                with contextlib.suppress(OSError):
                    update(installed, parts)
                    self._installed = parts
                    return
            install(self._config, parts)
        except OSError as e:
            report_error("names", explain_nft(f"the host can't resolve containers' names: nft fails: {e}"))
            raise
        self._installed = parts
        clear_error("names")

    def _affects_routing(self, kind: int, message: bytes) -> bool:
        """Say whether a change may have touched our part. Each container brings links and IPv6 routes."""
        if kind in LINK_MESSAGES:
            return message[4:8] == self._device_index or f"{DEVICE}\0".encode() in message
        if kind in NEIGHBOUR_MESSAGES:
            return message[4:8] == self._device_index
        family, protocol = message[0], message[5]
        return family == socket.AF_INET or protocol == int(ROUTE_PROTOCOL)

    def _write_state(self) -> None:
        if (text := json.dumps({**self._state(), "errors": current_errors()})) != self._written:
            self._written = text
            save(STATE, text.ljust(STATE_BYTES))


def _affects_filters(kind: int, message: bytes) -> bool:
    """Say whether a change of nftables may have removed a rule of ours, or changed the order in FORWARD. The
    rules of a policy change with its containers, and have a keeper of their own."""
    if kind & 0xFF == NEW_RULE:
        return b"FORWARD\0" in message
    return kind & 0xFF in DELETIONS and POLICY_TABLE.encode() not in message
