"""Runs the `console` blocks of the scenarios, and compares the output with the page.

`host1$ …` runs on that host, and `$ …` on the machine with Overweave. The lines after a command are its
complete output. A line `…` matches any lines.

Values that vary between runs are compared by kind: addresses of hosts and containers, MACs, ids and veth
names. Each such value in a page is bound to one real value from its first appearance to the end of its
scenario, in commands too: containers that share an address in the page must do so on the hosts. Interface and
process numbers, times and the amount of whitespace are not compared.

Read-only commands are retried until their output matches, because a person types more slowly than a container
starts.

``OVERWEAVE_PAGES=write`` writes differing output into the page. Use one worker, since scenarios share it.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from overweave.core.errors import DeadlineExceeded
from overweave.lab.waiting import wait_for

if TYPE_CHECKING:
    from tests.lab.bed import Bed

DOCS = Path(__file__).parents[2] / "docs"
SCENARIO_PAGE = DOCS / "scenarios/README.md"
SCENARIOS = {
    "default-bridge": ("The default bridge",),
    "user-defined-bridge": ("A user-defined bridge",),
    "two-bridges": ("Two bridges",),
    "host-container-none": ("Host, container and none",),
    "published-port": ("A published port",),
    "macvlan": ("macvlan",),
    "overlay-by-swarm": ("An overlay", "Deploy again", "In a swarm", "Clean up"),
    "overlay-by-consul": ("An overlay", "Deploy again", "With Consul", "Clean up"),
    "overlay-by-etcd": ("An overlay", "With etcd", "Clean up"),
}
"""The headings of each scenario's sections."""
PAGES_NET = "10.96.0"
"""The prefix of host addresses in the pages, which is the default of `overweave lab.up`."""
FIXED_LAST_OCTETS = (0, 1, 11, 12, 13, 14, 64, 128, 255)
"""The last octets of host network addresses that are the same in the pages and in the lab."""
WRITE = os.environ.get("OVERWEAVE_PAGES") == "write"
READ_ONLY_COMMAND = re.compile(r"docker exec|curl|overweave (?!deploy|destroy)")
BUSYBOX = re.compile(r"busybox:[\d.]+")
"""Hosts have the version of their Debian."""
NEWER_NAMESPACE = re.compile(r"overlay/0-(\w{10})\w+")
"""The name of an overlay's namespace from Docker 29.10 on. The page shows the former one."""
RETRY_SECONDS = 3 if WRITE else 15
ANY_LINES = "…"
VARIABLE_VALUE = re.compile(
    r"(?P<id>\b(?:[0-9a-f]{64}|[0-9a-f]{12})\b|(?<=namespace \d-)[0-9a-z]{10}\b"
    r"|(?<= lb_)[0-9a-z]{9}\b)"
    r"|(?P<mac>\b[0-9a-f]{2}(?::[0-9a-f]{2}){5}\b)"
    r"|(?P<address>\b(?:10|172\.(?:1[6-9]|2\d|3[01]))(?:\.\d+){2,3}\b)"
    r"|(?P<veth>\bveth[0-9a-f]{7}\b)"
    r"|(?P<namespace>(?<=net:\[)\d+)"
    # Of an interface, a process, a port that the kernel chose, an overlay; and times.
    r"|(?P<number>(?<=@if)\d+|(?<=VNI )\d+|^\d+(?=: \w+[@ ])|(?<=\(pid )\d+"
    r"|(?<=127\.0\.0\.11:)\d+|(?<=\]:)\d+"
    r"|\d+\.\d+(?:/\d+\.\d+)*(?= m?s\b))"
)
NOT_COMPARED = "number"
LEGACY_TABLES_WARNING = "# Warning: iptables-legacy tables present, "
"""A kernel keeps tables that other tests have had rules in, for as long as the host runs."""
FULL_ID_LENGTH = 64
SHORT_ID_LENGTH = 12


@dataclass(frozen=True)
class Step:
    """A command of a page. ``host`` is "" for the machine that Overweave is on; ``line``: where the output
    begins, counted from 0."""

    host: str
    command: str
    output: tuple[str, ...]
    line: int


def parse_page_steps(page: str) -> list[Step]:
    """Return the commands of a page, in order."""
    found: list[Step] = []
    within = False
    for number, line in enumerate(page.splitlines(), 1):
        if line.startswith("```"):
            within = line == "```console"
        elif within and (typed := re.match(r"(host\d+)?\$ (.*)", line)):
            found.append(Step(typed[1] or "", typed[2], (), number))
        elif within:
            found[-1] = replace(found[-1], output=(*found[-1].output, line))
    return found


def parse_scenario_steps(name: str) -> list[Step]:
    """Return the commands of one scenario, with their line numbers in the whole page."""
    sections = {}
    offset = 0
    for text in re.split(r"(?m)^##+ ", SCENARIO_PAGE.read_text()):
        heading = text.partition("\n")[0]
        sections[heading] = [replace(step, line=step.line + offset) for step in parse_page_steps(text)]
        offset += text.count("\n")
    return [step for heading in SCENARIOS[name] for step in sections[heading]]


