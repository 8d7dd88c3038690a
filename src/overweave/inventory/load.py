"""Read an inventory from a file, from standard input, or from a running lab."""

from __future__ import annotations

import gc
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from overweave.core.errors import BadInventory, InventoryError
from overweave.core.model import Fleet

from . import ansible
from .build import build_fleet
from .decode import decode_text, read_inventory_bytes
from .expansion import HOSTS_LIMIT, Budget, TooManyHosts, weigh_text
from .hosts import GivenHost
from .inventory import Inventory
from .plain import RawInventory
from .recognise import read_inventory
from .schema import GivenInventory
from .validation_errors import explain_validation_error
from .values import read_host_name
from .yaml_text import find_key_line

Hosts = Mapping[str, Mapping[str, Any]]


def load_inventory_file(path: Path, known: Hosts | None = None) -> Inventory:
    """Read and validate an inventory file. Relative paths in it start at the file's folder. Raises
    `InventoryError`.

    ``known`` maps host names to ssh settings from another source, such as Vagrant. If it is given, these
    are the hosts, and the file only adds settings and need not list them.
    """
    with _prefix_errors(str(path)):
        if path.is_dir():
            reading, text = read_inventory(ansible.run_ansible_inventory(path)), ""
        else:
            text = decode_text(read_inventory_bytes(path))
            reading = read_inventory(text, path)
        try:
            return _build_inventory(reading, path.parent, known)
        except InventoryError as e:
            if e.where and reading.is_native_format and (line := find_key_line(text, e.where)):
                raise BadInventory(f"line {line}: {e.message}", hint=e.hint) from e
            raise


def load_fleet(path: Path) -> Fleet:
    """Read an inventory file and return the fleet of all its hosts.

    Raises like `load_inventory_file`, and `UsageError` if two hosts are the same machine.
    """
    inventory = load_inventory_file(path)
    with _prefix_errors(str(path)):
        return inventory.choose(())


def build_fleet_from_hosts(hosts: Hosts) -> Fleet:
    """Return a fleet with default settings for hosts whose ssh access is already known."""
    return build_fleet(_validate_inventory({"hosts": hosts}), Path())


def load_piped_inventory(data: bytes) -> Inventory:
    """Read an inventory from the content of standard input. Raises `InventoryError`."""
    with _prefix_errors("standard input"):
        return _build_inventory(read_inventory(decode_text(data)), Path())


def parse_fleet(text: str, folder: Path = Path()) -> Fleet:
    """Parse an inventory's text, in any supported format, into hosts and settings. Relative paths start at
    ``folder``. Raises like `load_fleet`."""
    return _build_inventory(read_inventory(text), folder).choose(())


def _merge_known_access(data: Mapping[str, Any], hosts: Hosts) -> Mapping[str, Any]:
    """Return parsed inventory ``data`` with ``hosts`` merged in: the ssh settings of running machines, by
    name, which override the inventory's.

    Raises `InventoryError` if the inventory names a host that is not among them.
    """
    described_hosts = data.get("hosts") or {}
    if isinstance(described_hosts, list) and all(isinstance(name, str) for name in described_hosts):
        described_hosts = dict.fromkeys(described_hosts)
    if not isinstance(described_hosts, dict):
        return data
    for name in described_hosts:
        if name not in hosts:
            raise InventoryError(
                f"hosts.{name}", "is no machine that runs", hint=f"those that run are {', '.join(hosts)}"
            )
    merged = {}
    for name, known in hosts.items():
        described = described_hosts.get(name) or {}
        merged[name] = {**described, **known} if isinstance(described, dict) else described
    return {**data, "hosts": merged}


@contextmanager
def _prefix_errors(source: str) -> Iterator[None]:
    """Prefix inventory errors in this block with the source's name, and pause garbage collection
    meanwhile."""
    gc_was_enabled = gc.isenabled()
    # Reading leaves no garbage behind, and looking for some would take most of the time.
    gc.disable()
    try:
        yield
    except InventoryError as e:
        raise BadInventory(f"{source}: {e.message}", hint=e.hint) from e
    finally:
        if gc_was_enabled:
            gc.enable()


def _build_inventory(reading: RawInventory, folder: Path, known: Hosts | None = None) -> Inventory:
    """Validate parsed inventory data, and build its hosts and settings. Relative paths start at ``folder``;
    ``known`` has hosts whose ssh settings come from elsewhere."""
    data, unusable = reading.data, dict(reading.unusable)
    _refuse_too_many_hosts(data)
    if not reading.is_native_format and isinstance(hosts := data["hosts"], dict):
        data = {"hosts": _validate_hosts(hosts, unusable)}
        if not data["hosts"]:
            for error in (*unusable.values(), *reading.left_out.values()):
                raise error
    content = _validate_inventory(data if known is None else _merge_known_access(data, known))
    fleet = build_fleet(content, folder)
    if reading.ssh_config:
        hosts = (
            replace(host, access=replace(host.access, ssh_config=reading.ssh_config)) for host in fleet.hosts
        )
        fleet = replace(fleet, hosts=tuple(hosts))
    return Inventory(
        fleet, reading.format, content, reading.groups or content.groups, unusable, reading.left_out
    )


def _refuse_too_many_hosts(data: Mapping[str, Any]) -> None:
    """Raise `InventoryError` past the limit on hosts, or if the section `ssh` is too much for them."""
    hosts, shared = data.get("hosts"), data.get("ssh")
    if not isinstance(hosts, dict | list):
        return
    if len(hosts) > HOSTS_LIMIT:
        raise TooManyHosts
    settings = shared.values() if isinstance(shared, dict) else ()
    texts = (text for value in settings for text in (value if isinstance(value, list) else [value]))
    Budget().spend(len(hosts) * sum(1 + weigh_text(text) for text in texts if isinstance(text, str)))


def _validate_hosts(hosts: Mapping[str, Any], unusable: dict[str, InventoryError]) -> dict[str, GivenHost]:
    """Return the valid hosts, and add an error to ``unusable`` for each of the others."""
    usable = {}
    for name, values in hosts.items():
        try:
            read_host_name(name)
            usable[name] = GivenHost.model_validate(values)
        except ValidationError as e:
            unusable[name] = explain_validation_error(e, "hosts", name)
        except ValueError as e:
            unusable[name] = InventoryError("hosts", str(e))
    return usable


def _validate_inventory(data: Mapping[str, Any]) -> GivenInventory:
    try:
        return GivenInventory.model_validate(data)
    except ValidationError as e:
        raise explain_validation_error(e) from e
