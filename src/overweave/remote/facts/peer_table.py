"""Where an engine believes containers to be, as far as its journal shows that. Pure.

An engine has a set of entries for each address, and no call shows them. But it logs the set whenever an entry
is added to one that is not empty, or removed from one that does not become empty (libnetwork, peerdb.go).
"""

from __future__ import annotations

import re

from overweave.core.frozen import frozen

from .parsing import ipv4

LINE = 4000
"""How many characters of a line are read."""
_SET = re.compile(r"peerDb(?:Add|Delete) transient condition - Key:([0-9.]{7,15}) ([0-9a-f:]{17}) ")
_ENTRY = re.compile(r"\{(dummy|[0-9a-f]{64}) ([0-9.]{7,15}) \d{1,2} 32 (true|false)\}")


@frozen
class Peer:
    """``local``: the entry is that of a container of this engine, made when it joined."""

    endpoint: str
    vtep: str
    local: bool


def parse_peer_table(journal: str) -> dict[tuple[str, str], tuple[Peer, ...]]:
    """The last logged entries by address and MAC. A set of one entry may be empty by now."""
    table = {}
    for line in journal.splitlines():
        if (key := _SET.search(line, 0, LINE)) and ipv4(key[1]):
            entries = sorted(_ENTRY.findall(line, key.end(), LINE))
            table[key[1], key[2]] = tuple(
                Peer(endpoint, vtep, local == "true") for endpoint, vtep, local in entries if ipv4(vtep)
            )
    return table
