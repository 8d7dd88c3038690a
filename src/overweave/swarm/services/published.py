"""Which firewall rule drops a call to a published port. Pure.

The engine rewrites the destination of such a call and forwards it to a bridge. So it never meets the rules
for the host's own ports, and meets those for forwarded packets instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from overweave.remote.firewall.judge import Dropped, drops
from overweave.remote.firewall.rules import ALWAYS, NEVER, UNKNOWN, Chain, Condition, Packet, Table, What
from overweave.remote.steps.networks import GATEWAY_BRIDGE

USERS = "DOCKER-USER"


def drops_published(tables: Sequence[Table], packet: Packet, inner: int) -> Iterator[tuple[Dropped, Packet]]:
    """Each drop, with the packet as the rule sees it. ``inner`` is its port once it is rewritten."""
    early = [replace(t, chains={n: c for n, c in t.chains.items() if c.hook != "input"}) for t in tables]
    yield from ((drop, packet) for drop in drops(early, packet) if drop.certain)
    forwarded = replace(packet, port=inner)
    late = [replace(t, chains={n: _as_input(c, packet) for n, c in t.chains.items()}) for t in tables]
    for drop in drops(late, forwarded):
        # Docker's manual has users match the first port with --ctorigdstport, which is not judged.
        if drop.certain or (drop.rule and str(packet.port) in drop.rule.text.split()):
            # The engine moves its jump to the users' chain back to the top, above any remedy.
            users = drop.rule and drop.rule.text.startswith(f"-A {USERS} ")
            chain = drop.table.chains[USERS] if users else drop.chain
            # Without its path the remedy is no `ufw allow`, which is for the host's own ports.
            yield replace(drop, chain=chain, path=()), forwarded


def _as_input(chain: Chain, packet: Packet) -> Chain:
    """The chain for `drops`, which follows packets to the host itself."""
    rules = (replace(r, conditions=tuple(_settled(c, packet) for c in r.conditions)) for r in chain.rules)
    return replace(chain, hook="input" if chain.hook == "forward" else "", rules=tuple(rules))


def _settled(condition: Condition, packet: Packet) -> Condition:
    if condition.what is What.OUT_OF:
        holds = condition.holds(replace(packet, interface=GATEWAY_BRIDGE, outgoing=True))
        return {True: ALWAYS, False: NEVER, None: UNKNOWN}[holds]
    if condition.what is What.STATE and "dnat" in condition.names:
        return NEVER if condition.negated else ALWAYS
    return UNKNOWN if condition.what is What.DESTINATION else condition
