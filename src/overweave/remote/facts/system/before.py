"""The record of what a host had before Overweave, so that it can be restored."""

from __future__ import annotations

import json

from overweave.core.command import CommandResult, query, query_file
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import define_question, make_success_question

FOLDER = "/var/lib/overweave"
PATH = f"{FOLDER}/before.json"

REJOIN_FILE = f"{FOLDER}/rejoin.json"
"""A host has this file while it leaves its swarm and joins it again with another address."""
MIGRATION_FILE = f"{FOLDER}/move.json"
"""This file exists while the host moves from a cluster store to a swarm: see `hosts.migrate`."""


@frozen
class Before:
    """The record of what a host had before its first deployment.

    - ``networks``: the names of its Docker networks.
    - ``images``: the tags of its images.
    - ``drop_in_folder``: whether the folder for drop-ins of docker.service existed.
    - ``swarm``: whether the engine was in a swarm.
    """

    networks: frozenset[str]
    images: frozenset[str]
    drop_in_folder: bool
    swarm: bool = False

    def text(self) -> str:
        """Serialize the record as JSON."""
        return json.dumps(
            {
                "networks": sorted(self.networks),
                "images": sorted(self.images),
                "drop_in_folder": self.drop_in_folder,
            }
            | ({"swarm": True} if self.swarm else {})
        )


@define_question(query_file('cat "$1"', PATH))
def question(result: CommandResult) -> Before | None:
    """Read the record of what the host had before its first deployment.

    The result is None without a readable record. It is then unknown what Overweave brought to the host.
    """
    try:
        raw = json.loads(result.stdout)
        networks, images = frozenset(raw["networks"]), frozenset(raw["images"])
        if all(isinstance(name, str) for name in networks | images):
            return Before(networks, images, bool(raw["drop_in_folder"]), raw.get("swarm") is True)
    except (ValueError, KeyError, TypeError, RecursionError):
        pass
    return None


MOVING = make_success_question(query("test", "-e", MIGRATION_FILE))
"""Whether the host is moving from a cluster store to a swarm."""
REJOINING = make_success_question(query("test", "-e", REJOIN_FILE))
