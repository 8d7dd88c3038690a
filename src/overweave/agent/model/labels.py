"""The labels, names and paths by which the programs on a host know what is Overweave's."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    pass


PROBE_LABEL = "io.overweave.probe"
"""The label of the containers that a proof starts for a moment."""
LOCK_PATH = "/run/overweave/lock"
"""A run that changes a host has this file to itself."""
ANCHOR_PREFIX = "overweave-anchor-"
ROUTED_LABEL = "io.overweave.routed"
"""The label of each host's bridge of a routed network. Its value is the range."""
SWARM_TASK_LABEL = "com.docker.swarm.task.id"
"""The label of a container that a swarm created. The swarm replaces it by itself, and an old one that is
started again would run beside the new one."""
HOLD_TABLES = "overweave.holds."
"""How the names of the nftables tables begin that make callers wait."""
