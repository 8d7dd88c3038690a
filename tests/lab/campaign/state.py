"""Reads a network namespace before a fault, and puts it back afterwards."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from shlex import quote

from overweave.lab.waiting import wait_for

Shell = Callable[[str], str]
"""Runs a script in the namespace."""
State = dict[str, list[str]]

IPTABLES = ("iptables", "ip6tables")
QUERIES = {
    "links": "ip -o link; bridge -o -d link | sed -E 's/(port_(id|no)|n_groups) [^ ]*//g' | sort; tc qdisc",
    "addresses": "ip -o -4 address",
    "rules": "ip rule; ip xfrm policy",
    "routes": "ip route | sed 's/ linkdown//' | sort",
    "neighbours": "ip -4 neighbour show nud permanent | sed 's/ PERMANENT//' | sort",
    "fdb": "bridge fdb | grep ' dst .*permanent' | sed 's/ link-netnsid [0-9]*//' | sort",
    "static": "bridge fdb | grep static",
    "tables": "nft list tables | sort",
    **{tool: rf"{tool}-save | sed '/^#/d; s/ \[[0-9:]*\]$/ [0:0]/'" for tool in IPTABLES},
    "sysctls": "cd /proc/sys/net; grep -r . ipv4 netfilter | grep -v nf_conntrack_count | sort",
    "resolv_conf": "cat $resolv_conf",
    "hosts_file": "cat $hosts_file",
}
SECTION_SEPARATOR = "-- 8< --"
FLUSH_CONNTRACK = (
    "import socket, struct; socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 12)"
    ".send(struct.pack('=IHH12x', 20, 0x102, 1))"
)
"""IPCTNL_MSG_CT_DELETE without a tuple. The hosts have no `conntrack`."""


def read_namespace_state(shell: Shell) -> State:
    text = shell(
        "".join(f"({query}) 2> /dev/null || :; echo '{SECTION_SEPARATOR}'\n" for query in QUERIES.values())
    )
    parts = dict(zip(QUERIES, text.split(f"{SECTION_SEPARATOR}\n"), strict=False))
    # The order of the tables means nothing, and changes when one is restored.
    parts |= {tool: "".join(sorted(re.findall(r"(?s)\*.*?COMMIT\n", parts[tool]))) for tool in IPTABLES}
    return {name: part.splitlines() for name, part in parts.items()}


def restore(shell: Shell, before: State) -> None:
    """Put back all but links, addresses and rules, and make sure that everything is as before."""
    left: dict[str, set[str]] = {}

    def restored() -> bool:
        now = read_namespace_state(shell)
        left.clear()
        left.update({name: {*now[name]} ^ {*before[name]} for name in now if now[name] != before[name]})
        if left:
            shell("\n".join(_make_restore_commands(before, now)))
        return not left

    try:
        # A link takes a moment to get its carrier back.
        wait_for(restored, 20, "the state before the fault")
    except Exception as e:
        e.add_note(f"differs: {left}")
        raise


def _make_restore_commands(before: State, now: State) -> Iterator[str]:
    def only(name: str, one: State, other: State) -> list[str]:
        return [line for line in one[name] if line not in other[name]]

    # A qdisc gives a device a queue, which stays.
    for line in only("links", before, now):
        if link := re.match(r"\d+: ([^@:]+).* group default(?: qlen (\d+))?", line):
            yield f"ip link set {link[1]} txqueuelen {link[2] or 0}"
    for name, tool in (("routes", "ip route"), ("neighbours", "ip neighbour"), ("fdb", "bridge fdb")):
        yield from (f"{tool} del {line}" for line in only(name, now, before))
        yield from (f"{tool} replace {line}" for line in only(name, before, now))
    for tool in (tool for tool in IPTABLES if now[tool] != before[tool]):
        yield f"printf '%s\\n' {' '.join(map(quote, before[tool]))} | {tool}-restore"
        # A connection keeps the NAT that it began with.
        yield f"python3 -c {quote(FLUSH_CONNTRACK)}"
    yield from (f"nft delete {table}" for table in only("tables", now, before))
    # An empty setting has no line.
    changed = {line.partition(":")[0]: "" for line in only("sysctls", now, before)}
    changed |= dict(line.split(":", 1) for line in only("sysctls", before, now))
    yield from (f"echo {quote(value)} > /proc/sys/net/{path}" for path, value in changed.items())
    for name in ("resolv_conf", "hosts_file"):
        if now[name] != before[name]:
            yield f"printf '%s\\n' {' '.join(map(quote, before[name]))} > ${name}"
