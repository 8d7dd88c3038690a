"""Steps on the gossip of engines, and the health gate."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.frozen import frozen

from .base import BaseStep, abbreviate_names
from .remedy import Phase, Remedy

GOSSIP_SECONDS = 45.0


@frozen
class JoinGossip(BaseStep):
    """A plan step that joins the Docker engines into one gossip cluster, and waits until each lists all
    the others. ``addresses`` are the engines' gossip addresses by host."""

    addresses: Mapping[str, str] = field(repr=False)

    def __str__(self) -> str:
        return f"wait until the {len(self.addresses)} engines see each other by gossip"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.GOSSIP, "all")


@frozen
class PassGate(BaseStep):
    """A plan step that checks the health of ``hosts`` after a Docker restart. Their pending changes are
    committed if the check passes, and rolled back if it fails.

    - ``nodes``: by host, the name under which its engine must be registered in the cluster store.
    - ``gossip``: by host, the addresses of the engines that must see each other by gossip.
    - ``containers``: by host, the containers that ran before the restart and must run again.
    - ``started``: if True, a container that does not start is reported without failing the check.
    - ``prove``: whether to test container connectivity between every two of ``hosts``, if the overlay
      exists.
    - ``later``: the hosts whose changes stay uncommitted until the whole plan is done.
    """

    hosts: tuple[str, ...]
    nodes: Mapping[str, str] = field(repr=False)
    gossip: Mapping[str, str] = field(repr=False)
    containers: Mapping[str, tuple[str, ...]] = field(repr=False)
    prove: bool = False
    started: bool = False
    later: tuple[str, ...] = ()
    is_announced = True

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
class ProvePairs(BaseStep):
    """A plan step that tests container connectivity between every two of ``hosts``. Unlike the health check
    `PassGate`, it does not commit pending changes."""

    hosts: tuple[str, ...]

    def __str__(self) -> str:
        return f"test the pairs of {abbreviate_names(self.hosts)}"
