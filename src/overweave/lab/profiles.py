"""Profiles make a lab host like one that people really have. `--like` names them."""

from __future__ import annotations

from collections.abc import Sequence
from math import lcm

from overweave.core.errors import UsageError

from .recipe import get_variant

SYSTEMS = ("debian", "ubuntu", "rhel")
"""The distribution profiles, of which a host has one. The first is the default."""

PROFILE_NAMES = (*SYSTEMS, "cloud", "fresh")

PROFILE_ENGINE = "28"
"""The only engine whose Debian suite has packages for all the programs that the profiles need."""

DISK_PROFILES = frozenset({"ubuntu", "rhel", "fresh"})
"""The profiles that change a host's programs, and so need `PROFILE_ENGINE`."""


def parse_profiles(text: str) -> frozenset[str]:
    """Parse which kinds of system a lab host imitates, from text such as ``ubuntu+cloud``. Raises
    `UsageError` for unknown or conflicting profiles."""
    names = frozenset(name.strip() for name in text.split("+"))
    if unknown := sorted(names - {*PROFILE_NAMES}):
        raise UsageError(
            f"there is no profile '{unknown[0]}' for lab hosts",
            hint=f"choose from {', '.join(PROFILE_NAMES)}; join those of one host with +, "
            "as in ubuntu+cloud,rhel",
        )
    if len(systems := [name for name in SYSTEMS if name in names]) > 1:
        raise UsageError(
            f"a host can't be like {' and '.join(systems)} at once",
            hint=f"separate them with commas, and hosts take them in turn: --like {','.join(systems)}",
        )
    return names - {"debian"}


def format_profiles(profiles: frozenset[str]) -> str:
    """Join a lab host's profiles into text such as ``ubuntu+cloud``, or ``debian`` for none. `parse_profiles`
    reads it back."""
    return "+".join(name for name in PROFILE_NAMES if name in profiles) or "debian"


def check_engines(like: Sequence[str], engines: Sequence[str]) -> None:
    """Raise `UsageError` if a lab host would get a Docker variant that does not support the system that it
    imitates.

    ``like`` (such as ``ubuntu`` or ``rhel``) and ``engines`` are assigned round-robin. Hosts that may be
    added later are checked, too.
    """
    for index in range(lcm(len(like), len(engines))):
        disk_profiles, engine = (
            parse_profiles(like[index % len(like)]) & DISK_PROFILES,
            engines[index % len(engines)],
        )
        if disk_profiles and get_variant(engine) != PROFILE_ENGINE:
            raise UsageError(
                f"host{index + 1} can't be like {format_profiles(disk_profiles)} with the engine {engine}",
                hint=f"leave --engine out, or give that host the engine {PROFILE_ENGINE}",
            )
