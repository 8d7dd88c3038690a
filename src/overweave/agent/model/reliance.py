"""What containers visibly rely on, and could lose with their network or their host. The tool shares this."""

from __future__ import annotations

import contextlib
import re
from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict

if TYPE_CHECKING:
    from collections.abc import Sequence

COMMENT = re.compile(r"^[ \t]*(?:#|;|//).*", re.MULTILINE)
RANGE = re.compile(r"(?<![\d.])\d{1,3}(?:\.\d{1,3}){3}/\d{1,2}(?![\w/])")


class Neighbour(NamedTuple):
    """A container that may read a Docker socket, by itself or through a go-between.

    - ``service``: its own name, if it belongs to no ``project``.
    - ``title``: that of its image.
    - ``socket``: the host's path of the one that it mounts, if any.
    """

    project: str
    service: str
    image: str
    title: str
    socket: str
    networks: Sequence[str]


class Reliance(TypedDict):
    """What a host sees of that.

    - ``neighbours``: the fields of each `Neighbour` outside the project.
    - ``multicast``: by container of the project, the groups that it has joined.
    - ``ranges``: by service that is yet to be taken over, the ranges of addresses in each file of the host.
    """

    neighbours: Sequence[Sequence[Any]]
    multicast: dict[str, list[str]]
    ranges: dict[str, dict[str, list[str]]]


def make_empty_reliance() -> Reliance:
    return Reliance(neighbours=[], multicast={}, ranges={})


def find_ranges(text: str) -> list[str]:
    """Return the ranges of IPv4 addresses that a setting has outside its comments."""
    ranges = []
    for word in dict.fromkeys(RANGE.findall(COMMENT.sub("", text))):
        with contextlib.suppress(ValueError):
            ranges.append(str(IPv4Network(word, strict=False)))
    return ranges
