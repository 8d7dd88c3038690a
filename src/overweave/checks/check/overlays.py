"""The namespaces of the hosts' overlays, in which `check` looks for the cause of a failed probe."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field

from overweave.agent.model.records import Endpoint
from overweave.core.frozen import frozen
from overweave.fleet.session import Session
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.net import overlay_namespaces
from overweave.remote.facts.net.overlay_namespaces import OverlayMount


@frozen
class OverlayPaths:
    """The overlays' namespaces that were found, by host, the newest last."""

    mounts: Mapping[str, Sequence[OverlayMount]] = field(default_factory=dict)

    def list_paths(self, host: str) -> list[str]:
        return [mount.path for mount in self.mounts.get(host, ())]

    def find_path(self, host: str, end: Endpoint) -> str | None:
        """Return where a host has the namespace of the endpoint's network; None if it was not found."""
        return next(
            (m.path for m in reversed(self.mounts.get(host, ())) if m.belongs_to(end.network_id)), None
        )


def locate_overlays(session: Session, hosts: Iterable[str]) -> OverlayPaths:
    """Ask the hosts for their overlays' namespaces. One that does not answer has none."""
    question = overlay_namespaces.question
    return OverlayPaths(
        session.each(hosts, lambda host: ask_all(session.hosts[host], question)[question]).values
    )
