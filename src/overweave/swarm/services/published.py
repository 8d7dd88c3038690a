"""Which firewall rule drops a call to a published port. Pure.

The engine rewrites the destination of such a call and forwards it to a bridge. So it never meets the rules
for the host's own ports, and meets those for forwarded packets instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from overweave.remote.firewall.judge import Dropped, drops
from overweave.remote.firewall.rules import ALWAYS, NEVER, UNKNOWN, Chain, Condition, Packet, Table, What
from overweave.remote.steps.networks import GATEWAY_BRIDGE

USERS = "DOCKER-USER"


@dataclass(frozen=True)
class Published:
    """A TCP port of a host. ``target`` is the task's port, 0 for the routing mesh, which keeps the number."""

    port: int
    target: int = 0
    bridge: str = GATEWAY_BRIDGE


def drops_published(
    tables: Sequence[Table], packet: Packet, to: Published
) -> Iterator[tuple[Dropped, Packet]]:
    """Each drop, with the packet as the rule sees it."""
    early = [replace(t, chains={n: c for n, c in t.chains.items() if c.hook != "input"}) for t in tables]
    yield from ((drop, packet) for drop in drops(early, packet) if drop.certain)
    forwarded = replace(packet, port=to.target or to.port)
    leaving = replace(forwarded, interface=to.bridge, outgoing=True)
    late = [replace(t, chains={n: _as_input(c, leaving) for n, c in t.chains.items()}) for t in tables]
    for drop in drops(late, forwarded):
        # Docker's manual has users match the first port with --ctorigdstport, which is not judged.
        if drop.certain or (drop.rule and str(packet.port) in drop.rule.text.split()):
            # The engine moves its jump to the users' chain back to the top, above any remedy.
            users = drop.rule and drop.rule.text.startswith(f"-A {USERS} ")
            chain = drop.table.chains[USERS] if users else drop.chain
            # Without its path the remedy is no `ufw allow`, which is for the host's own ports.
            yield replace(drop, chain=chain, path=()), forwarded


def _as_input(chain: Chain, leaving: Packet) -> Chain:
    """The chain for `drops`, which follows packets to the host itself."""
    rules = (replace(r, conditions=tuple(_settled(c, leaving) for c in r.conditions)) for r in chain.rules)
    return replace(chain, hook="input" if chain.hook == "forward" else "", rules=tuple(rules))


def _settled(condition: Condition, leaving: Packet) -> Condition:
    if condition.what is What.OUT_OF:
        holds = condition.holds(leaving)
        return {True: ALWAYS, False: NEVER, None: UNKNOWN}[holds]
    if condition.what is What.STATE and "dnat" in condition.names:
        return NEVER if condition.negated else ALWAYS
    return UNKNOWN if condition.what is What.DESTINATION else condition
