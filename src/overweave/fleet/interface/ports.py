"""How a backend or a data path describes a port that it needs."""

from __future__ import annotations

from overweave.core.frozen import frozen
from overweave.remote.facts.between.report import Port


@frozen
class RequiredPort:
    """A port that a host needs, and that normally all other hosts have to reach.

    - ``owners``: the names of the processes that may hold the port.
    - ``matters``: a text that says what breaks without the port.
    - ``everywhere``: true if every host needs it; false if only hosts with the cluster store or a swarm
      manager do.
    - ``vital``: false if nothing breaks yet without it.
    - ``local``: whether the program also listens on loopback.
    - ``reached``: false if only the host itself uses the port.
    """

    port: Port
    owners: frozenset[str]
    matters: str
    everywhere: bool = False
    vital: bool = True
    local: bool = False
    reached: bool = True
