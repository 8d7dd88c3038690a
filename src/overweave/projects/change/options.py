"""What the user has said about a run of `up` or `rollback`."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.core.model import Host
from overweave.projects.data.choices import Choices
from overweave.projects.releases.history import Target

DRAIN_SECONDS = 5.0


@frozen
class UpOptions:
    """The run begins at ``time``, and is that of ``who``. All mappings are by project.

    - ``forced``: the services that are recreated even if nothing has changed.
    - ``kept_releases``: 0 keeps the number that the hosts have.
    - ``targets``: the versions to which the run returns. It ``undoes`` a run that has just failed.
    - ``typed``: the services that the command line places, and not the inventory.
    - ``undrained``: a drained host to which the run brings services back.
    - ``away``: the hosts that the run skips, by name.
    """

    choices: Mapping[str, Choices] = field(default_factory=dict)
    pull: bool = False
    remove_orphans: bool = False
    seconds: float = 600
    who: str = ""
    time: float = 0
    drain: float = DRAIN_SECONDS
    forced: Mapping[str, Collection[str]] = field(default_factory=dict)
    kept_releases: int = 0
    targets: Mapping[str, Target] = field(default_factory=dict)
    undoes: bool = False
    typed: Mapping[str, Collection[str]] = field(default_factory=dict)
    undrained: str = ""
    away: Mapping[str, Host] = field(default_factory=dict)
