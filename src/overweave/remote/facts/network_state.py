"""The links, routes, rules and settings of a network namespace as lines, to compare them with another one."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network

from overweave.core.command import query_script
from overweave.core.render import script

from .question import Question

LIMIT = 200_000
"""Bytes that are read of one namespace."""
INDIVIDUAL = re.compile(
    r"""(?:[0-9a-f]{2}:){5}[0-9a-f]{2} | \b\d+(?:\.\d+){3}(?::\d+)? | \b[0-9a-f]{4}:[0-9a-f]*:[0-9a-f:]*
    | \bveth\w+ | \bbr-[0-9a-f]{12} | @\w+
    | (?:(?<=\beth) | (?<=\bvxlan) | (?<=port\ )
    | (?<=netnsid\ ) | (?<=refcnt\ ) | (?<=reqid\ ) | (?<=\ :))\d+""",
    re.VERBOSE,
)
"""What differs between any two hosts or containers."""
SUSPICIOUS = re.compile(
    r"(?i)drop|reject|blackhole|unreachable|prohibit|down|disabled|isolated|static|netem|nat\b|default|mtu|="
)
DECIDES_NOTHING = re.compile(r"|\}|COMMIT|#.*|:\S+ (ACCEPT|-) .*|type .* policy accept;")
NOISE = re.compile(
    r"^\d+: | \[\d+:\d+\]| valid_lft.*| qdisc noqueue| (mode DEFAULT )?group default.*?(?= link/)| brd \S+"
)
SET = re.compile(r"\{ ([^{}]*) \}")
PORT_SETTING = re.compile(r"\b(?:state \w+|\w+ (?:on|off))\b")
OF_INTERFACE = re.compile(r"(?<=^sysctl ipv4/conf/)[^/]+")
OF_CONTAINERS = re.compile(
    r"table \w+ overweave_policy (?!chain )|table \w+ overweave_policy chain (\w+_ip6?_\d+ |.*"
    r"(vmap|veth|update @|reject with|tcp flags|dport \d+ ct direction))"
)
"""The lines of a policy's tables that depend on a host's containers, and its record of drops."""
OF_IPTABLES = re.compile(r"table ip6? (filter|nat|raw|mangle|security) ")


def question(pattern: str) -> Question[list[str]]:
    """``pattern`` matches the path of the namespace; "" is the host's own. One that is gone has no lines."""
    query = query_script(script("network-state.sh"), pattern, str(LIMIT))
    return Question((query,), lambda results: state_lines(results[0].stdout))


def state_lines(text: str) -> list[str]:
    """Each line with what it is: the command, the table and the chain."""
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
            DECIDES_NOTHING.fullmatch(line)
            or OF_IPTABLES.match(table)
            or OF_CONTAINERS.match(table + chain + line)
        ):
            lines.append(f"{source} {table}{chain}{line if source == 'rule' else NOISE.sub('', line)}")
    # An interface's sysctl that is like the one for all says nothing new.
    known = set(lines)
    return [
        line for line in lines if (of_all := OF_INTERFACE.sub("all", line)) == line or of_all not in known
    ]


def compare(
    own: Sequence[str], references: Sequence[Sequence[str]], same_subnets: bool = False
) -> Iterator[tuple[str, str]]:
    """The lines that ``only`` this namespace has, then those that all references have and are ``missing``
    here. Of a setting or an interface that merely differs, only its own line is shown."""
    mine, *theirs = ({_shape(line, same_subnets): line for line in lines} for lines in (own, *references))
    only = [shape for shape in mine if not any(shape in other for other in theirs)]
    yield from (("only", mine[shape]) for shape in only)
    changed = {_setting(shape) for shape in only}
    for shape, line in theirs[0].items():
        if shape not in mine and all(shape in other for other in theirs) and _setting(shape) not in changed:
            yield "missing", line


def _shape(line: str, with_subnet: bool) -> str:
    # nft lists a set in the order of its hashes.
    shape = SET.sub(lambda found: str(sorted({*found[1].split(", ")})), INDIVIDUAL.sub("", line))
    if with_subnet and (found := re.match(r"(?:address \S+ inet|route) ([\d.]+/\d+)", line)):
        with contextlib.suppress(ValueError):
            return f"{shape} {IPv4Network(found[1], strict=False)}"
    return shape


def _setting(shape: str) -> str:
    """What a line is about, without its value."""
    named = re.match(r"sysctl [^=]*|link [^ ]*|bridge port \S* \w+|iptables \w+ :\w+", shape)
    return named[0] if named else shape
