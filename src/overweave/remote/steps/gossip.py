"""Steps on the gossip of engines, and the health gate."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.remote.gossip.exchange import PORT, DepartedEndpoint, announce_departed_endpoints

from .base import BaseStep, Removal, abbreviate_names
from .context import StepContext

GOSSIP_SECONDS = 45.0


@frozen
class JoinGossip(BaseStep):
    """Make every engine see all others. ``addresses`` are the gossip addresses by host."""

    addresses: Mapping[str, str] = field(repr=False)

    def __str__(self) -> str:
        return f"wait until the {len(self.addresses)} engines see each other by gossip"


@frozen
class PassGate(BaseStep):
    """The health gate: hosts whose engines restarted must work again, or their changes are rolled back.

    - ``nodes``: the name under which each host's engine must be registered in the store
    - ``gossip``: the addresses of all engines that must see each other
    - ``containers``: those that ran on each host before, and must run again
    - ``started``: one of these that does not start is reported, but does not fail the gate
    - ``prove``: test all pairs of these hosts, if the network exists
    - ``later``: hosts whose changes can still be rolled back until the whole plan is done
    """

    hosts: tuple[str, ...]
    nodes: Mapping[str, str] = field(repr=False)
    gossip: Mapping[str, str] = field(repr=False)
    containers: Mapping[str, tuple[str, ...]] = field(repr=False)
    prove: bool = False
    started: bool = False
    later: tuple[str, ...] = ()

    def __str__(self) -> str:
        parts = ["engine running"]
        if self.nodes:
            parts.append("registered in the store")
        if self.gossip:
            parts.append("gossip complete")
        if any(self.containers.values()):
            parts.append("containers running")
        if self.prove:
            parts.append("pairs tested")
        return f"health gate of {', '.join(self.hosts)}: {', '.join(parts)}"


@frozen
class AnnounceLeft(Removal):
    """Tell a host's engine, whose gossip is at ``address``, that containers are gone. Their own engine can't:
    it is gone, too."""

    address: str
    gone: tuple[DepartedEndpoint, ...] = field(repr=False)

    def __str__(self) -> str:
        who = abbreviate_names(left.address for left in self.gone)
        return f"tell the engine that {who} at {self.gone[0].vtep} {'are' if self.gone[1:] else 'is'} gone"

    def run(self, context: StepContext) -> None:
        """Send the host's engine gossip "leave" events for the containers of an engine that is gone."""
        announce_departed_endpoints(lambda: context.writers[self.host].stream(self.address, PORT), self.gone)


@frozen
class ProvePairs(BaseStep):
    """A plan step that tests container connectivity between every two of ``hosts``. Unlike the health check
    `PassGate`, it does not commit pending changes."""

    hosts: tuple[str, ...]

    def __str__(self) -> str:
        return f"test the pairs of {abbreviate_names(self.hosts)}"
