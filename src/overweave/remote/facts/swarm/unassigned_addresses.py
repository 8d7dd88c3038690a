"""Finds the addresses on a swarm's overlays that the swarm did not assign.

If attaching a container times out, the engine still remembers the request. At the next try it does not ask
the swarm, and takes the lowest address that is free on its own host, which a container on another host
usually has. Measured for `docker start` on 20.10 and 26, and for `docker network connect` also on 28. The
engine forgets the request when the container leaves the network.

The swarm passes its address to the endpoint as ``IPAMConfig``, so an endpoint without one was not assigned
any. swarm-address.sh has the same rule for scripts on hosts.
"""

from __future__ import annotations

from overweave.core.protocols import EngineReader, call_ignoring_404
from overweave.remote.facts.base.parsing import get_nested, get_text_at

SWARM_ID_LENGTH = 25
"""The IDs of all other networks have 64 characters."""


def find_networks_with_unassigned_address(engine: EngineReader, container: str) -> dict[str, str]:
    """Return the IDs, by name, of the swarm overlays on which a running container has an address that the
    swarm did not assign."""
    inspected = call_ignoring_404(engine.container, container) or {}
    unassigned = {
        name: network
        for name, endpoint in (get_nested(inspected, "NetworkSettings", "Networks") or {}).items()
        if len(network := get_text_at(endpoint, "NetworkID")) == SWARM_ID_LENGTH
        and get_text_at(endpoint, "EndpointID")
        and not any(get_text_at(endpoint, "IPAMConfig", f"IPv{version}Address") for version in (4, 6))
    }
    # On a swarm's bridge or macvlan network, each engine assigns the addresses itself.
    return {
        name: network
        for name, network in unassigned.items()
        if get_text_at(call_ignoring_404(engine.network, network) or {}, "Driver") == "overlay"
    }
