"""Reads the resolver settings of a container or of the host."""

from __future__ import annotations

import contextlib
import re
from functools import lru_cache
from ipaddress import ip_address
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.record_json import is_ip, load_json_text

if TYPE_CHECKING:
    from collections.abc import Iterable

DAEMON_JSON = "/etc/docker/daemon.json"
MAX_SEARCH_DOMAINS = 6
HOST_RESOLV_CONFS = ("/etc/resolv.conf", "/run/systemd/resolve/resolv.conf")
"""An engine takes the second if the first names only the stub of systemd-resolved."""
MAX_RESOLVERS = 3
"""The C library ignores further ones."""


def _parse_nameserver_lines(resolv_conf: bytes) -> tuple[str, ...]:
    named = re.findall(rb"^nameserver[ \t]+([^\s#;]+)", resolv_conf, re.MULTILINE)
    return tuple(filter(is_ip, (server.decode("ascii", "replace") for server in named)))


def parse_name_servers(resolv_conf: bytes) -> tuple[str, ...]:
    """Return the name servers that the C library would use. Without a valid line, it asks the container's own
    loopback address."""
    return _parse_nameserver_lines(resolv_conf)[:MAX_RESOLVERS] or ("127.0.0.1",)


def read_host_name_servers(files: Iterable[str] = HOST_RESOLV_CONFS) -> list[str]:
    """Return the name servers in the host's resolv.conf ``files``.

    Docker forwards containers' queries for outside names to these servers. Up to Docker 27, it sends those
    queries from the container's network namespace.
    """
    servers: set[str] = set()
    for path in files:
        with contextlib.suppress(OSError), open(path, "rb") as file:
            servers.update(str(ip_address(server)) for server in _parse_nameserver_lines(file.read()))
    return sorted(servers)


class ResolverOptions(NamedTuple):
    """The options with which a container's C library resolves names.

    ``stays_private`` means that a query for an unknown name goes to no name server on the Internet, so that
    we may send one.
    """

    search: tuple[str, ...] = ()
    ndots: int = 1
    by_tcp: bool = False
    stays_private: bool = False

    def list_earlier_names(self, name: str) -> list[str]:
        """List the search-domain expansions that a resolver tries before ``name`` itself. Return none if
        querying them could reach a public name server."""
        is_searched = name.count(".") < self.ndots and self.stays_private
        return [f"{name}.{domain}" for domain in self.search] if is_searched else []


def parse_resolver_options(resolv_conf: bytes, upstream: Iterable[str]) -> ResolverOptions:
    """Parse the search domains and options in a container's resolv.conf, and determine whether its queries
    stay off public name servers.

    ``upstream`` are the servers to which Docker is assumed to forward, unless the file lists them in
    Docker's ``# ExtServers:`` comment.
    """
    text = resolv_conf.decode("ascii", "replace")
    options = " ".join(re.findall(r"(?m)^options[ \t](.*)", text)).split()
    ndots = [int(option[6:]) for option in options if re.fullmatch(r"ndots:\d{1,3}", option)]
    *_, search = "", *re.findall(r"(?m)^(?:search|domain)[ \t](.*)", text)
    domains = [domain.strip(".") for domain in search.split() if re.fullmatch(r"\w[\w.-]{0,180}", domain)]
    # Without any, the engine takes public ones.
    servers = parse_recorded_upstream(resolv_conf) or tuple(upstream)
    is_private = bool(servers) and not any(
        map(is_public_address, (*servers, *_parse_nameserver_lines(resolv_conf)))
    )
    return ResolverOptions(
        tuple(domains[:MAX_SEARCH_DOMAINS]), ndots[-1] if ndots else 1, "use-vc" in options, is_private
    )


def parse_recorded_upstream(resolv_conf: bytes) -> tuple[str, ...]:
    """Return the name servers to which the engine forwards, if it has noted them in a container's file."""
    comments = re.findall(r"(?m)^# ExtServers:(.*)", resolv_conf.decode("ascii", "replace"))
    return tuple(filter(is_ip, re.findall(r"[\da-f:.]+", " ".join(comments))))


def list_default_upstream() -> list[str]:
    """List the name servers to which the engine forwards for a container without ``--dns``."""
    with contextlib.suppress(OSError, ValueError, TypeError, LookupError), open(DAEMON_JSON, "rb") as file:
        if configured := list(filter(is_ip, load_json_text(file.read())["dns"])):
            return configured
    return read_host_name_servers()


@lru_cache(maxsize=64)
def is_public_address(address: str) -> bool:
    return ip_address(address).is_global
