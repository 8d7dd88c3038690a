"""The HTTP proxy of docker.service. An engine also sends its calls to a Consul through it."""

from __future__ import annotations

import re
import shlex
from ipaddress import IPv4Address, IPv4Network

from overweave.core.command import CommandResult, Query
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import parse_properties
from overweave.remote.facts.docker.docker_unit import UNIT

ENVIRONMENT_QUERY = Query(("systemctl", "show", "-p", "Environment", UNIT), private=True)
"""The query for the environment of docker.service. It is private, because a proxy's address may hold a
password."""
EXEMPT_ENTRY_PATTERN = re.compile(r"[\w.:/*-]{1,253}", re.ASCII)
"""The entries that are kept from a list of exempt hosts. Findings show them in a command."""


@frozen
class EngineProxy:
    """The HTTP proxy settings of a Docker engine.

    - ``url``: the proxy's URL, never with a user or a password; empty without a proxy.
    - ``exempt``: the entries of ``NO_PROXY``, which are reached without the proxy.
    """

    url: str = ""
    exempt: tuple[str, ...] = ()

    def applies_to(self, address: str, port: int) -> bool:
        """Whether an engine uses the proxy for that address, by the rules of Go's httpproxy."""
        ip = IPv4Address(address)
        return (
            bool(self.url)
            and not ip.is_loopback
            and not any(_matches_no_proxy_entry(e, ip, port) for e in self.exempt)
        )


NO_PROXY = EngineProxy()


def parse_engine_proxy(result: CommandResult) -> EngineProxy:
    """Parse HTTP_PROXY and NO_PROXY from the environment of docker.service, dropping any user and
    password."""
    try:
        words = shlex.split(parse_properties(result.stdout).get("Environment", ""))
    except ValueError:
        return NO_PROXY
    variables = dict(word.split("=", 1) for word in words if "=" in word)
    proxy = variables.get("HTTP_PROXY") or variables.get("http_proxy") or ""
    listed = variables.get("NO_PROXY") or variables.get("no_proxy") or ""
    exempt = (entry.strip() for entry in listed.split(","))
    return EngineProxy(
        re.sub(r"^(\w+://)?.*@", r"\1", proxy), tuple(e for e in exempt if EXEMPT_ENTRY_PATTERN.fullmatch(e))
    )


def _matches_no_proxy_entry(exempt: str, ip: IPv4Address, port: int) -> bool:
    if exempt == "*":
        return True
    host, _, exempt_port = exempt.partition(":")
    try:
        return ip in IPv4Network(host) and exempt_port in ("", str(port))
    except ValueError:  # a name
        return False
