"""Tells who has chosen a container's address. The boot unit has this file, so a change rewrites it. Pure."""

from __future__ import annotations

import contextlib

from .compose_insides import SERVICE_LABEL

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping
    from typing import Any

ANCHOR_LABEL, HOLD_LABEL = "io.overweave.anchor", "io.overweave.hold"


def list_endpoints(container: Any) -> dict[str, Any]:
    return (container.get("NetworkSettings") or {}).get("Networks") or {}


def get_asked_address(endpoint: Any) -> str:
    """Return the address that a container's next start will ask for; "" for any.

    Only the engine's own file tells that of a running container in a swarm: its API shows an address that the
    swarm has chosen as if the container had asked for it.
    """
    asked = {} if endpoint.get("IPAMOperational") else endpoint.get("IPAMConfig") or {}
    return str(asked.get("IPv4Address") or asked.get("IPv6Address") or "")


def is_our_pin(labels: Mapping[str, str], book: Any, network: str, address: str) -> bool:
    """Return whether `up` has given this address to the container with these labels, as a pin or as a holder.
    ``book`` is that of its project, and may be damaged."""
    with contextlib.suppress(LookupError, TypeError):
        lease = book[network][address]
        if lease["is_pin"] and lease["service"] == labels[SERVICE_LABEL]:
            return True
    return HOLD_LABEL in labels
