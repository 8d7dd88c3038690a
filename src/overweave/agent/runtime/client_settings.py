"""Reads the settings of Docker's client that change what Compose creates."""

from __future__ import annotations

import json

from .engine import SOCKET

PROXY_KEYS = ("httpproxy", "httpsproxy", "allproxy")


def read_proxy_exemptions(home: str) -> list[str] | None:
    """Return the entries of `noProxy`; None if containers get no proxy. The proxy's own address stays on the
    host, since it often has a password."""
    try:
        with open(f"{home}/.docker/config.json", "rb") as file:
            proxies = json.load(file)["proxies"]
        written = proxies.get(f"unix://{SOCKET}", proxies.get("default"))
        # Docker takes these keys in any case.
        settings = {key.lower(): value for key, value in written.items()}
        exemptions = (settings.get("noproxy") or "").replace(",", " ").split()
    except (OSError, ValueError, LookupError, TypeError, AttributeError):
        return None
    return exemptions if any(map(settings.get, PROXY_KEYS)) else None
