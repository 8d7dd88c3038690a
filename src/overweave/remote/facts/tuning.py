"""The settings of an interface that bear on speed, and the units by which Overweave has changed them."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence

from overweave.core.command import Result, query, query_script
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader

from .parsing import NONSENSE, text, whole

OFFLOADS, GRO, QUEUE = "offloads", "gro", "queue"
UNITS = {kind: f"overweave-tune-{kind}.service" for kind in (OFFLOADS, GRO, QUEUE)}
FILES = {kind: f"/etc/systemd/system/{unit}" for kind, unit in UNITS.items()}
_THERE = query_script('for file; do [ ! -e "$file" ] || echo "$file"; done', *FILES.values())
_ETHTOOL = 'command -v ethtool > /dev/null && ethtool -k "$1" && { ethtool -i "$1" || true; }'


@frozen
class LinkSettings:
    """``off`` are the features that are off, and neither fixed nor waiting for another one; None without
    ethtool. ``queue`` is the length of the queue for sending, None without one. ``tuned``: see `tuned`."""

    interface: str
    driver: str = ""
    off: frozenset[str] | None = frozenset()
    queue: int | None = None
    tuned: tuple[str, ...] = ()


def tuned(reader: Reader) -> tuple[str, ...]:
    """The kinds of settings that have a unit on a host."""
    return _kinds(*reader.ask(_THERE))


def gather_link(reader: Reader, interface: str) -> LinkSettings:
    link = query("ip", "-json", "link", "show", "dev", interface)
    return parse_link(interface, reader.ask(query_script(_ETHTOOL, interface), link, _THERE))


def parse_link(interface: str, results: Sequence[Result]) -> LinkSettings:
    ethtool, link, there = results
    driver = re.search(r"^driver: (.*)$", ethtool.stdout, re.MULTILINE)
    off = frozenset(re.findall(r"^\t?([\w-]+): off$", ethtool.stdout, re.MULTILINE)) if ethtool.ok else None
    return LinkSettings(interface, driver[1] if driver else "", off, _queue(link), _kinds(there))


def _queue(link: Result) -> int | None:
    try:
        (fields,) = json.loads(link.stdout)
        return None if text(fields["qdisc"]) == "noqueue" else whole(fields["txqlen"])
    except NONSENSE:
        return None


def _kinds(there: Result) -> tuple[str, ...]:
    return tuple(kind for kind, file in FILES.items() if file in there.stdout.splitlines())
