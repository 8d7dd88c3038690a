"""A *hold* makes the callers of a service wait while it is away. The tool shares these types.

It drops the first packet of each new TCP connection, and the caller's own kernel sends that again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict

if TYPE_CHECKING:
    from collections.abc import Sequence

HOLD_SECONDS = 55
"""No hold lasts longer. Most proxies give up after a minute, too."""
LEASE_SECONDS = 20
"""The kernel ends a hold that nobody has renewed for so long. Its callers try again at about 31 s, so they
get through even if the tool has died."""
MAX_WAITING_CALLS = 250
"""Of one container, and at one host's ports. Each takes two of the 768 or 1,024 connections of a stock
nginx's worker."""
STALL_SECONDS = 5
"""A caller is let through once it has left a request of its own unread for so long."""
WAS_HELD = "was held"
"""The key of a host's question for how many seconds other containers have been able to call a service."""

AWAY, STARTING, CRASHED, LOADING = "is away", "is starting", "has crashed", "is loading its data"
SOME_PORTS, OTHER_PORTS = "listens at some of its ports", "listens at other ports"
LISTENS, UNCHECKED = "listens", "has not passed its health check"
UNANSWERED, DECLINES, BROKEN, ANSWERS = "does not answer yet", "answers 503", "is broken", "answers"
"""The states of a held service. One that `LISTENS` has neither a visit nor a health check to tell more."""


class HeldPort(NamedTuple):
    """New connections to this address and port wait for at most so many seconds; 0 means for good."""

    address: str
    port: int
    seconds: float


class HostHolds(TypedDict):
    """What a host is to hold for a project, as the fields of each `HeldPort`.

    - ``clients``: by the ID of the container whose calls wait.
    - ``published``: its own ports. 0.0.0.0 and :: stand for all its addresses.
    """

    clients: dict[str, list[Sequence[Any]]]
    published: list[Sequence[Any]]


class Server(TypedDict):
    """A service on a host, as it is before it stops.

    - ``starts``: when each of its running containers has started, by ID.
    - ``ports``: those of TCP at which it listens. It declares or publishes the ``main_ports``.
    - ``published``: the host's address and port of each that it publishes.
    - ``addresses``, ``names``: what it has on each network.
    - ``visit``: the fields of a `Visit` that it has answered; empty for none.
    - ``may_load``: it runs a database that listens before it has loaded its data.
    """

    starts: dict[str, str]
    ports: list[int]
    main_ports: list[int]
    published: list[Sequence[Any]]
    addresses: dict[str, list[str]]
    names: dict[str, list[str]]
    visit: Sequence[Any]
    may_load: bool


class Look(NamedTuple):
    """The ``state`` of a held service, and the ID of the ``container`` that is in it."""

    state: str = AWAY
    container: str = ""
