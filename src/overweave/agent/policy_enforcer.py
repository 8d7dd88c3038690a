"""Keeps the kernel's tables of a policy in step with the containers, and restores them at once."""

from __future__ import annotations

import contextlib
import os
import socket
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, NamedTuple

from .commands import run
from .conntrack import Connection, forget
from .netlink import NETFILTER, NFTABLES_GROUP, has_news, open_socket
from .policy import Policy
from .policy_tables import tables
from .resolv_conf import host_name_servers
from .routed_config import BRIDGE, POLICY_TABLE
from .routed_errors import RUN_FOLDER, clear_error, explain_nft, report_error
from .routed_guard import removing_policy
from .routed_run_files import save, saved
from .service import Waker

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from .routed_names import Container

LOADED = f"{RUN_FOLDER}/policy"
"""What the kernel has got last. The next agent learns from it which containers are new."""
TABLE_DELETED, RETRY_SECONDS = 2, 1.0


class View(NamedTuple):
    """``digest`` is that of the policy's file. ``containers``: as for `tables`."""

    digest: str
    policy: Policy
    containers: Mapping[int, Sequence[Container]]


def is_enforced() -> bool:
    try:
        chains = (("inet", "passing", "judge"), ("bridge", "leaving", "drop"))
        return all(word in run("nft", "list", "chain", f, POLICY_TABLE, name) for f, name, word in chains)
    except OSError:
        return False


def close_gate(policy: Policy) -> None:
    """Before the agent knows any container, unless the kernel still has the tables. Raises `OSError`."""
    if policy.rules and not is_enforced():
        run("nft", "-f", "-", text=(text := tables(policy, {}, host_name_servers())))
        # The engine would not start if this failed because /run is full.
        with contextlib.suppress(OSError):
            os.makedirs(RUN_FOLDER, 0o700, exist_ok=True)
        save(LOADED, saved(LOADED) or text)


class Enforcer:
    """`run` has a thread of its own, so that no other command delays a new container. ``in_force`` is the
    digest of the policy that the kernel has, None before the first one."""

    def __init__(self, view: Callable[[], View | None], done: Callable[[], None]) -> None:
        """``view`` gives None while the tables of an earlier agent are still better."""
        self.in_force: str | None = None
        self._view, self._done = view, done
        self._loaded, self._is_intact, self._bridge = saved(LOADED), False, 0
        self._waker = Waker()
        self._changes = open_socket(NETFILTER, NFTABLES_GROUP)

    def wake(self) -> None:
        self._waker.wake()

    def run(self) -> None:
        seconds: float | None = None
        while True:
            is_woken = self._waker.wait(seconds, self._changes)
            if has_news(self._changes, lambda _, message: POLICY_TABLE.encode() in message):
                self._is_intact = False
            elif not is_woken and seconds is None:
                continue
            try:
                if view := self._view():
                    self._follow(view)
                    clear_error("policy")
                seconds = None if self._is_intact or not view else 0
            except OSError as e:
                report_error("policy", explain_nft(f"the policy can't be enforced: {e}"))
                self._is_intact, seconds = False, RETRY_SECONDS

    def _follow(self, view: View) -> None:
        text = tables(view.policy, view.containers, host_name_servers()) if view.policy.rules else ""
        # Tables that nobody has recorded come from a saved ruleset, or from a time when /run was full.
        if text != self._loaded or (not self._is_intact and (text or is_enforced())):
            if text:
                self._show_bridge_to_judge()
                self._forget_last_owners(view)
            run("nft", "-f", "-", text=text or removing_policy())
            save(LOADED, text)
            self._loaded = text
            # These are the reports of this very change, which deletes no table.
            if (
                has_news(self._changes, lambda kind, _: kind & 0xFF == TABLE_DELETED)
                and text
                and not is_enforced()
            ):
                self._is_intact = False
                return
        self._is_intact = True
        if self.in_force != view.digest:
            self.in_force = view.digest
            self._done()

    def _show_bridge_to_judge(self) -> None:
        """Else it would not see what containers send to each other on this host, and the gate drops that."""
        with contextlib.suppress(OSError):
            if (bridge := socket.if_nametoindex(BRIDGE)) != self._bridge:
                run(
                    "ip",
                    "link",
                    "set",
                    BRIDGE,
                    "type",
                    "bridge",
                    "nf_call_iptables",
                    "1",
                    "nf_call_ip6tables",
                    "1",
                )
                self._bridge = bridge

    def _forget_last_owners(self, view: View) -> None:
        """A peer that keeps sending to an address would count as the server of its last owner's connection.
        A new container has none of its own in the network yet."""
        config = view.policy.config
        local = view.containers.get(config.number, ()) if self._loaded else ()
        new = {
            address
            for one in local
            if one.port and f'"{one.port}"' not in self._loaded
            for address in one.addresses
        }
        ranges = [ip_network(one) for one in config.ranges]

        def is_stale(connection: Connection) -> bool:
            ends = {connection.original.source, connection.reply.source}
            inside = all(any(ip_address(end) in whole for whole in ranges) for end in ends)
            return inside and not new.isdisjoint(ends)

        if new:
            forget(new, is_stale)
