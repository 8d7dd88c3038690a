"""The settings of the hosts that probe for `fab watch`, from the facts of hosts as these become known."""

from __future__ import annotations

import threading
import time

from overweave.agent.records import Settings
from overweave.core.errors import OverweaveError
from overweave.core.model import Fleet
from overweave.overlay.check.settings import settings_of
from overweave.overlay.interface.lookup import with_backend
from overweave.overlay.tunnel.interface import resolve_tunnel
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

WAIT_SECONDS = 30
"""How long the first rounds wait for the facts of a slow host."""


class Directory:
    """Any thread may use it. It is ``needed`` once a host has no monitor; until then nobody gathers facts."""

    def __init__(self, fleet: Fleet) -> None:
        self.needed = False
        self._fleet, self._lock = fleet, threading.Lock()
        self._awaited, self._deadline = set(fleet.names), 0.0
        self._hosts: dict[str, HostFacts] = {}
        self._settings: dict[str, Settings] | None = None

    def need(self) -> None:
        if not self.needed:
            self._deadline, self.needed = time.monotonic() + WAIT_SECONDS, True

    def enter(self, host: HostFacts) -> None:
        with self._lock:
            self._hosts[host.name], self._settings = host, None
            self._awaited.discard(host.name)

    def leave(self, name: str) -> None:
        """Don't wait for a host's facts. Those that it has given stay."""
        with self._lock:
            self._awaited.discard(name)

    def settings(self, name: str) -> Settings | str | None:
        """A host's settings, or why it has none; None while the facts of others are awaited."""
        with self._lock:
            if self._awaited and time.monotonic() < self._deadline:
                return None
            if self._settings is None:
                try:
                    fleet = with_backend(self._fleet.only(self._hosts), self._hosts)
                    self._settings = settings_of(FleetFacts(resolve_tunnel(fleet, self._hosts), self._hosts))
                except OverweaveError as e:
                    return e.message
            return self._settings.get(name, "it has no address to advertise: `fab preflight` says why")
