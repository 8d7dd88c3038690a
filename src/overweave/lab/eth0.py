"""Hands a host's eth0 to netplan or NetworkManager, with the settings that the lab has just given it."""

from __future__ import annotations

import json
from pathlib import Path

from overweave.core.files import write_atomically

from .shell import must


def hand_over(namespace: str, like: frozenset[str], etc: Path) -> None:
    """Write the settings for a host with the profiles ``like``, unless it has some already."""
    if "ubuntu" in like:
        path, spell = etc / "netplan/50-lab.yaml", _netplan
    elif "rhel" in like:
        path, spell = etc / "NetworkManager/system-connections/eth0.nmconnection", _keyfile
    else:
        return
    if path.exists():
        return
    ask = ("ip", "-json", "-4", "-netns", namespace)
    (card,) = json.loads(must(*ask, "address", "show", "dev", "eth0"))
    (address,) = card["addr_info"]
    routes = {
        route["dst"].replace("default", "0.0.0.0/0"): route.get("gateway", "")
        for route in json.loads(must(*ask, "route", "show", "dev", "eth0"))
        if route.get("protocol") != "kernel"
    }
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, spell(f"{address['local']}/{address['prefixlen']}", card["mtu"], routes), 0o600)


def _netplan(address: str, mtu: int, routes: dict[str, str]) -> str:
    """``routes`` maps destinations to gateways, or to "" on the link itself. JSON is also YAML."""
    card = {
        "addresses": [address],
        "mtu": mtu,
        "link-local": [],
        "accept-ra": False,
        "routes": [
            {"to": to, "via": via, "on-link": True} if via else {"to": to, "scope": "link"}
            for to, via in routes.items()
        ],
    }
    return json.dumps({"network": {"version": 2, "ethernets": {"eth0": card}}}, indent=2) + "\n"


def _keyfile(address: str, mtu: int, routes: dict[str, str]) -> str:
    lines = [
        *("[connection]", "id=eth0", "type=ethernet", "interface-name=eth0"),
        *("[ethernet]", f"mtu={mtu}"),
        *("[ipv6]", "method=ignore"),
        *("[ipv4]", "method=manual", f"address1={address}", "dad-timeout=0"),
    ]
    for number, (to, via) in enumerate(routes.items(), 1):
        lines.append(f"route{number}={to if '/' in to else f'{to}/32'},{via or '0.0.0.0'}")  # noqa: S104
        lines += [f"route{number}_options=onlink=true"] if via else []
    return "\n".join(lines) + "\n"
