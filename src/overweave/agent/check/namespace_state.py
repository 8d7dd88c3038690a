"""Reads what decides a packet's way through a network namespace, and which of its counters move."""

from __future__ import annotations

import contextlib
import glob
import re
import socket
from collections import Counter

from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.routed.drift import read_command_output, read_json_objects

SYSCTL_FOLDER = "/proc/sys/net/ipv4/"
SYSCTLS = ("ip_forward", "ip_default_ttl", "ip_local_*", "conf/*/forwarding", "conf/*/arp_ignore")
MAX_RULESET_BYTES = 1 << 21


class NamespaceWatch:
    """The counters of a namespace's iptables rules and queues from now on. Raises `OSError`."""

    def __init__(self, path: str) -> None:
        self._path = path
        with enter_namespace(path):
            self._rules = {tool: _count_rule_hits(tool) for tool in _list_iptables_tools()}
            self._drops = _count_queue_drops()

    def read_state(self) -> dict[str, object]:
        """Return the namespace's state as JSON data. Of iptables and of the queues, it has only what has
        counted a packet meanwhile."""
        with enter_namespace(self._path):
            ruleset = [read_command_output("nft", option, "list", "ruleset") for option in ("-j", "-a")]
            return {
                "links": read_json_objects("ip", "-details", "address"),
                "neighbours": read_json_objects("ip", "-4", "neighbour"),
                "fdb": read_json_objects("bridge", "fdb"),
                "sysctls": _read_sysctls(),
                "has_free_port": _has_free_port(),
                "queues": list(_count_queue_drops() - self._drops),
                "iptables": {tool: _save_hit_rules(tool, before) for tool, before in self._rules.items()},
                "nft": [text[:MAX_RULESET_BYTES] for text in ruleset],
            }


def _list_iptables_tools() -> list[str]:
    # Where the legacy variant is not in use, asking it would load its modules.
    has_legacy = _read_file("/proc/thread-self/net/ip_tables_names")
    return ["iptables-nft", *(["iptables-legacy"] if has_legacy else [])]


def _count_rule_hits(tool: str) -> Counter[tuple[str, str]]:
    """Return the packet counter of each line that `iptables-save` prints, by table and line, in order."""
    hits: Counter[tuple[str, str]] = Counter()
    table = ""
    for line in read_command_output(f"{tool}-save", "-c").splitlines():
        table = line if line.startswith("*") else table
        counter = re.search(r"\[(\d+):\d+\]", line)
        text = line.replace(counter[0], "", 1).strip() if counter else line
        hits[table, text] += int(counter[1]) if counter else 0
    return hits


def _save_hit_rules(tool: str, before: Counter[tuple[str, str]]) -> str:
    """Return the output of `iptables-save` without the rules and policies that no packet has hit."""
    lines = []
    for (table, line), count in _count_rule_hits(tool).items():
        if count > before[table, line]:
            lines.append(line)
        elif not line.startswith("-A"):
            lines.append(line.replace(" DROP", " ACCEPT"))
    return "\n".join(lines)


def _count_queue_drops() -> Counter[tuple[str, str]]:
    """Return the dropped packets by interface and kind of qdisc. An old `tc` prints invalid JSON."""
    drops: Counter[tuple[str, str]] = Counter()
    listing = read_command_output("tc", "-statistics", "qdisc")
    for entry in f"\n{listing}".split("\nqdisc ")[1:]:
        words = entry.split()
        if words[2:3] == ["dev"] and (dropped := re.search(r"dropped (\d+)", entry)):
            drops[words[3], words[0]] += int(dropped[1])
    return drops


def _read_sysctls() -> dict[str, str]:
    paths = (path for pattern in SYSCTLS for path in glob.glob(SYSCTL_FOLDER + pattern))
    return {path[len(SYSCTL_FOLDER) :].replace("/", "."): _read_file(path) for path in paths}


def _read_file(path: str) -> str:
    with contextlib.suppress(OSError), open(path, encoding="ascii") as file:
        return " ".join(file.read().split())
    return ""


def _has_free_port() -> bool:
    with contextlib.suppress(OSError), socket.socket() as sock:
        sock.bind(("", 0))
        return True
    return False
