"""The names of an inventory's hosts, quickly enough for a press of Tab."""

from __future__ import annotations

from pathlib import Path

from overweave.core.errors import InventoryError

from .decode import bytes_of, decode_text
from .plain import PLAIN_HOST
from .yaml_text import compose_yaml, values_of


def host_names(path: Path) -> list[str]:
    """Raises like `load.load_fleet`, but does not check the rest of an inventory that has plain names."""
    if names := _plain_names(path):
        return names
    # Here, and not above: building the schema takes longer than all the rest.
    from .load import load_fleet

    return list(load_fleet(path).names)


def _plain_names(path: Path) -> list[str]:
    """Nothing for the lists of other tools, and if a name may stand for something else, as a range does."""
    try:
        data = values_of(compose_yaml(decode_text(bytes_of(path))))
    except InventoryError:
        return []
    hosts = data.get("hosts") if isinstance(data, dict) and "_meta" not in data else None
    if not isinstance(hosts, dict | list):
        return []
    is_plain = all(isinstance(name, str) and PLAIN_HOST.fullmatch(name) for name in hosts)
    return [str(name) for name in hosts] if is_plain else []
