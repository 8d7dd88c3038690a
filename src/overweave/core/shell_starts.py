"""Tells that a unit needs no update although it starts its shell directly, as ours once did. Pure.

With SELinux, such a shell gets a domain that logs a denial for each nft, iptables and ip. So our units start
it through env. That is not worth a finding or a restart, and an installed unit gets it with its next change.
"""

from __future__ import annotations

from collections.abc import Mapping


def start_shells_directly(text: str) -> str:
    """Return the text of a unit, or of a script that starts one, as it was written before."""
    return text.replace("/usr/bin/env sh ", "/bin/sh ")


def is_as_wanted(installed: str, wanted: str) -> bool:
    return installed in (wanted, start_shells_directly(wanted))


def are_as_wanted(installed: Mapping[str, str], wanted: Mapping[str, str]) -> bool:
    """Return whether a unit's files, by path, need no update."""
    return installed.keys() == wanted.keys() and all(is_as_wanted(installed[p], wanted[p]) for p in wanted)
