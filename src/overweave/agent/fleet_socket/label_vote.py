"""Chooses one set of labels for each service of `up`, whose replicas differ while it is updated.

A proxy drops a route that two containers define differently. The other replicas are left out, and not shown
with the chosen labels: those may name a port or a path that only one release has.
"""

from __future__ import annotations

from collections import Counter

from overweave.agent.model.shared_containers import SharedContainer, is_started_by_up

DESCRIPTIVE_PREFIXES = (
    "com.docker.",
    "desktop.docker.io/",
    "io.overweave.",
    "org.label-schema.",
    "org.opencontainers.",
)
"""These labels differ between any two releases, and configure no proxy."""


class LabelVote:
    """The replicas of one service, by host and ID. The labels that most serving ones have win, so at least
    half of them get requests. A tie changes nothing, so a release that fails early never shows."""

    def __init__(self) -> None:
        self.replicas: dict[tuple[str, str], SharedContainer] = {}
        self.outvoted: set[tuple[str, str]] = set()
        self._labels: dict[tuple[str, str], frozenset[tuple[str, str]]] = {}
        self._chosen: frozenset[tuple[str, str]] | None = None

    def replace_replica(self, key: tuple[str, str], new: SharedContainer | None) -> set[tuple[str, str]]:
        """Add, change or remove a replica, and return those that are now outvoted or no longer so."""
        if new:
            self.replicas[key] = new
            self._labels[key] = frozenset(
                label for label in new.labels.items() if not label[0].startswith(DESCRIPTIVE_PREFIXES)
            )
        else:
            del self.replicas[key], self._labels[key]
        before, self.outvoted = self.outvoted, self._find_outvoted()
        return before ^ self.outvoted

    def _find_outvoted(self) -> set[tuple[str, str]]:
        shown = [key for key, replica in self.replicas.items() if not replica.is_stopping]
        serving = [key for key in shown if _is_serving(self.replicas[key])]
        votes = Counter(self._labels[key] for key in serving or shown)
        self._chosen = max(votes, key=lambda labels: (votes[labels], labels == self._chosen), default=None)
        # By hand, each host may run a project of the same name with labels of its own.
        if not any(is_started_by_up(replica.labels) for replica in self.replicas.values()):
            return set()
        return {key for key in shown if self._labels[key] != self._chosen}


def _is_serving(replica: SharedContainer) -> bool:
    return replica.state == "running" and replica.health in ("", "healthy")
