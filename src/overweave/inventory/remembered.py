"""Remembers what an inventory file means, for as long as neither it nor our code changes.

Loading pydantic and building the schema would take a third of the time of `ps`.
"""

from __future__ import annotations

import contextlib
import os
import pickle
import sys
import zlib
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

from overweave.agent.runtime.cache import read_cached, write_cached
from overweave.core.files import get_state_folder
from overweave.core.registry import BUILT_IN_BACKENDS

from .decode import SIZE_LIMIT
from .inventory import Inventory
from .plain import NATIVE_FORMAT

SLOTS = 16
"""So many files are remembered at most. Two that share a slot displace each other."""


def recall_inventory_file(path: Path) -> Inventory:
    """Return what `load_inventory_file` does, without ``given``, and from memory if possible."""
    inputs = _read_inputs(path)
    name = f"{zlib.crc32(os.fsencode(os.path.abspath(path))) % SLOTS}"
    with contextlib.suppress(OSError):
        saved: Any = inputs and read_cached(name, inputs, str(_get_folder()))
        if saved and saved["code"] == _stamp_files(saved["code"]):
            remembered: Inventory = pickle.loads(saved["inventory"])  # noqa: S301 # Only the user can write it.
            return remembered

    from .load import load_inventory_file

    inventory = replace(load_inventory_file(path), given=None)
    if inputs and _depends_only_on_inputs(inventory) and _read_inputs(path) == inputs:
        with contextlib.suppress(OSError):
            _get_folder().mkdir(0o700, parents=True, exist_ok=True)
            saved = {"code": _stamp_files(_list_own_files()), "inventory": pickle.dumps(inventory)}
            write_cached(name, inputs, saved, str(_get_folder()))
    return inventory


def _get_folder() -> Path:
    return get_state_folder() / "inventories"


def _read_inputs(path: Path) -> tuple[object, ...]:
    """Return a file's content, and what else decides its meaning; nothing unless it can be read again."""
    with contextlib.suppress(OSError):
        if path.is_file() and path.stat().st_size <= SIZE_LIMIT:
            return path.read_bytes(), str(path), os.path.expanduser("~"), __file__
    return ()


def _depends_only_on_inputs(inventory: Inventory) -> bool:
    """Other formats may run a program, a password has a file of its own, and a backend may be uninstalled."""
    fleet = inventory.fleet
    if not fleet or inventory.format != NATIVE_FORMAT:
        return False
    return fleet.bgp_password is None and fleet.backend in BUILT_IN_BACKENDS


def _list_own_files() -> list[str]:
    """Return the files of all our modules that are loaded. The version stays the same in a checkout."""
    modules = (module for name, module in [*sys.modules.items()] if name.startswith("overweave."))
    return [file for module in modules if (file := getattr(module, "__file__", None))]


def _stamp_files(files: Iterable[str]) -> dict[str, int]:
    return {file: os.stat(file).st_ctime_ns for file in files}
