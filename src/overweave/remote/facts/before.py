"""The record of what a host had before Overweave, so that it can be restored."""

from __future__ import annotations

import json

from overweave.core.command import Result, query, query_file
from overweave.core.frozen import frozen

from .question import asks, success_of

FOLDER = "/var/lib/overweave"
PATH = f"{FOLDER}/before.json"

REJOIN = f"{FOLDER}/rejoin.json"
"""A host has this file while it leaves its swarm and joins it again with another address."""
MOVE = f"{FOLDER}/move.json"
"""This file exists while the host moves from a cluster store to a swarm: see `hosts.migrate`."""


@frozen
class Before:
    """The names of the networks and the tags of the images that the host had. ``drop_in_folder``: the folder
    for drop-ins of docker.service existed. ``swarm``: the engine was in a swarm."""

    networks: frozenset[str]
    images: frozenset[str]
    drop_in_folder: bool
    swarm: bool = False

    def text(self) -> str:
        return json.dumps(
            {
                "networks": sorted(self.networks),
                "images": sorted(self.images),
                "drop_in_folder": self.drop_in_folder,
            }
            | ({"swarm": True} if self.swarm else {})
        )


@asks(query_file('cat "$1"', PATH))
def question(result: Result) -> Before | None:
    """None without a record that can be read. Then it is unknown what Overweave brought to the host."""
    try:
        raw = json.loads(result.stdout)
        networks, images = frozenset(raw["networks"]), frozenset(raw["images"])
        if all(isinstance(name, str) for name in networks | images):
            return Before(networks, images, bool(raw["drop_in_folder"]), raw.get("swarm") is True)
    except (ValueError, KeyError, TypeError, RecursionError):
        pass
    return None


MOVING = success_of(query("test", "-e", MOVE))
"""Whether the host is moving from a cluster store to a swarm."""
REJOINING = success_of(query("test", "-e", REJOIN))
