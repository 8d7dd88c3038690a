"""The links, routes, rules and settings of a network namespace as lines, to compare them with another one."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network

from overweave.agent.model.labels import HOLD_TABLES
from overweave.core.command import query_script
from overweave.core.render import read_bundled_script
from overweave.remote.facts.base.question import Question

MAX_STATE_BYTES = 200_000
"""Bytes that are read of one namespace."""
HOST_SPECIFIC_VALUE = re.compile(
    r"""(?:[0-9a-f]{2}:){5}[0-9a-f]{2} | \b\d+(?:\.\d+){3}(?::\d+)? | \b[0-9a-f]{4}:[0-9a-f]*:[0-9a-f:]*
    | \bveth\w+ | \bbr-[0-9a-f]{12} | @\w+
    | (?:(?<=\beth) | (?<=\bvxlan) | (?<=port\ )
    | (?<=netnsid\ ) | (?<=refcnt\ ) | (?<=reqid\ ) | (?<=\ :))\d+""",
    re.VERBOSE,
)
"""Matches the values that differ between any two hosts or containers, such as addresses."""
SUSPICIOUS = re.compile(
    r"(?i)drop|reject|blackhole|unreachable|prohibit|down|disabled|isolated|static|netem|nat\b|default|mtu|="
)
IRRELEVANT_LINE = re.compile(r"|\}|COMMIT|#.*|:\S+ (ACCEPT|-) .*|type .* policy accept;")
NOISE = re.compile(
    r"^\d+: | \[\d+:\d+\]| valid_lft.*| qdisc noqueue| (mode DEFAULT )?group default.*?(?= link/)| brd \S+"
)
NFT_SET = re.compile(r"\{ ([^{}]*) \}")
PORT_SETTING = re.compile(r"\b(?:state \w+|\w+ (?:on|off))\b")
SYSCTL_INTERFACE = re.compile(r"(?<=^sysctl ipv4/conf/)[^/]+")
CONTAINER_POLICY_LINE = re.compile(
    r"table \w+ overweave_policy (?!chain )|table \w+ overweave_policy chain (\w+_ip6?_\d+ |.*"
    r"(vmap|veth|update @|reject with|tcp flags|dport \d+ ct direction))"
)
"""The lines of a policy's tables that depend on a host's containers, and its record of drops."""
IPTABLES_NFT_TABLE = re.compile(r"table ip6? (filter|nat|raw|mangle|security) ")


def question(path: str) -> Question[list[str]]:
    """Build the query that dumps a namespace's network state as lines.

    ``path`` is that of the namespace; "" is the host's own. A namespace that is gone has no lines.
    """
    query = query_script(read_bundled_script("remote/facts/net/network-state.sh"), path, str(MAX_STATE_BYTES))
    return Question((query,), lambda results: parse_state_lines(results[0].stdout))


def parse_state_lines(text: str) -> list[str]:
    """Return the relevant lines of a network state dump, each prefixed with its command, table and chain."""
    lines: list[str] = []
    source = table = chain = ""
    for line in (" ".join(raw.replace("\\", " ").split()) for raw in text.splitlines()):
        if line.startswith("== "):
            source, table, chain = line[3:], "", ""
        elif source == "iptables" and line.startswith("*"):
            table = f"{line[1:]} "
        elif source == "nft" and line.startswith(("table ", "chain ")):
            table, chain = (line[:-1], "") if line.startswith("table") else (table, line[:-1])
        elif source == "bridge port" and (port := re.match(r"\d+: ([^@: ]+)", line)):
            lines += (f"{source} {port[1]} {setting}" for setting in PORT_SETTING.findall(line))
        elif source == "link" and re.match(r"\d+: (veth|vxlan)", line) and " master " not in line:
            lines.append(f"{source} {NOISE.sub('', line)}, on no bridge")
        elif not (
            IRRELEVANT_LINE.fullmatch(line)
            or IPTABLES_NFT_TABLE.match(table)
            or f" {HOLD_TABLES}" in table
            or CONTAINER_POLICY_LINE.match(table + chain + line)
        ):
            lines.append(f"{source} {table}{chain}{line if source == 'rule' else NOISE.sub('', line)}")
    # An interface's sysctl that is like the one for all says nothing new.
    known = set(lines)
    return [
        line
        for line in lines
        if (line_for_all := SYSCTL_INTERFACE.sub("all", line)) == line or line_for_all not in known
    ]


def diff_network_state(
    local_lines: Sequence[str], references: Sequence[Sequence[str]], same_subnets: bool = False
) -> Iterator[tuple[str, str]]:
    """Compare one namespace's network state dump, ``local_lines``, with the dumps in ``references``.

    Yield ("only", line) for each line that no reference has, then ("missing", line) for each line that all
    references have and this namespace lacks. A setting or interface that merely differs gives just the
    "only" line. Host-specific values are ignored; subnets are compared only with ``same_subnets``.
    """
    local_state, *reference_states = (
        {_normalize_line(line, same_subnets): line for line in lines} for lines in (local_lines, *references)
    )
    extra = [
        normalized
        for normalized in local_state
        if not any(normalized in reference for reference in reference_states)
    ]
    yield from (("only", local_state[normalized]) for normalized in extra)
    changed = {_extract_setting_name(normalized) for normalized in extra}
    for shape, line in reference_states[0].items():
        if (
            shape not in local_state
            and all(shape in reference for reference in reference_states)
            and _extract_setting_name(shape) not in changed
        ):
            yield "missing", line


def _normalize_line(line: str, with_subnet: bool) -> str:
    """Remove host-specific values from a line, so that it can be compared across hosts. ``with_subnet`` keeps
    the subnet of an address or route."""
    # nft lists a set in the order of its hashes.
    normalized = NFT_SET.sub(
        lambda match: str(sorted({*match[1].split(", ")})), HOST_SPECIFIC_VALUE.sub("", line)
    )
    if with_subnet and (match := re.match(r"(?:address \S+ inet|route) ([\d.]+/\d+)", line)):
        with contextlib.suppress(ValueError):
            return f"{normalized} {IPv4Network(match[1], strict=False)}"
    return normalized


def _extract_setting_name(normalized_line: str) -> str:
    """Return the setting or interface that a line is about, without its value."""
    match = re.match(r"sysctl [^=]*|link [^ ]*|bridge port \S* \w+|iptables \w+ :\w+", normalized_line)
    return match[0] if match else normalized_line
