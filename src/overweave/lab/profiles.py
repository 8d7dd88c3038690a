"""Profiles make a lab host like one that people really have. `--like` names them."""

from __future__ import annotations

from collections.abc import Sequence
from math import lcm

from overweave.core.errors import UsageError

SYSTEMS = ("debian", "ubuntu", "rhel")
"""A host has one of these. Without a profile it is like the first."""

NAMES = (*SYSTEMS, "cloud", "fresh")

ENGINE = "28"
"""Only this engine's suite of Debian packages all the programs of the profiles."""

ON_DISK = frozenset({"ubuntu", "rhel", "fresh"})
"""The profiles that change a host's programs, and so need `ENGINE`."""


def parse(text: str) -> frozenset[str]:
    """The profiles of one host, from ``ubuntu+cloud``. Raises `UsageError` unless a host can have them."""
    names = frozenset(name.strip() for name in text.split("+"))
    if unknown := sorted(names - {*NAMES}):
        raise UsageError(
            f"there is no profile '{unknown[0]}' for lab hosts",
            hint=f"choose from {', '.join(NAMES)}; join those of one host with +, as in ubuntu+cloud,rhel",
        )
    if len(systems := [name for name in SYSTEMS if name in names]) > 1:
        raise UsageError(
            f"a host can't be like {' and '.join(systems)} at once",
            hint=f"separate them with commas, and hosts take them in turn: --like {','.join(systems)}",
        )
    return names - {"debian"}


def spell(profiles: frozenset[str]) -> str:
    """The one spelling that `parse` reads as these profiles."""
    return "+".join(name for name in NAMES if name in profiles) or "debian"


def check_engines(like: Sequence[str], engines: Sequence[str]) -> None:
    """Raises `UsageError` if any host that the lab may get would have a profile that its engine lacks."""
    for turn in range(lcm(len(like), len(engines))):
        needs, engine = parse(like[turn % len(like)]) & ON_DISK, engines[turn % len(engines)]
        if needs and engine != ENGINE:
            raise UsageError(
                f"host{turn + 1} can't be like {spell(needs)} with the engine {engine}",
                hint=f"leave --engine out, or give that host the engine {ENGINE}",
            )
