"""What the hosts know of each other before there is a tunnel between them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.frozen import frozen


@frozen
class Survey:
    """How packets get from host to host, at the port of the tunnel that is to be.

    - ``reached`` has the HOST:PORT at which the first of two hosts reached the second one.
    - ``unmeasured`` says why hosts did not take part.
    - ``uninstallable`` has the hosts whose package manager does not get what the tunnel needs, and its words.
    - ``unresolved`` has the names of endpoints that a host can't look up.
    """

    reached: Mapping[tuple[str, str], str]
    unmeasured: Mapping[str, str] = field(default_factory=dict)
    uninstallable: Mapping[str, str] = field(default_factory=dict)
    unresolved: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
