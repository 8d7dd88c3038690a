"""Finds the container that somebody means by a name or an id. Pure."""

from __future__ import annotations

import difflib
import re
from collections.abc import Mapping, Sequence

from overweave.core.errors import UsageError
from overweave.core.printable import one_line
from overweave.remote.facts.containers import Listed

MANY = 8
"""How many containers an error names."""


def matches(word: str, listed: Sequence[Listed]) -> list[Listed]:
    """The containers with this name, or else those whose id begins so."""
    host, _, name = word.rpartition(":")
    among = [container for container in listed if not host or container.host == host]
    named = [container for container in among if container.name == name]
    is_id = re.fullmatch(r"[0-9a-f]{4,64}", name)
    return named or [container for container in among if is_id and container.id.startswith(name)]


def choose(word: str, listed: Sequence[Listed], silent: Mapping[str, str]) -> Listed:
    """The container with this name, or whose id begins so. ``HOST:NAME`` chooses between equal names.

    ``silent`` says why a host's containers are unknown. Raises `UsageError`.
    """
    host, _, name = word.rpartition(":")
    among = [container for container in listed if not host or container.host == host]
    matching = matches(word, listed)
    if len(matching) == 1:
        return matching[0]
    if matching:
        names = [f"{container.host}:{container.name}" for container in matching]
        raise UsageError(
            f"'{one_line(word, 60)}' is ambiguous: {_some(names)}",
            hint=f"say which one you mean, as in {names[0]}",
        )
    hosts = {container.host for container in listed} | set(silent)
    if host and host not in hosts:
        raise UsageError(
            f"'{one_line(word, 60)}': there is no host {one_line(host, 60)} here",
            hint=f"give a port as in `{one_line(host, 60)} --port {one_line(name, 60)}`"
            if name.isdigit()
            else f"the hosts are {_some(sorted(hosts))}",
        )
    where = f" on {host}" if host else ""
    unknown = "".join(f"; {name} was not asked: {why}" for name, why in silent.items() if host in ("", name))
    raise UsageError(
        f"there is no container '{one_line(name, 60)}'{where}{unknown}", hint=_nearest(name, among or listed)
    )


def _nearest(name: str, listed: Sequence[Listed]) -> str:
    names = {container.name: container for container in listed}
    near = difflib.get_close_matches(name, names, n=3, cutoff=0.5)
    if near:
        return f"did you mean {' or '.join(f'{names[n].host}:{n}' for n in near)}?"
    if names:
        return f"there are {_some([f'{container.host}:{container.name}' for container in listed])}"
    return "no host has any container: start one with `docker run`"


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - MANY} more" if len(names) > MANY else ""
    return ", ".join(names[:MANY]) + more
