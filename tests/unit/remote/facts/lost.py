"""A store before it lost its data, and what its hosts remember: captured on three hosts with 20.10.5."""

from __future__ import annotations

import json
from ipaddress import IPv4Network
from pathlib import Path

from overweave.backends.cluster_store.facts.local_overlays import (
    LocalOverlayState,
    OverlaySubnet,
    parse_overlay_connections,
)

CAPTURED = json.loads((Path(__file__).parent / "captured/overlay-in-store.json").read_text())
NETWORK = "ff28f29359865b5e53502c7a5936403aef7aa21a6ce3f1d64ae6b36d69387e93"
ANONYMOUS_ID = "6aece622d47fb1559b1b17630d66ab1aa369afd79e3d6ce775d8d5093abf3fe3"
SEGMENT = OverlaySubnet(IPv4Network("10.211.0.0/16"), "10.211.0.1", 256, 1450)
VTEPS = {"host1": "10.96.2.11", "host2": "10.96.2.12", "host3": "10.96.2.13"}


def load_captured_keys():
    """Return all keys under docker/ as they were before the loss."""
    return {key: value.encode() for key, value in CAPTURED["tree"].items()}


def parse_captured_endpoints(host):
    """Return the overlay endpoints of a host's containers, all of which have an egress gateway."""
    found = CAPTURED["containers"][host]
    outside = frozenset(f"gateway_{c['NetworkSettings']['SandboxID'][:12]}" for c in found)
    anonymous = frozenset({ANONYMOUS_ID})
    return tuple(
        joined
        for c in found
        for joined in parse_overlay_connections(
            c, host, [NETWORK], anonymous_ids=anonymous, egress_gateways=outside
        )
    )


def make_remembered_hosts():
    return {host: LocalOverlayState(parse_captured_endpoints(host), {NETWORK: (SEGMENT,)}) for host in VTEPS}
