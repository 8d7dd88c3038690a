"""The names of an inventory's hosts, quickly enough for a press of Tab."""

from __future__ import annotations

from pathlib import Path

from overweave.core.errors import InventoryError

from .decode import decode_text, read_inventory_bytes
from .plain import PLAIN_HOST
from .yaml_text import compose_yaml, node_to_value


def read_host_names(path: Path) -> list[str]:
    """Return the names of the hosts in an inventory file, quickly enough for shell completion.

    If the names are written out literally, the rest of the file is not validated. Otherwise it raises like
    `load.load_fleet`.
    """
    if names := _read_literal_names(path):
        return names
    # Here, and not above: building the schema takes longer than all the rest.
    from .load import load_fleet

    return list(load_fleet(path).names)


def _read_literal_names(path: Path) -> list[str]:
    """Return the names under ``hosts`` in an inventory file, without validating the rest.

    Return [] if the full parser is needed: the file has another tool's format, or an entry is more than a
    plain name, as a range is.
    """
    try:
        data = node_to_value(compose_yaml(decode_text(read_inventory_bytes(path))))
    except InventoryError:
        return []
    hosts = data.get("hosts") if isinstance(data, dict) and "_meta" not in data else None
    if not isinstance(hosts, dict | list):
        return []
    is_plain = all(isinstance(name, str) and PLAIN_HOST.fullmatch(name) for name in hosts)
    return [str(name) for name in hosts] if is_plain else []
