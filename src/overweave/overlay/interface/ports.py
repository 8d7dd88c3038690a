"""How a backend or a data path describes a port that it needs."""

from __future__ import annotations

from overweave.core.frozen import frozen
from overweave.remote.facts.between.report import Port


@frozen
class Need:
    """A port that all other hosts have to reach: on every host if ``everywhere``, else on those with the
    store or a manager. ``matters`` says what breaks without it; if it is not ``vital``, nothing does yet.

    ``local``: the program also listens on loopback. ``reached``: False if only the host itself uses the port.
    """

    port: Port
    owners: frozenset[str]
    matters: str
    everywhere: bool = False
    vital: bool = True
    local: bool = False
    reached: bool = True
