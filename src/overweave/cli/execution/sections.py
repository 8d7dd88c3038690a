"""The headings under which tasks are listed."""

from __future__ import annotations

from enum import StrEnum


class Section(StrEnum):
    """The headings of ``--list``, in their order."""

    START = "Start here"
    PROJECTS = "Compose projects"
    INSPECT = "See what is there"
    CHANGE = "Change the overlay"
    TUNNEL = "Encrypted tunnel"
    INVENTORY = "Inventory"
    SWARM = "Swarm"
    STORE = "Store of engines up to Docker 20.10"
    RUNBOOKS = "Runbooks"
    LAB = "Lab on this machine"
    OTHERS = "Your own"
