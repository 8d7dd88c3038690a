"""The settings of the hosts that probe for `overweave watch`, from the facts of hosts as these become
known."""

from __future__ import annotations

import threading
import time

from overweave.agent.model.probe_messages import ProbeSettings
from overweave.core.errors import OverweaveError
from overweave.core.model import Fleet
from overweave.fleet.interface.lookup import with_backend
from overweave.network.underlay.tunnel_interface import resolve_tunnel
from overweave.network.units.agent_settings import build_agent_settings
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

FACTS_WAIT_SECONDS = 30
"""How long the first rounds wait for the facts of a slow host."""


class ProbeSettingsRegistry:
    """Collects each host's `HostFacts`, and derives the settings with which `overweave watch` probes from
    hosts that have no monitoring service. Thread-safe.

    ``needed`` becomes true when the first such host is found. Until then, no facts are gathered.
    """

    def __init__(self, fleet: Fleet) -> None:
        self.needed = False
        self._fleet, self._lock = fleet, threading.Lock()
        self._awaited, self._deadline = set(fleet.names), 0.0
        self._hosts: dict[str, HostFacts] = {}
        self._settings: dict[str, ProbeSettings] | None = None

    def request_facts(self) -> None:
        """Signal that every host's facts should now be gathered, and start the deadline for waiting for
        them."""
        if not self.needed:
            self._deadline, self.needed = time.monotonic() + FACTS_WAIT_SECONDS, True

    def add_host_facts(self, host: HostFacts) -> None:
        """Store a host's facts, so that the settings are derived again."""
        with self._lock:
            self._hosts[host.name], self._settings = host, None
            self._awaited.discard(host.name)

    def leave(self, name: str) -> None:
        """Stop waiting for a host's facts. Those that it has already given stay."""
        with self._lock:
            self._awaited.discard(name)

    def get_settings(self, name: str) -> ProbeSettings | str | None:
        """Return a host's probe settings, or the reason why it has none; None while the facts of others are
        awaited."""
        with self._lock:
            if self._awaited and time.monotonic() < self._deadline:
                return None
            if self._settings is None:
                try:
                    fleet = with_backend(self._fleet.only(self._hosts), self._hosts)
                    self._settings = build_agent_settings(
                        FleetFacts(resolve_tunnel(fleet, self._hosts), self._hosts)
                    )
                except OverweaveError as e:
                    return e.message
            return self._settings.get(name, "it has no address to advertise: `overweave preflight` says why")
