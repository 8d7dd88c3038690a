"""Which firewall rule drops a call to a published port. Pure.

The engine rewrites the destination of such a call and forwards it to a bridge. So it never meets the rules
for the host's own ports, and meets those for forwarded packets instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from overweave.remote.firewall.judge import Dropped, drops
from overweave.remote.firewall.rules import Packet, Table
from overweave.remote.steps.networks import GATEWAY_BRIDGE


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
    yield from (
        (drop, packet) for drop in drops(tables, packet) if drop.certain and drop.chain.hook != "input"
    )
    forwarded = replace(packet, port=to.target or to.port, forwarded_to=to.bridge, dnat=True)
    for drop in drops(tables, forwarded):
        # Docker's manual has users match the first port with --ctorigdstport, which is not judged.
        if drop.certain or (drop.rule and str(packet.port) in drop.rule.text.split()):
            yield drop, forwarded
