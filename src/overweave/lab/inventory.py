"""The inventory of a lab, for deployments to its hosts."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path


def inventory(
    *,
    hosts: Mapping[str, str],
    key: Path,
    known_hosts: Path,
    store: str,
    probe: str,
    archives: Mapping[str, Path],
) -> str:
    """The inventory as YAML. ``hosts`` maps names to addresses, ``archives`` image names to files.

    ``store`` and ``probe`` are names in ``archives``; ``store`` is "" if the lab has none. Without
    ``archives`` it names no image."""
    lines = [
        f"ssh: {{user: root, key: {_yaml_string(key)}, known_hosts: {_yaml_string(known_hosts)}}}",
        "hosts:",
        *(f"  {name}: {{address: {address}}}" for name, address in hosts.items()),
    ]
    return "\n".join(lines) + "\n" + (images(store=store, probe=probe, archives=archives) if archives else "")


def images(*, store: str, probe: str, archives: Mapping[str, Path]) -> str:
    """The part of the inventory about images."""
    lines = [
        *([f"store: {{kind: {store.partition(':')[0]}, image: {_yaml_string(store)}}}"] if store else []),
        "images:",
        f"  probe: {_yaml_string(probe)}",
        "  archives:",
        *(f"    {_yaml_string(name)}: {_yaml_string(path)}" for name, path in archives.items()),
    ]
    return "\n".join(lines) + "\n"


def known_hosts(hosts: Mapping[str, tuple[str, str]]) -> str:
    """The text of known_hosts, with each host's key under its address and name. ``hosts``: name to (address,
    key)."""
    return "".join(f"{address},{name} {key}\n" for name, (address, key) in hosts.items())


def etc_hosts(hosts: Mapping[str, str]) -> str:
    """The text of every host's /etc/hosts. ``hosts``: name to address."""
    lines = ["127.0.0.1 localhost", "::1 localhost ip6-localhost ip6-loopback"]
    return "\n".join([*lines, *(f"{address} {name}" for name, address in hosts.items())]) + "\n"


def _yaml_string(value: object) -> str:
    """Every JSON string is also a YAML string."""
    return json.dumps(str(value), ensure_ascii=False)
