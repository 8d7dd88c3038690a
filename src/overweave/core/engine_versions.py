"""Versions of Docker, as numbers that can be compared."""

from __future__ import annotations

import re

MIN_VERSION_FOR_ROUTED = (20, 10)
"""The oldest engine that a routed network is tested with."""
FIRST_WITHOUT_A_STORE = (22, 6)
"""The first Docker without support for a cluster store: 23.0, whose betas were numbered 22.06."""
FIRST_WITH_ENGINE_ID_FILE = (22, 6)
"""The first Docker that keeps its ID in the file engine-id of its data root: 23.0 (moby/moby#43555)."""
FIRST_HARMED_BY_RELOAD, FIRST_RELOADING_ADDRESSES = (28,), (29, 3)
"""Between them, a reload loses the engine's addresses, and no container with `host-gateway` starts until it
restarts (moby/moby#52060)."""
FIRST_WITH_NFTABLES, FIRST_SWARM_WITH_NFTABLES = (29,), (29, 10)
"""Between them, an engine with the firewall backend nftables refuses swarm mode."""
NEWEST_TESTED = (29, 10)
"""The newest series of Docker on which the lab tests have run."""


def parse_docker_version(text: str) -> tuple[int, ...]:
    """Return the numbers of a version: (20, 10, 24) for ``20.10.24+dfsg1``."""
    return tuple(int(part) for part in re.findall(r"\d+", text.split("+")[0].split("-")[0])[:3])
