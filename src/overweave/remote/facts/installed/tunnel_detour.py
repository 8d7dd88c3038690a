"""Where a kernel sends the packets of an encrypted overlay instead of into the tunnel, and by which rule."""

from __future__ import annotations

import re
import shlex

from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line

TUNNEL_ROUTE_TABLE = "4789"
MIN_RULE_PRIORITY = 2
"""The lowest priority that tunnel-routes.sh gives to its rules."""
_REJECTING_ACTION = re.compile(r"\b(unreachable|prohibit|blackhole|goto)\b")


@frozen
class IpRule:
    """A line of ``ip rule``."""

    priority: int
    text: str

    @property
    def table(self) -> str:
        """The routing table that the rule looks up, or ""."""
        match = re.search(r"\blookup (\S+)", self.text)
        return match[1] if match else ""

    @property
    def words(self) -> str:
        """The rule as shell-quoted arguments for ``ip rule delete``."""
        return shlex.join(word for word in self.text.split() if word != "[detached]")

    def __str__(self) -> str:
        return f"`{self.priority}: {self.text}`"


@frozen
class TunnelBypass:
    """A route by which the overlay's packets bypass the WireGuard tunnel.

    - ``way``: the route as ``ip route get`` reports it; "" if unknown.
    - ``rules``: the policy routing rules that come before the tunnel's own and may have chosen the route;
      empty if the tunnel's own rules or routes are gone.
    """

    way: str = ""
    rules: tuple[IpRule, ...] = ()

    @property
    def blocking_rule(self) -> IpRule | None:
        """The ``ip rule`` entry that diverts packets from the tunnel, if its priority leaves no room for the
        tunnel's rules before it; otherwise None."""
        return self.rules[0] if self.rules and self.rules[-1].priority <= MIN_RULE_PRIORITY else None

    def __str__(self) -> str:
        way = f" ({self.way})" if self.way else ""
        if not self.rules:
            return f"the routes that lead its overlay into the tunnel are gone{way}"
        rules = " or ".join(map(str, self.rules[:3]))
        return f"the rule {rules} of `ip rule` keeps its overlay out of the tunnel{way}"


def parse_tunnel_bypass(text: str) -> TunnelBypass | None:
    """Parse the route by which overlay packets bypass the WireGuard tunnel, and the rules that may cause
    it.

    ``text`` is the output of the tunnel's route check: the word "way" and the answer of ``ip route get``
    on one line, then the output of ``ip rule``. It is empty if packets do enter the tunnel; the result is
    then None.
    """
    if not text:
        return None
    first, *lines = text.splitlines()
    route = to_safe_line(re.sub(r" uid \d+.*", "", first.removeprefix("way")).strip(), 120)
    matches = (re.fullmatch(r"(\d+):\s(.*)", line) for line in lines)
    rules = [IpRule(int(match[1]), to_safe_line(match[2].strip(), 120)) for match in matches if match]
    tunnel_rule_index = next(
        (index for index, rule in enumerate(rules) if rule.table == TUNNEL_ROUTE_TABLE), 0
    )
    earlier_rules = [rule for rule in rules[:tunnel_rule_index] if rule.table != "local"]
    if " dev " in route:
        table = re.search(r" table (\S+)", route)
        earlier_rules = [rule for rule in earlier_rules if rule.table == (table[1] if table else "main")]
    else:
        # No route: a rule refuses the packet, or a route in its table does.
        earlier_rules = [
            rule for rule in earlier_rules if _REJECTING_ACTION.search(rule.text)
        ] or earlier_rules
    return TunnelBypass(route, tuple(earlier_rules))
