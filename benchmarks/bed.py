"""Lab hosts for a measurement, fresh and quiet."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from overweave.core.model import Fleet
from overweave.inventory import load
from overweave.lab import Lab, LabHost, faults
from overweave.lab.recipe import DEFAULT_ENGINE

NAME, SUBNET = "bench", "10.98.0.0/24"
SETTLE = 3
"""Seconds after boot, so that what a host still starts does not weigh on whoever comes first."""


@contextlib.contextmanager
def hosts(
    count: int,
    subnet: str,
    engine: str = DEFAULT_ENGINE,
    delay: float = 0,
    prepare: Callable[[LabHost], None] | None = None,
) -> Iterator[tuple[Fleet, Path]]:
    """``count`` hosts that were just booted, and the file of their inventory. Every packet that one of them
    sends is late by ``delay`` milliseconds."""
    lab = Lab.up(NAME, count, subnet=subnet, engines=(engine,))
    try:
        file = lab.spec.folder / "inventory.yml"
        lab.write_inventory(file)
        for host in lab.hosts:
            if prepare:
                prepare(host)
            if delay:
                faults.apply_netem(host, delay_ms=delay)
        time.sleep(SETTLE)
        yield load.load_fleet(file), file
    finally:
        lab.down()


def is_taken() -> bool:
    return NAME in {lab.name for lab in Lab.all()}
