"""Makes names of containers from names that users chose for hosts and networks. Pure."""

from __future__ import annotations

import re
import unicodedata
from hashlib import sha256

VALID_CONTAINER_NAME = re.compile(r"(?=.{2,253}$)[A-Za-z0-9][A-Za-z0-9_-]{0,62}(\.[A-Za-z0-9_-]{1,63})*")
"""Matches what Docker accepts as a container's name, and DNS as a name: it has labels of up to 63 characters
between its dots."""
VALID_SWARM_NETWORK_NAME = re.compile(r"(?=.{1,63}$)[A-Za-z0-9]([A-Za-z0-9_-]*[A-Za-z0-9])?")
SWARM_NAME_RULE = (
    "a swarm's networks have names of letters, digits, '-' and '_', which end with a letter or a digit"
)
HEAD_LENGTH, TAIL_LENGTH, DIGEST_LENGTH = 26, 23, 12
"""How many characters stay of a name that is too long: most hosts differ at the end. With a digest and two
hyphens they make one label."""


def make_valid_name(name: str) -> str:
    """Return a name that a container can have, and by which others can find it in Docker's DNS.

    A valid name is returned unchanged. Any other becomes a similar name that ends with a digest of the
    original, so that different names stay different.
    """
    if VALID_CONTAINER_NAME.fullmatch(name):
        return name
    # On some systems, what people type has its accents as characters of their own.
    digest = sha256(unicodedata.normalize("NFC", name).encode()).hexdigest()[:DIGEST_LENGTH]
    unaccented = "".join(c for c in unicodedata.normalize("NFKD", name) if not unicodedata.combining(c))
    readable = re.sub(r"[^A-Za-z0-9_]+", "-", unaccented).strip("-_")
    if len(readable) > HEAD_LENGTH + 1 + TAIL_LENGTH:
        readable = f"{readable[:HEAD_LENGTH].rstrip('-_')}-{readable[-TAIL_LENGTH:].lstrip('-_')}"
    return f"{readable}-{digest}" if readable else digest


def is_valid_swarm_name(network: str) -> bool:
    """Whether a swarm accepts a network with this name. Unlike standalone engines, it allows no dots."""
    return VALID_SWARM_NETWORK_NAME.fullmatch(network) is not None


def make_container_name(prefix: str, host: str) -> str:
    """Return ``PREFIX-HOST`` as a valid container name. If ``host`` is an IPv6 address, its colons become
    hyphens."""
    return make_valid_name(f"{prefix}-{host.replace(':', '-')}")


def may_begin_an_id(name: str) -> bool:
    """Return whether a network's name is at risk of matching the beginning of some network's ID, which Docker
    tries if it knows no such name. IDs are hexadecimal, or of base 36 in a swarm."""
    return re.fullmatch(r"[a-z0-9]{1,6}", name) is not None


ALL_SERVICES = "*"
"""Stands for each service in --move-data."""
