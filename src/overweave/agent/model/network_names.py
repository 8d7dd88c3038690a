"""The names to which a container answers on a network, and the rule for those that need one owner."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict

if TYPE_CHECKING:
    from collections.abc import Sequence


class Names(NamedTuple):
    """What a container answers to on one network. ``project`` and ``service`` are "" unless Compose has
    started it, and the ``aliases`` have the name that Compose adds for the service."""

    project: str
    service: str
    container: str
    aliases: Sequence[str]
    hostname: str = ""

    def list_all(self) -> set[str]:
        """Return the names in lower case, as look-ups compare them."""
        return {name.lower() for name in (self.container, *self.aliases, self.hostname) if name}

    def is_given(self, name: str) -> bool:
        """Return whether a name is that of the service, or of one of its members."""
        return bool(re.fullmatch(rf"{re.escape(self.service.lower())}(-\d+)?", name))

    def is_chosen(self, name: str) -> bool:
        """Return whether the user has chosen a name so that others call the container by it."""
        is_alias = name in map(str.lower, self.aliases) and not self.is_given(name)
        return is_alias or name == self.container.lower()


class NameSurvey(TypedDict):
    """The ``local`` networks of a host, which end there, and the network and the fields of `Names` for each
    container that is on another."""

    local: list[str]
    bearers: Sequence[tuple[str, Sequence[Any]]]


def is_contested(name: str, one: Names, other: Names) -> bool:
    """Return whether two containers that answer to a name must not share it.

    Many projects have a service `web`, and are called by other names. Several programs may also take the
    name of their machine as their host name, so that counts only between two copies of a service.
    """
    if one.project == other.project:
        return False
    are_copies = one.service == other.service and not one.is_given(name)
    return one.is_chosen(name) or other.is_chosen(name) or are_copies


def read_aliases(container: Any, endpoint: Any) -> tuple[list[str], str]:
    """Return the aliases of an inspected container on a network, and its host name."""
    hostname = (container.get("Config") or {}).get("Hostname") or ""
    # Docker before 25 has no DNSNames, and adds these to the aliases.
    added = () if "DNSNames" in endpoint else (hostname, container["Id"][:12])
    return [alias for alias in endpoint.get("Aliases") or () if alias not in added], hostname
