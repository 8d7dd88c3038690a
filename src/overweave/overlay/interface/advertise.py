"""The address under which a host takes part in a network."""

from __future__ import annotations

from dataclasses import field

from overweave.core.frozen import frozen

ENGINE_PORT = 2376
"""The port in an engine's name in the store, ``address:port``. Nothing listens on it."""


@frozen
class Advertise:
    """The address that a host advertises. ``setting`` is the interface if the inventory names one, else the
    address. ``why`` is the reason for the choice."""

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
