"""The inventory of a lab, for deployments to its hosts."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path


def render_inventory(
    *,
    hosts: Mapping[str, str],
    key: Path,
    known_hosts: Path,
    store: str,
    probe: str,
    archives: Mapping[str, Path],
) -> str:
    """Return a lab's inventory as YAML. ``hosts`` maps names to addresses, and ``archives`` maps image names
    to files.

    ``store`` is the Consul or etcd image among them, or "" if the lab has none, and ``probe`` the image for
    test containers. Without ``archives`` the inventory names no image.
    """
    lines = [
        f"ssh: {{user: root, key: {_quote_yaml_string(key)}, "
        f"known_hosts: {_quote_yaml_string(known_hosts)}}}",
        "hosts:",
        *(f"  {name}: {{address: {address}}}" for name, address in hosts.items()),
    ]
    return "\n".join(lines) + "\n" + (images(store=store, probe=probe, archives=archives) if archives else "")


def images(*, store: str, probe: str, archives: Mapping[str, Path]) -> str:
    """Render the ``store`` and ``images`` sections of an inventory as YAML.

    ``store`` is the Consul or etcd image, or "" for none. ``probe`` is the image for test containers, and
    ``archives`` maps image names to files.
    """
    lines = [
        *(
            [f"store: {{kind: {store.partition(':')[0]}, image: {_quote_yaml_string(store)}}}"]
            if store
            else []
        ),
        "images:",
        f"  probe: {_quote_yaml_string(probe)}",
        "  archives:",
        *(f"    {_quote_yaml_string(name)}: {_quote_yaml_string(path)}" for name, path in archives.items()),
    ]
    return "\n".join(lines) + "\n"


def render_known_hosts(hosts: Mapping[str, tuple[str, str]]) -> str:
    """Return the text of known_hosts, with each host's key under its address and name. ``hosts`` maps a name
    to (address, key)."""
    return "".join(f"{address},{name} {key}\n" for name, (address, key) in hosts.items())


def render_etc_hosts(hosts: Mapping[str, str]) -> str:
    """Return the text of a host's /etc/hosts. ``hosts`` maps names to addresses."""
    lines = ["127.0.0.1 localhost", "::1 localhost ip6-localhost ip6-loopback"]
    return "\n".join([*lines, *(f"{address} {name}" for name, address in hosts.items())]) + "\n"


def _quote_yaml_string(value: object) -> str:
    """Quote a value for YAML. Every JSON string is also a YAML string."""
    return json.dumps(str(value), ensure_ascii=False)
