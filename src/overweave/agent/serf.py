"""The serf events with which engines announce that a container has joined or left an overlay.

Every engine passes them on. They travel in user messages of memberlist (net.go: readUserMsg; serf,
messages.go; libnetwork, ov_serf.go: processEvent).
"""

from __future__ import annotations

from dataclasses import dataclass

from .memberlist import USER, State
from .msgpack import Truncated, Unpacker, pack

USER_EVENT = 3


@dataclass(frozen=True)
class Endpoint:
    """A container on an overlay. ``network`` and ``endpoint`` are ids."""

    vtep: str
    network: str
    endpoint: str
    address: str
    mask: str
    mac: str


def event_time(state: State) -> int:
    """The engine's clock of events: it ignores those that are much older. Raises `ValueError`."""
    try:
        time = Unpacker(state.user_state[1:]).map().get(b"EventLTime")
    except Truncated:
        time = None
    if not isinstance(time, int) or not 0 <= time < 1 << 63:
        raise ValueError("has no clock of events")
    return time


def event(action: str, of: Endpoint, time: int, *, tcp: bool) -> bytes:
    """The message for ``join`` or ``leave``. Over TCP it has a header with its length."""
    name, payload = f"jl {of.vtep} {of.network} {of.endpoint}", f"{action} {of.address} {of.mask} {of.mac}"
    body = bytes((USER_EVENT,)) + pack({"LTime": time, "Name": name, "Payload": payload, "CC": False})
    return bytes((USER,)) + (pack({"UserMsgLen": len(body)}) if tcp else b"") + body
