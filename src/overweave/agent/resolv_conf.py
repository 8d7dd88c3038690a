"""Reads the name servers of a container or of the host."""

from __future__ import annotations

import contextlib
import re
from ipaddress import ip_address

from .records import is_ip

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


def host_name_servers() -> list[str]:
    """An engine asks these for outside names. Up to Docker 27, it asks from the container's namespace."""
    found: set[str] = set()
    for path in HOST_FILES:
        with contextlib.suppress(OSError), open(path, "rb") as file:
            found.update(str(ip_address(one)) for one in _listed(file.read()))
    return sorted(found)
