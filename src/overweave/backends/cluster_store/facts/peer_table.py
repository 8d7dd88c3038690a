"""Where an engine believes containers to be, as far as its journal shows that. Pure.

An engine has a set of entries for each address, and no call shows them. But it logs the set whenever an entry
is added to one that is not empty, or removed from one that does not become empty (libnetwork, peerdb.go).
"""

from __future__ import annotations

import re

from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import normalize_ipv4

MAX_LINE_LENGTH = 4000
"""How many characters of a line are read."""
_PEER_SET_KEY = re.compile(r"peerDb(?:Add|Delete) transient condition - Key:([0-9.]{7,15}) ([0-9a-f:]{17}) ")
_ENTRY = re.compile(r"\{(dummy|[0-9a-f]{64}) ([0-9.]{7,15}) \d{1,2} 32 (true|false)\}")


@frozen
class PeerDbEntry:
    """An entry of libnetwork's peer database, which places an endpoint at a VTEP.

    ``local`` is true for the entry of one of this engine's containers, made when the container joined.
    """

    endpoint: str
    vtep: str
    local: bool


def parse_peer_table(journal: str) -> dict[tuple[str, str], tuple[PeerDbEntry, ...]]:
    """Return the latest entries of libnetwork's peer database in Docker's log, by container address and
    MAC.

    A key with a single entry may be stale, because Docker does not log the removal of a key's last entry.
    """
    table = {}
    for line in journal.splitlines():
        if (key := _PEER_SET_KEY.search(line, 0, MAX_LINE_LENGTH)) and normalize_ipv4(key[1]):
            entries = sorted(_ENTRY.findall(line, key.end(), MAX_LINE_LENGTH))
            table[key[1], key[2]] = tuple(
                PeerDbEntry(endpoint, vtep, local == "true")
                for endpoint, vtep, local in entries
                if normalize_ipv4(vtep)
            )
    return table
