"""Compares a host's packet filters with those that `guard` describes, and yields the fixes."""

from __future__ import annotations

import contextlib
import os
import re
from ipaddress import ip_network
from typing import TYPE_CHECKING

from overweave.agent.linux.conntrack import delete_unanswered_connections
from overweave.agent.model.docker_insides import CHAIN_PREFIX, ISOLATION_CHAIN, USER_CHAIN
from overweave.agent.model.routed_config import (
    GUARD_TABLE,
    NAMES_TABLE,
    POLICY_TABLE,
    SHUT_OUT_TABLE,
    RoutedConfig,
)

from .drift import Drift, read_command_output
from .errors import RUN_FOLDER
from .firewall_accepts import IPTABLES_CHAIN, build_firewalld_sources, build_iptables_accepts
from .guard import (
    ALLOW_PRIORITY,
    BLOCK_PRIORITY,
    PUBLISHED_PORT_RULES,
    build_xfrm_policies,
    list_local_subnets,
    render_guard_table,
)
from .nft_text import render_delete_policy_tables, render_delete_table
from .run_files import read_run_file, save_run_file

if TYPE_CHECKING:
    from collections.abc import Iterator

GUARD_RECORD_FILE, FIREWALLD_RECORD_FILE = f"{RUN_FOLDER}/guard", f"{RUN_FOLDER}/firewalld"
USER_JUMP, OWN_JUMP = f"FORWARD -j {USER_CHAIN}", f"FORWARD -j {IPTABLES_CHAIN}"
OLD_COMMENT = "--comment overweave-routed"
"""Earlier versions had rules with this comment in INPUT and FORWARD."""
NFT_BATCH = ("nft", "-f", "-")
FIREWALLD = "org.fedoraproject.FirewallD1"
FIREWALLD_ZONE_CALL = (
    "busctl",
    "--auto-start=no",
    "call",
    FIREWALLD,
    "/org/fedoraproject/FirewallD1",
    f"{FIREWALLD}.zone",
)


def _list_guard_table() -> str:
    """Return nft's listing of the table that isolates the routed network, or "" if it is missing."""
    return read_command_output("nft", "-s", "-nn", "list", "table", "inet", GUARD_TABLE)


def _find_guard_table_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fix if the nftables table that isolates the network is missing or changed. Without
    ``config``, yield the removal of all the network's tables."""
    if not config:
        if tables := read_command_output("nft", "list", "tables"):
            # A kernel may lack the family bridge.
            optional = render_delete_policy_tables() if POLICY_TABLE in tables else ""
            closed = (family for family in ("inet", "bridge") if f"{family} {SHUT_OUT_TABLE}" in tables)
            optional += "".join(render_delete_table(SHUT_OUT_TABLE, family) for family in closed)
            yield Drift(
                "its tables of nftables remain",
                NFT_BATCH,
                render_delete_table(NAMES_TABLE) + render_delete_table(GUARD_TABLE) + optional,
            )
    elif read_run_file(GUARD_RECORD_FILE) != render_guard_table(config) + _list_guard_table():
        yield Drift(
            f"the table {GUARD_TABLE} of nftables is missing or changed",
            NFT_BATCH,
            render_guard_table(config),
            vital=True,
        )


