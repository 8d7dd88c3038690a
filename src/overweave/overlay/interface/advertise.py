"""The address under which a host takes part in a network."""

from __future__ import annotations

from dataclasses import field

from overweave.core.frozen import frozen

ENGINE_PORT = 2376
"""Nothing listens on it. It is only a part of an engine's name in the store, ``address:port``."""


@frozen
class Advertise:
    """The address that a host advertises. ``setting``: the interface if the inventory names one, else the
    address. ``why`` it is this address."""

    interface: str
    address: str
    mtu: int
    setting: str
    why: str = field(default="", compare=False)

    @property
    def flag(self) -> str:
        return f"{self.setting}:{ENGINE_PORT}"

    @property
    def node(self) -> str:
        return f"{self.address}:{ENGINE_PORT}"
