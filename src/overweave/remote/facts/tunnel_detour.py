"""Where a kernel sends the packets of an encrypted overlay instead of into the tunnel, and by which rule."""

from __future__ import annotations

import re
import shlex

from overweave.core.frozen import frozen
from overweave.core.printable import one_line

TABLE = "4789"
LOWEST = 2
"""The lowest priority that tunnel-routes.sh gives to its rules."""
_REFUSES = re.compile(r"\b(unreachable|prohibit|blackhole|goto)\b")


@frozen
class Rule:
    """A line of ``ip rule``."""

    priority: int
    text: str

    @property
    def table(self) -> str:
        found = re.search(r"\blookup (\S+)", self.text)
        return found[1] if found else ""

    @property
    def words(self) -> str:
        """As ``ip rule delete`` takes them in a shell."""
        return shlex.join(word for word in self.text.split() if word != "[detached]")

    def __str__(self) -> str:
        return f"`{self.priority}: {self.text}`"


@frozen
class Detour:
    """``way`` is the answer of ``ip route get``, "" if unknown. ``rules`` are those that come before the
    tunnel's own and may have given it; none if the tunnel's own rules or routes are gone."""

    way: str = ""
    rules: tuple[Rule, ...] = ()

    @property
    def immovable(self) -> Rule | None:
        """The rule in the way, if the tunnel's rules can't go before it."""
        return self.rules[0] if self.rules and self.rules[-1].priority <= LOWEST else None

    def __str__(self) -> str:
        way = f" ({self.way})" if self.way else ""
        if not self.rules:
            return f"the routes that lead its overlay into the tunnel are gone{way}"
        rules = " or ".join(map(str, self.rules[:3]))
        return f"the rule {rules} of `ip rule` keeps its overlay out of the tunnel{way}"


def parse_detour(text: str) -> Detour | None:
    """``text`` is empty, or "way" with the kernel's answer, followed by the lines of ``ip rule``."""
    if not text:
        return None
    first, *lines = text.splitlines()
    way = one_line(re.sub(r" uid \d+.*", "", first.removeprefix("way")).strip(), 120)
    found = (re.fullmatch(r"(\d+):\s(.*)", line) for line in lines)
    rules = [Rule(int(one[1]), one_line(one[2].strip(), 120)) for one in found if one]
    ours = next((index for index, rule in enumerate(rules) if rule.table == TABLE), 0)
    before = [rule for rule in rules[:ours] if rule.table != "local"]
    if " dev " in way:
        table = re.search(r" table (\S+)", way)
        before = [rule for rule in before if rule.table == (table[1] if table else "main")]
    else:
        # No route: a rule refuses the packet, or a route in its table does.
        before = [rule for rule in before if _REFUSES.search(rule.text)] or before
    return Detour(way, tuple(before))