def _find_xfrm_policy_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fix for the IPsec policies that keep outsiders from containers even if nftables is
    flushed."""
    found = {}
    for line in read_command_output("ip", "-o", "xfrm", "policy", "list", "dir", "fwd").splitlines():
        if priority := re.search(rf" priority ({ALLOW_PRIORITY}|{BLOCK_PRIORITY})\b", line):
            selector = " ".join(line.split()[:4]) + " dir fwd"
            if mark := re.search(r"mark (\w+)/(\w+)", line):
                selector += mark.expand(r" mark \1 mask \2")
            found[selector] = f"action {'block' if 'action block' in line else 'allow'}{priority[0]}"
    wanted = build_xfrm_policies(config) if config else {}
    lines = [
        f"xfrm policy update {policy_selector} {action}\n"
        for policy_selector, action in wanted.items()
        if found.get(policy_selector) != action
    ]
    lines += [
        f"xfrm policy delete {policy_selector}\n" for policy_selector in sorted(found.keys() - wanted.keys())
    ]
    # A kernel without them still has the first layer.
    if lines and (found or not _lacks_xfrm()):
        # It stops at the first error, so nothing is blocked unless the rest is allowed.
        yield Drift("its IPsec policies are missing or changed", ("ip", "-batch", "-"), "".join(lines))


def _lacks_xfrm() -> bool:
    """Return whether IPsec policies (``ip xfrm``) are unavailable on this host."""
    return not read_command_output("ip", "xfrm", "policy", "count")


def _list_iptables_rules(tool: str, chain: str) -> list[str] | None:
    """List the rules of a chain of iptables in their order. None without the tool or the chain."""
    lines = read_command_output(tool, "-w", "10", "-S", chain).splitlines()
    return [line[3:].replace('"', "") for line in lines if line.startswith("-A ")] if lines else None


def _split_at_user_jump(forward: list[str]) -> tuple[list[str], list[str]]:
    """Split the rules of the FORWARD chain just after the jump to DOCKER-USER.

    If that jump is missing, the first part is empty, because Docker inserts the jump at the top when it
    starts.
    """
    end = forward.index(USER_JUMP) + 1 if USER_JUMP in forward else 0
    return forward[:end], forward[end:]


def _find_iptables_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fixes for the iptables and ip6tables rules that let the network's traffic be forwarded."""
    for family_index, tool in enumerate(("iptables", "ip6tables")):
        yield from _find_forward_chain_drift(
            tool, build_iptables_accepts(config, family_index) if config else []
        )


def _find_forward_chain_drift(tool: str, wanted: list[str]) -> Iterator[Drift]:
    """Yield the fixes that give `IPTABLES_CHAIN` the ``wanted`` rules and make FORWARD jump to it, or that
    remove the chain if no rules are wanted. ``tool`` is iptables or ip6tables.

    The jump comes after DOCKER-USER, so that the user's rules apply first. A misplaced rule is deleted
    only once its replacement exists, so no packet is lost.
    """

    def make_drift(description: str, words: str) -> Drift:
        """Pair the description of a difference with the iptables arguments, ``words``, that fix it."""
        return Drift(f"{tool} {description}", (tool, "-w", "10", *words.split()))

    if (forward := _list_iptables_rules(tool, "FORWARD")) is None:
        return
    found = _list_iptables_rules(tool, IPTABLES_CHAIN)
    if wanted and found is None:
        yield make_drift(f"lacks the chain {IPTABLES_CHAIN}", f"-N {IPTABLES_CHAIN}")
    for rule in (rule for rule in wanted if rule not in (found or ())):
        yield make_drift(f"lacks a rule in {IPTABLES_CHAIN}", f"-A {rule}")
    before, after = _split_at_user_jump(forward)
    if wanted and OWN_JUMP not in after:
        description = f"has our rule before {USER_CHAIN}" if OWN_JUMP in before else "lacks a rule in FORWARD"
        yield make_drift(description, f"-I FORWARD {len(before) + 1} -j {IPTABLES_CHAIN}")
        before, after = _split_at_user_jump(_list_iptables_rules(tool, "FORWARD") or [])
        if OWN_JUMP not in after:
            return
    # Of two equal rules, iptables deletes the first.
    old = [rule for rule in (before if wanted else forward) if rule == OWN_JUMP]
    old += [
        rule
        for rule in (*before, *after, *(_list_iptables_rules(tool, "INPUT") or ()))
        if OLD_COMMENT in rule
    ]
    for rule in (*old, *(rule for rule in found or () if rule not in wanted)):
        yield make_drift(f"has an old rule in {rule.split()[0]}", f"-D {rule}")
    if found is not None and not wanted:
        yield make_drift(f"still has the chain {IPTABLES_CHAIN}", f"-X {IPTABLES_CHAIN}")


