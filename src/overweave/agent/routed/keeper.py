"""Keeps the kernel state of a routed network correct. It updates the diverted names, restores whatever a
firewall's reload, a network manager or a person removes, and writes the agent's state file."""

from __future__ import annotations

import contextlib
import json
import re
import socket
import sys
import time
from typing import TYPE_CHECKING

from overweave.agent.linux.netlink import (
    NETFILTER,
    NFTABLES_GROUP,
    drain_notifications,
    open_netlink_socket,
    pack_attribute,
    parse_attributes,
)
from overweave.agent.model.routed_config import DEVICE, POLICY_TABLE, ROUTE_PROTOCOL, RoutedConfig
from overweave.agent.model.segments import SEGMENT_INTERFACE
from overweave.agent.runtime.service import Waker

from .data_path import CORRECTED_PREFIX, converge_data_path
from .dns_diversion import install_divert_table, is_divert_table_installed, update_diverted_names
from .errors import (
    AGENT_STATE_FILE,
    clear_error,
    explain_nft_crash,
    get_current_errors,
    on_errors_changed,
    report_error,
)
from .firewall_accepts import IPTABLES_CHAIN
from .forwarding import SETTINGS_GROUPS, SETTINGS_MESSAGES, turns_forwarding_off
from .run_files import retry_saves, save_run_file

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

# From linux/rtnetlink.h: links, neighbours, IPv4 routes and IPv6 routes.
ROUTING_GROUPS = 0x1 | 0x4 | 0x40 | 0x400
LINK_MESSAGES, NEIGHBOUR_MESSAGES = (16, 17), (28, 29)
OWN_INTERFACE = re.compile(rf"({DEVICE}|{SEGMENT_INTERFACE.pattern})\0".encode())
FLOOD_ATTRIBUTE = pack_attribute(2, bytes(6))
"""NDA_LLADDR with the MAC of a segment's flood entries."""
NETLINK_XFRM, XFRM_POLICY_GROUP = 6, 0x8
NEW_RULE, DELETED_RULE = 6, 8
DELETIONS = (2, 5, DELETED_RULE)
"""Messages of nftables: a table, a chain or a rule is gone. iptables-nft sends them, too."""
RULE_CHAIN_ATTRIBUTE = 2
WATCHED_IPTABLES_CHAINS = (b"FORWARD\0", f"{IPTABLES_CHAIN}\0".encode())
MIN_PAUSE_SECONDS, RETRY_SECONDS, IDLE_SECONDS = 1.0, 5.0, 30.0
"""Between two looks at the kernel: at least, after one that left a gap, and at most."""
STATE_BYTES = 8192
"""The state is padded to this size, so that its file has room for errors when /run is full."""


