"""Versions of Docker, as numbers that can be compared."""

from __future__ import annotations

import re

FIRST_FOR_ROUTED = (20, 10)
"""The oldest engine that a routed network is tested with."""
FIRST_WITHOUT_A_STORE = (22, 6)
"""23.0, by the name of its betas."""


def version(text: str) -> tuple[int, ...]:
    """``20.10.24+dfsg1`` as (20, 10, 24)."""
    return tuple(int(part) for part in re.findall(r"\d+", text.split("+")[0].split("-")[0])[:3])