def _find_published_port_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fix that keeps `PUBLISHED_PORT_RULES` between DOCKER-USER and Docker's isolation of bridges,
    or removes them where there is none. Up to version 27, each new network moves Docker's jumps up."""
    forward = _list_iptables_rules("iptables", "FORWARD") or []
    found = [rule for rule in forward if rule in PUBLISHED_PORT_RULES]
    lines = [f"-D {rule}" for rule in found]
    before, after = _split_at_user_jump(forward)
    end = next(
        (index for index, rule in enumerate(after) if rule.startswith(f"FORWARD -j {CHAIN_PREFIX}-")), None
    )
    if config and end is not None and _list_iptables_rules("iptables", ISOLATION_CHAIN):
        if sorted(found) == sorted(PUBLISHED_PORT_RULES) and set(found) <= set(after[:end]):
            return
        position = 1 + sum(rule not in found for rule in (*before, *after[:end]))
        lines += (rule.replace("FORWARD", f"-I FORWARD {position}") for rule in PUBLISHED_PORT_RULES)
    if lines:
        command, text = ("iptables-restore", "-w", "10", "-n"), "\n".join(("*filter", *lines, "COMMIT\n"))
        yield Drift("the rules for published ports are out of place", command, text, routine=True)


def _is_in_firewalld_zone(source: str) -> bool:
    """Return whether a zone has this source. firewalld refuses it for a second one."""
    return bool(
        re.search(r'"\S+"', read_command_output(*FIREWALLD_ZONE_CALL, "getZoneOfSource", "s", source))
    )


def _find_firewalld_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fixes for the source ranges of firewalld's zones.

    Without these ranges, firewalld would reject container traffic as forwarded between zones. The fixes
    change only its runtime configuration, not the permanent one.
    """
    recorded = read_run_file(FIREWALLD_RECORD_FILE).split()
    segment_ranges = config.all_ranges[len(config.ranges) :] if config else ()
    for zone, wanted in build_firewalld_sources(config).items() if os.path.isdir("/etc/firewalld") else ():
        if listed := read_command_output(*FIREWALLD_ZONE_CALL, "getSources", "s", zone):
            found = re.findall(r'"([^"]+)"', listed)
            for old in (source for source in recorded if source in found and source not in wanted):
                yield Drift(
                    f"firewalld still trusts {old}", (*FIREWALLD_ZONE_CALL, "removeSource", "ss", zone, old)
                )
            for new in (source for source in wanted if source not in found):
                # A project may have had its subnet, and a zone for it, before it joined the fleet.
                if new in segment_ranges and _is_in_firewalld_zone(new):
                    continue
                yield Drift(
                    f"firewalld does not trust {new}", (*FIREWALLD_ZONE_CALL, "addSource", "ss", zone, new)
                )


FILTER_FINDERS = (
    _find_guard_table_drift,
    _find_xfrm_policy_drift,
    _find_iptables_drift,
    _find_published_port_drift,
    _find_firewalld_drift,
)


def finish_filter_fix(config: RoutedConfig | None, drift: Drift) -> None:
    """Record what a fix has loaded into a packet filter, for the next comparison. Ignores other fixes."""
    if config and drift.command == NFT_BATCH:
        save_run_file(GUARD_RECORD_FILE, drift.text + _list_guard_table())
        # A flow that began without the table has no NAT, and its entry lasts as long as it keeps sending.
        senders = [ip_network(subnet.cidr) for subnet in list_local_subnets(config) if subnet.masqueraded]
        with contextlib.suppress(OSError):
            delete_unanswered_connections(senders, config.all_ranges)
    if drift.command[: len(FIREWALLD_ZONE_CALL)] == FIREWALLD_ZONE_CALL:
        save_run_file(
            FIREWALLD_RECORD_FILE,
            " ".join(source for sources in build_firewalld_sources(config).values() for source in sources),
        )
