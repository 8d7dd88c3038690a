"""Keeps the kernel's tables of a policy in step with the containers, and restores them at once."""

from __future__ import annotations

import contextlib
import os
import socket
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.linux.commands import run_command
from overweave.agent.linux.conntrack import ConntrackEntry, delete_stale_connections
from overweave.agent.linux.netlink import NETFILTER, NFTABLES_GROUP, drain_notifications, open_netlink_socket
from overweave.agent.model.policy import Policy
from overweave.agent.model.routed_config import POLICY_TABLE
from overweave.agent.runtime.resolv_conf import read_host_name_servers
from overweave.agent.runtime.service import Waker

from .errors import RUN_FOLDER, clear_error, explain_nft_crash, report_error
from .nft_text import render_delete_policy_tables
from .policy_tables import render_policy_tables
from .run_files import read_run_file, save_run_file

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from .names import RoutedContainer

LOADED_RULESET_FILE = f"{RUN_FOLDER}/policy"
"""A copy of the ruleset last loaded into the kernel. The next agent learns from it which containers are
new."""
TABLE_DELETED, RETRY_SECONDS = 2, 1.0


class PolicySnapshot(NamedTuple):
    """The network policy and the containers from which the nftables rules are built.

    - ``digest``: the hash of the policy file.
    - ``containers``: each host's containers, by host number (the index of the host's container subnet).
    """

    digest: str
    policy: Policy
    containers: Mapping[int, Sequence[RoutedContainer]]


def is_policy_enforced() -> bool:
    """Return whether the kernel has both nftables tables of the policy."""
    try:
        chains = (("inet", "passing", "judge"), ("bridge", "leaving", "drop"))
        return all(
            word in run_command("nft", "list", "chain", f, POLICY_TABLE, name) for f, name, word in chains
        )
    except OSError:
        return False


def close_policy_gate(policy: Policy) -> None:
    """Load the policy's tables without any known container, which blocks all containers until the agent knows
    them.

    Do nothing if there are no rules, or if the kernel still has the tables. Raises `OSError`.
    """
    if policy.rules and not is_policy_enforced():
        run_command(
            "nft", "-f", "-", text=(text := render_policy_tables(policy, {}, read_host_name_servers()))
        )
        # The engine would not start if this failed because /run is full.
        with contextlib.suppress(OSError):
            os.makedirs(RUN_FOLDER, 0o700, exist_ok=True)
        save_run_file(LOADED_RULESET_FILE, read_run_file(LOADED_RULESET_FILE) or text)


class PolicyEnforcer:
    """Reloads the policy's tables whenever the policy, the containers or the kernel's tables change.

    It runs in its own thread, so that no other command delays a new container. ``in_force`` is the digest of
    the policy in the kernel, or None before the first load.
    """

    def __init__(self, view: Callable[[], PolicySnapshot | None], done: Callable[[], None]) -> None:
        """Subscribe to changes of nftables.

        ``view`` returns the current policy and containers, or None to keep the previous agent's rules for
        now. ``done`` is called when a new policy is in force.
        """
        self.in_force: str | None = None
        self._view, self._done = view, done
        self._loaded, self._is_intact = read_run_file(LOADED_RULESET_FILE), False
        self._filtering: set[int] = set()
        self._waker = Waker()
        self._changes = open_netlink_socket(NETFILTER, NFTABLES_GROUP)

    def wake(self) -> None:
        """Have the enforcer's thread bring the nftables rules up to date now."""
        self._waker.wake()

    def run(self) -> None:
        """Loop forever, updating the policy's nftables rules when woken or when something else changes
        them."""
        seconds: float | None = None
        while True:
            is_woken = self._waker.wait(seconds, self._changes)
            if drain_notifications(self._changes, lambda _, message: POLICY_TABLE.encode() in message):
                self._is_intact = False
            elif not is_woken and seconds is None:
                continue
            try:
                if view := self._view():
                    self._sync_tables(view)
                    clear_error("policy")
                seconds = None if self._is_intact or not view else 0
            except OSError as e:
                report_error("policy", explain_nft_crash(f"the policy can't be enforced: {e}"))
                self._is_intact, seconds = False, RETRY_SECONDS

    def _sync_tables(self, snapshot: PolicySnapshot) -> None:
        """Load the snapshot's nftables rules unless they are in place, and note which policy is in force."""
        ruleset = (
            render_policy_tables(snapshot.policy, snapshot.containers, read_host_name_servers())
            if snapshot.policy.rules
            else ""
        )
        # Tables that nobody has recorded come from a saved ruleset, or from a time when /run was full.
        if ruleset != self._loaded or (not self._is_intact and (ruleset or is_policy_enforced())):
            if ruleset:
                self._enable_bridge_netfilter(snapshot.policy.config.bridges)
                self._flush_reused_addresses(snapshot)
            run_command("nft", "-f", "-", text=ruleset or render_delete_policy_tables())
            save_run_file(LOADED_RULESET_FILE, ruleset)
            self._loaded = ruleset
            # These are the reports of this very change, which deletes no table.
            if (
                drain_notifications(self._changes, lambda kind, _: kind & 0xFF == TABLE_DELETED)
                and ruleset
                and not is_policy_enforced()
            ):
                self._is_intact = False
                return
        self._is_intact = True
        if self.in_force != snapshot.digest:
            self.in_force = snapshot.digest
            self._done()

    def _enable_bridge_netfilter(self, bridges: Sequence[str]) -> None:
        """Make the bridges pass their packets through the IP firewall (``nf_call_iptables``), ignoring
        errors.

        Otherwise traffic between local containers would skip the policy's inet table, and the policy's
        bridge table would drop it as unchecked.
        """
        for bridge in bridges:
            with contextlib.suppress(OSError):
                if (index := socket.if_nametoindex(bridge)) not in self._filtering:
                    settings = ("nf_call_iptables", "1", "nf_call_ip6tables", "1")
                    run_command("ip", "link", "set", bridge, "type", "bridge", *settings)
                    self._filtering.add(index)

    def _flush_reused_addresses(self, snapshot: PolicySnapshot) -> None:
        """Delete the conntrack entries within the network that involve a new container's address.

        They belong to the address's previous owner, since the new container has no such connections yet.
        If they stayed, a peer's packets could reach the new container as replies on an old connection.
        """
        config = snapshot.policy.config
        local = snapshot.containers.get(config.number, ()) if self._loaded else ()
        new_addresses = {
            address
            for item in local
            if item.port and f'"{item.port}"' not in self._loaded
            for address in item.addresses
        }
        ranges = [ip_network(item) for item in config.all_ranges]

        def is_stale(connection: ConntrackEntry) -> bool:
            """Return whether a connection stays within the network and involves a new container's address."""
            ends = {connection.original.source, connection.reply.source}
            is_internal = all(any(ip_address(end) in subnet for subnet in ranges) for end in ends)
            return is_internal and not new_addresses.isdisjoint(ends)

        if new_addresses:
            delete_stale_connections(new_addresses, is_stale)
