"""The serf events with which engines announce that a container has joined or left an overlay.

Every engine passes them on. They travel in user messages of memberlist (net.go: readUserMsg; serf,
messages.go; libnetwork, ov_serf.go: processEvent).
"""

from __future__ import annotations

from dataclasses import dataclass

from .memberlist import USER, GossipState
from .msgpack import Truncated, Unpacker, pack

USER_EVENT = 3


@dataclass(frozen=True)
class SerfEndpoint:
    """A container's attachment to an overlay, as the engines' Serf gossip describes it.

    - ``vtep``: the address of the container's host, where the VXLAN tunnel ends.
    - ``network``: the ID of the overlay network.
    - ``endpoint``: the ID of the container's endpoint on that network.
    """

    vtep: str
    network: str
    endpoint: str
    address: str
    mask: str
    mac: str


def parse_event_clock(state: GossipState) -> int:
    """Return the engine's Lamport time for events. The engine ignores events that are much older. Raises
    `ValueError`."""
    try:
        time = Unpacker(state.user_state[1:]).map().get(b"EventLTime")
    except Truncated:
        time = None
    if not isinstance(time, int) or not 0 <= time < 1 << 63:
        raise ValueError("has no clock of events")
    return time


def encode_serf_event(action: str, endpoint: SerfEndpoint, time: int, *, tcp: bool) -> bytes:
    """Build the gossip message that announces an endpoint's ``action``, "join" or "leave", at the Lamport
    time ``time``. With ``tcp``, include a length header."""
    name, payload = (
        f"jl {endpoint.vtep} {endpoint.network} {endpoint.endpoint}",
        f"{action} {endpoint.address} {endpoint.mask} {endpoint.mac}",
    )
    body = bytes((USER_EVENT,)) + pack({"LTime": time, "Name": name, "Payload": payload, "CC": False})
    return bytes((USER,)) + (pack({"UserMsgLen": len(body)}) if tcp else b"") + body
