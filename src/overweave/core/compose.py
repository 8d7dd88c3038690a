"""A Compose project: where its files are, and what it needs of the fleet. Frozen."""

from __future__ import annotations

from pathlib import Path

from .declared_networks import WantedNetwork
from .frozen import frozen


@frozen
class ComposeSource:
    """The files of one project, and the options with which `docker compose` reads them.

    ``file`` may be a folder. Empty fields leave the choice to Compose's defaults.
    """

    file: Path
    overrides: tuple[Path, ...] = ()
    project: str = ""
    env_files: tuple[Path, ...] = ()
    profiles: tuple[str, ...] = ()


@frozen
class ServiceGroup:
    """Services that must run on the same host, the reasons for that, and the command that starts them."""

    services: tuple[str, ...]
    reasons: tuple[str, ...]
    command: str


@frozen
class ComposeProject:
    """What Overweave takes from a project's files. It holds no environment and no secret.

    - ``networks``: the networks that are to span the fleet.
    - ``external``: the names of the networks that the project expects to exist.
    - ``groups``: all services, each group after those that it depends on.
    - ``notes``: what works differently than on one host.
    """

    name: str
    networks: tuple[WantedNetwork, ...]
    external: tuple[str, ...]
    groups: tuple[ServiceGroup, ...]
    notes: tuple[str, ...]