class DataPathKeeper:
    """A repair loop for the routed network's routes, devices and firewall rules. It runs in its own thread,
    since commands take longer than a DNS answer may."""

    def __init__(
        self,
        config: RoutedConfig,
        parts: Callable[[], set[bytes] | None],
        state: Callable[[], Mapping[str, object]],
    ) -> None:
        """Subscribe to the kernel's routing and firewall changes.

        ``parts`` returns the chunks of all container names for nftables' DNS matching, or None to keep those
        of the previous agent. ``state`` returns the content for the agent's state file.
        """
        self._config, self._parts, self._state = config, parts, state
        self._installed: set[bytes] | None = None
        self._written = ""
        self._pause, self._device_index = IDLE_SECONDS, b""
        self._waker = Waker()
        self._watched: dict[socket.socket, Callable[[int, bytes], bool]] = {
            open_netlink_socket(NETFILTER, NFTABLES_GROUP): _affects_filters,
            open_netlink_socket(
                socket.NETLINK_ROUTE, ROUTING_GROUPS | SETTINGS_GROUPS
            ): self._affects_routing,
        }
        # A kernel may lack IPsec.
        with contextlib.suppress(OSError):
            self._watched[open_netlink_socket(NETLINK_XFRM, XFRM_POLICY_GROUP)] = lambda kind, message: True
        on_errors_changed(self.wake)

    def wake(self) -> None:
        """Have the repair thread update the DNS names in nftables and the state file now."""
        self._waker.wake()

    def restore(self) -> None:
        """Restore the network's missing or changed routes, devices and firewall rules. Raises `OSError` if an
        essential one can't be restored."""
        try:
            self._restore_data_path()
            if not is_divert_table_installed():
                self._installed = None
                self._sync_diverted_names(self._parts() or set())
        except OSError:
            # If this is the start, the agent ends now, and `doctor` should know why.
            self._pause = MIN_PAUSE_SECONDS
            self._write_state()
            raise

    def run(self) -> None:
        """Loop forever: repair the kernel state after changes and at intervals, and keep the DNS names in
        nftables and the state file current."""
        last_check = time.monotonic()
        while True:
            is_woken = self._waker.wait(max(last_check + self._pause - time.monotonic(), 0), *self._watched)
            # Each socket has to be read, or the next wait would end at once.
            if [
                sock for sock, is_relevant in self._watched.items() if drain_notifications(sock, is_relevant)
            ]:
                self._pause = MIN_PAUSE_SECONDS
            if time.monotonic() >= last_check + self._pause:
                last_check = time.monotonic()
                with contextlib.suppress(OSError):
                    self.restore()
            elif not is_woken:
                continue
            try:
                if (parts := self._parts()) is not None:
                    self._sync_diverted_names(parts)
            except OSError:
                self._pause = min(self._pause, RETRY_SECONDS)
            retry_saves()
            self._write_state()

    def _restore_data_path(self) -> None:
        """Repair routes, devices and firewall rules, log the outcome, and set the time until the next
        check."""
        try:
            lines = converge_data_path(self._config)
        except OSError as e:
            report_error("path", explain_nft_crash(str(e)))
            raise
        failures = [line for line in lines if not line.startswith(CORRECTED_PREFIX)]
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

    def _sync_diverted_names(self, parts: set[bytes]) -> None:
        """Make nftables divert the host's DNS queries for these name chunks, reinstalling the table if
        needed."""
        installed, self._installed = self._installed, None
        try:
            if installed is not None:
                # This fails if the table has just been removed, which is no error if it can be written anew.
                with contextlib.suppress(OSError):
                    update_diverted_names(installed, parts)
                    self._installed = parts
                    return
            install_divert_table(self._config, parts)
        except OSError as e:
            report_error(
                "names", explain_nft_crash(f"the host can't resolve containers' names: nft fails: {e}")
            )
            raise
        self._installed = parts
        clear_error("names")

    def _affects_routing(self, kind: int, message: bytes) -> bool:
        """Return whether a netlink notification may concern the network's VXLAN device, routes or forwarding.
        This filters out the link and IPv6 route events that every container start causes."""
        if kind in SETTINGS_MESSAGES:
            return turns_forwarding_off(message)
        if kind in LINK_MESSAGES:
            return message[4:8] == self._device_index or bool(OWN_INTERFACE.search(message))
        if kind in NEIGHBOUR_MESSAGES:
            is_flood_entry = message[0] == socket.AF_BRIDGE and FLOOD_ATTRIBUTE in message
            return is_flood_entry or message[4:8] == self._device_index
        family, protocol = message[0], message[5]
        return family == socket.AF_INET or protocol == int(ROUTE_PROTOCOL)

    def _write_state(self) -> None:
        """Write the agent's status and current errors to its state file, if they changed."""
        if (text := json.dumps({**self._state(), "errors": get_current_errors()})) != self._written:
            self._written = text
            save_run_file(AGENT_STATE_FILE, text.ljust(STATE_BYTES))


def _affects_filters(kind: int, message: bytes) -> bool:
    """Return whether an nftables notification may mean that one of our rules was removed, or that the
    order in FORWARD changed.

    Deletions in the network policy's tables are ignored: those rules change as containers come and go, and
    `PolicyEnforcer` restores them. So are the other chains of iptables, which Docker changes as often.
    """
    if kind & 0xFF in (NEW_RULE, DELETED_RULE) and message[0] in (socket.AF_INET, socket.AF_INET6):
        return parse_attributes(message[4:]).get(RULE_CHAIN_ATTRIBUTE) in WATCHED_IPTABLES_CHAINS
    if kind & 0xFF == NEW_RULE:
        return b"FORWARD\0" in message
    return kind & 0xFF in DELETIONS and POLICY_TABLE.encode() not in message
