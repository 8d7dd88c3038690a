"""The address under which a host takes part in a network."""

from __future__ import annotations

from dataclasses import field

from overweave.core.frozen import frozen

ENGINE_PORT = 2376
"""The port in an engine's name in the store, ``address:port``. Nothing listens on it."""


@frozen
class Advertise:
    """The address that a host advertises to the other hosts, with its interface.

    - ``setting``: the value to configure: the interface if the inventory names one, or else the address.
    - ``why``: the reason why this address was chosen.
    """

    interface: str
    address: str
    mtu: int
    setting: str
    why: str = field(default="", compare=False)

    @property
    def flag(self) -> str:
        """The value for the engine's ``--cluster-advertise``."""
        return f"{self.setting}:{ENGINE_PORT}"

    @property
    def node(self) -> str:
        """The engine's name in the cluster store."""
        return f"{self.address}:{ENGINE_PORT}"