class ValueBindings:
    """The mapping from a page's values to the lab's. ``addresses`` are the pairs known beforehand."""

    def __init__(self, addresses: Mapping[str, str]) -> None:
        self._here = {("address", page_value): lab_value for page_value, lab_value in addresses.items()}

    def here(self, text: str) -> str:
        """Replace the page's values in a text with the lab's."""
        return VARIABLE_VALUE.sub(lambda value: self._here.get(_make_binding_key(value), value[0]), text)

    def there(self, text: str) -> str:
        """Replace the lab's values in a text with the page's, where they are already bound."""
        back = {(kind, lab_value): page_value for (kind, page_value), lab_value in self._here.items()}
        return VARIABLE_VALUE.sub(lambda value: back.get(_make_binding_key(value), value[0]), text)

    def agree(self, expected: Sequence[str], seen: Sequence[str]) -> bool:
        """Return whether the output matches the page's, and bind the values that matched."""
        first, *others = _split_at_ellipses(expected)
        if not self._alike(first, seen[: len(first)]):
            return False
        position = len(first)
        for number, piece in enumerate(others, 1):
            end = len(seen) - len(piece)
            begins = range(max(position, end) if number == len(others) else position, end + 1)
            begin = next((b for b in begins if self._alike(piece, seen[b : b + len(piece)])), None)
            if begin is None:
                return False
            position = begin + len(piece)
        return position == len(seen)

    def _alike(self, expected: Sequence[str], seen: Sequence[str]) -> bool:
        if [_normalize_line(line) for line in expected] != [_normalize_line(line) for line in seen]:
            return False
        known = dict(self._here)
        for left, right in zip(expected, seen, strict=True):
            for page_value, lab_value in zip(
                VARIABLE_VALUE.finditer(left), VARIABLE_VALUE.finditer(right), strict=True
            ):
                if (
                    page_value.lastgroup != NOT_COMPARED
                    and known.setdefault(_make_binding_key(page_value), lab_value[0]) != lab_value[0]
                ):
                    return False
                if len(page_value[0]) == FULL_ID_LENGTH:
                    known.setdefault(("id", page_value[0][:SHORT_ID_LENGTH]), lab_value[0][:SHORT_ID_LENGTH])
        if len({(kind, lab_value) for (kind, _), lab_value in known.items()}) != len(known):
            return False
        self._here = known
        return True


def _split_at_ellipses(lines: Sequence[str]) -> list[list[str]]:
    found: list[list[str]] = [[]]
    for line in lines:
        if line.strip() == ANY_LINES:
            found.append([])
        else:
            found[-1].append(line)
    return found


def _make_binding_key(value: re.Match[str]) -> tuple[str, str]:
    return str(value.lastgroup), value[0]


def _normalize_line(line: str) -> str:
    return " ".join(VARIABLE_VALUE.sub(lambda value: f"<{value.lastgroup}>", line).split())


def run_page(bed: Bed, name: str) -> None:
    """Run a scenario's commands, and assert that their output matches the page."""
    path = SCENARIO_PAGE
    lines = path.read_text().splitlines()
    net, _, _ = bed.lab.host("host1").address.rpartition(".")
    values = ValueBindings({f"{PAGES_NET}.{last}": f"{net}.{last}" for last in FIXED_LAST_OCTETS})
    line_offset = 0
    for step in parse_scenario_steps(name):
        command = BUSYBOX.sub(bed.image, values.here(step.command))
        seen: list[str] = []

        def agrees(step: Step = step, command: str = command) -> bool:
            nonlocal seen
            seen = _run_page_command(bed, step.host, command)
            return values.agree(step.output, seen)

        try:
            wait_for(
                agrees, RETRY_SECONDS if READ_ONLY_COMMAND.match(command) else 0, f"what {path.name} tells"
            )
        except DeadlineExceeded as e:
            if not WRITE:
                expected = "\n".join(step.output)
                actual = "\n".join(map(values.there, seen))
                raise AssertionError(
                    f"{path.name}:{step.line}: {command}\n{expected}\n--- was:\n{actual}"
                ) from e
            begin = step.line + line_offset
            lines[begin : begin + len(step.output)] = [values.there(line).rstrip() for line in seen]
            assert values.agree(lines[begin : begin + len(seen)], seen)
            line_offset += len(seen) - len(step.output)
    if WRITE:
        path.write_text("\n".join(lines) + "\n")


def _run_page_command(bed: Bed, host: str, command: str) -> list[str]:
    """Run a command and return its lines: stdout and stderr for a host's, and stdout alone for
    Overweave's."""
    if host:
        lines = bed.lab.host(host).run(("sh", "-c", f"exec 2>&1; {command}")).stdout.splitlines()
        return [line for line in lines if not line.startswith(LEGACY_TABLES_WARNING)]
    program, *words = shlex.split(command)
    assert program == "overweave"
    return NEWER_NAMESPACE.sub(r"1-\1", bed.fab(*words).ok().out).splitlines()
