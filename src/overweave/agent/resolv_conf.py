"""Reads the resolver settings of a container or of the host."""

from __future__ import annotations

import contextlib
import re
from functools import lru_cache
from ipaddress import ip_address
from typing import TYPE_CHECKING, NamedTuple

from .records import is_ip, parse

if TYPE_CHECKING:
    from collections.abc import Iterable

DAEMON_JSON = "/etc/docker/daemon.json"
MAX_SEARCH_DOMAINS = 6
HOST_FILES = ("/etc/resolv.conf", "/run/systemd/resolve/resolv.conf")
"""An engine takes the second if the first names only the stub of systemd-resolved."""
MOST_RESOLVERS = 3
"""The C library ignores further ones."""


def _listed(resolv_conf: bytes) -> tuple[str, ...]:
    named = re.findall(rb"^nameserver[ \t]+([^\s#;]+)", resolv_conf, re.MULTILINE)
    return tuple(filter(is_ip, (server.decode("ascii", "replace") for server in named)))


def name_servers(resolv_conf: bytes) -> tuple[str, ...]:
    """As the C library reads the file: without a valid line, it asks the container itself."""
    return _listed(resolv_conf)[:MOST_RESOLVERS] or ("127.0.0.1",)


def host_name_servers(files: Iterable[str] = HOST_FILES) -> list[str]:
    """An engine asks these for outside names. Up to Docker 27, it asks from the container's namespace."""
    found: set[str] = set()
    for path in files:
        with contextlib.suppress(OSError), open(path, "rb") as file:
            found.update(str(ip_address(one)) for one in _listed(file.read()))
    return sorted(found)


class ResolverOptions(NamedTuple):
    """How a container's C library asks. ``stays_private``: a query for an unknown name goes to no name
    server on the Internet, so that we may send one."""

    search: tuple[str, ...] = ()
    ndots: int = 1
    by_tcp: bool = False
    stays_private: bool = False

    def list_earlier_names(self, name: str) -> list[str]:
        """List the names that are asked before the name itself."""
        is_searched = name.count(".") < self.ndots and self.stays_private
        return [f"{name}.{domain}" for domain in self.search] if is_searched else []


def parse_options(resolv_conf: bytes, upstream: Iterable[str]) -> ResolverOptions:
    """Read a container's file. The engine forwards to ``upstream``, unless its comment there names others."""
    text = resolv_conf.decode("ascii", "replace")
    options = " ".join(re.findall(r"(?m)^options[ \t](.*)", text)).split()
    ndots = [int(option[6:]) for option in options if re.fullmatch(r"ndots:\d{1,3}", option)]
    *_, search = "", *re.findall(r"(?m)^(?:search|domain)[ \t](.*)", text)
    domains = [one.strip(".") for one in search.split() if re.fullmatch(r"\w[\w.-]{0,180}", one)]
    noted = re.findall(r"[\da-f:.]+", " ".join(re.findall(r"(?m)^# ExtServers:(.*)", text)))
    # Without any, the engine takes public ones.
    servers = list(filter(is_ip, noted)) or list(upstream)
    is_private = bool(servers) and not any(map(is_public, (*servers, *_listed(resolv_conf))))
    return ResolverOptions(
        tuple(domains[:MAX_SEARCH_DOMAINS]), ndots[-1] if ndots else 1, "use-vc" in options, is_private
    )


def list_default_upstream() -> list[str]:
    """List the name servers to which the engine forwards for a container without ``--dns``."""
    with contextlib.suppress(OSError, ValueError, TypeError, LookupError), open(DAEMON_JSON, "rb") as file:
        if configured := list(filter(is_ip, parse(file.read())["dns"])):
            return configured
    return host_name_servers()


@lru_cache(maxsize=64)
def is_public(address: str) -> bool:
    return ip_address(address).is_global
