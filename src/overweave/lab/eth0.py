"""Hands a host's eth0 to netplan or NetworkManager, with the settings that the lab has just given it."""

from __future__ import annotations

import json
from pathlib import Path

from overweave.core.files import write_atomically

from .shell import must


def write_network_config(namespace: str, profiles: frozenset[str], etc: Path) -> None:
    """Save a lab host's current eth0 settings as a netplan file (profile ``ubuntu``) or a NetworkManager
    file (``rhel``).

    ``namespace`` is the host's network namespace, and ``etc`` its /etc folder. Does nothing if the host
    has neither profile, or if the file exists.
    """
    if "ubuntu" in profiles:
        path, format_config = etc / "netplan/50-lab.yaml", _format_netplan
    elif "rhel" in profiles:
        path, format_config = (
            etc / "NetworkManager/system-connections/eth0.nmconnection",
            _format_networkmanager_keyfile,
        )
    else:
        return
    if path.exists():
        return
    ip_command = ("ip", "-json", "-4", "-netns", namespace)
    (interface,) = json.loads(must(*ip_command, "address", "show", "dev", "eth0"))
    (address,) = interface["addr_info"]
    routes = {
        route["dst"].replace("default", "0.0.0.0/0"): route.get("gateway", "")
        for route in json.loads(must(*ip_command, "route", "show", "dev", "eth0"))
        if route.get("protocol") != "kernel"
    }
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(
        path, format_config(f"{address['local']}/{address['prefixlen']}", interface["mtu"], routes), 0o600
    )


def _format_netplan(address: str, mtu: int, routes: dict[str, str]) -> str:
    """Return eth0's netplan configuration as JSON, which is also YAML.

    ``routes`` maps destinations to gateways, or to "" on the link itself.
    """
    interface = {
        "addresses": [address],
        "mtu": mtu,
        "link-local": [],
        "accept-ra": False,
        "routes": [
            {"to": destination, "via": gateway, "on-link": True}
            if gateway
            else {"to": destination, "scope": "link"}
            for destination, gateway in routes.items()
        ],
    }
    return json.dumps({"network": {"version": 2, "ethernets": {"eth0": interface}}}, indent=2) + "\n"


def _format_networkmanager_keyfile(address: str, mtu: int, routes: dict[str, str]) -> str:
    lines = [
        *("[connection]", "id=eth0", "type=ethernet", "interface-name=eth0"),
        *("[ethernet]", f"mtu={mtu}"),
        *("[ipv6]", "method=ignore"),
        *("[ipv4]", "method=manual", f"address1={address}", "dad-timeout=0"),
    ]
    for number, (destination, gateway) in enumerate(routes.items(), 1):
        prefix = destination if "/" in destination else f"{destination}/32"
        lines.append(f"route{number}={prefix},{gateway or '0.0.0.0'}")  # noqa: S104
        lines += [f"route{number}_options=onlink=true"] if gateway else []
    return "\n".join(lines) + "\n"
