"""How a backend or a data path describes a port that it needs."""

from __future__ import annotations

from overweave.core.frozen import frozen
from overweave.remote.facts.between.report import Port


@frozen
class RequiredPort:
    """A port that all other hosts have to reach.

    It is needed on every host if ``everywhere``, else on those with the store or a manager. ``owners`` names
    the processes that may hold it. ``matters`` says what breaks without it; if it is not ``vital``, nothing
    does yet. ``local`` means that the program also listens on loopback. ``reached`` is False if only the host
    itself uses the port.
    """

    port: Port
    owners: frozenset[str]
    matters: str
    everywhere: bool = False
    vital: bool = True
    local: bool = False
    reached: bool = True
