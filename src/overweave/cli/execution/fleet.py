"""Chooses the fleet for a command: its inventory, its hosts, and what options change."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import Any

from overweave.core import registry
from overweave.core.errors import BadInventory, UsageError
from overweave.core.model import (
    ALL_AT_ONCE,
    DEFAULT_STORE_IMAGES,
    ROUTED_MODES,
    Batch,
    Fleet,
    Host,
    Monitor,
    Tunnel,
)
from overweave.core.wording import split_comma_list
from overweave.inventory import decode, hosts_option
from overweave.inventory.inventory import Inventory
from overweave.inventory.remembered import recall_inventory_file
from overweave.inventory.values import parse_subnet, refuse_unsupported_encryption

from .inventory_file import (
    DEFAULT_INVENTORY,
    INVENTORY_ENV_VAR,
    LAB_INVENTORY,
    NAMED_LAB_GLOB,
    STDIN,
    VAGRANT_PREFIX,
    find_in_cwd_or_parents,
    find_inventory_folder,
)

VAGRANTFILE = Path("vagrant/Vagrantfile")
VAGRANT_INTERFACE = "eth1"
"""The interface by which machines of our Vagrantfile reach each other. Vagrant manages them by eth0, which is
behind NAT, and with VirtualBox has the same address on all."""


def load_fleet(
    hosts: Sequence[str],
    file: str | None = None,
    *,
    may_be_lab: bool = True,
    network: str | None = None,
    subnet: str | None = None,
    mtu: int = 0,
    backend: str = "",
    ipv6: bool = False,
    mode: str = "",
    encrypt: bool = False,
    no_encrypt: bool = False,
    install_docker: bool = False,
    monitor: bool = False,
    no_monitor: bool = False,
    open_firewall: bool = False,
    without: str = "",
) -> Fleet:
    """Load a command's hosts and settings from its inventory, and override the settings with its
    command-line options.

    ``hosts`` are the entries of -H. ``without`` has comma-separated names or addresses of hosts to leave
    out. The inventory is the first of:

    - ``file``;
    - the one that ``OVERWEAVE_INVENTORY`` names;
    - the local test lab's, if ``may_be_lab`` is set and ``hosts`` is empty or names a lab host;
    - the one that `overweave init` wrote, if ``hosts`` is empty.

    Raises `UsageError`, `InventoryError`, and the errors of `vagrant.read_ssh_access`.
    """
    chosen = read_inventory(hosts, file, may_be_lab=may_be_lab, recalls=True).choose(hosts)
    if chosen.compose and not file:
        chosen = replace(chosen, inventory_folder=find_inventory_folder(hosts, may_be_lab=may_be_lab))
    if excluded := set(split_comma_list(without)):
        remaining = tuple(host for host in chosen.hosts if not {host.name, host.access.address} & excluded)
        if not remaining:
            raise UsageError(f"there is no host but {without}", hint="name those that are left, too")
        chosen = replace(chosen, hosts=remaining)
    network_changes: dict[str, Any] = {}
    if network is not None:
        network_changes |= {"name": network, "decided": True}
    if subnet is not None:
        try:
            network_changes["subnet"] = parse_subnet(subnet)
        except ValueError as e:
            raise UsageError(f"--subnet: {e}", hint="as in --subnet 10.211.0.0/16") from e
    if mtu:
        if not 1280 <= mtu <= 65535:
            raise UsageError(
                f"--mtu: {mtu} is not an MTU", hint="take the underlay's, from 1280 to 65535 bytes"
            )
        network_changes["mtu"] = mtu
    if ipv6:
        network_changes["ipv6"] = True
    if mode and mode not in ROUTED_MODES:
        raise UsageError(f"--mode: there is no '{mode}'", hint=f"take one of {', '.join(ROUTED_MODES)}")
    chosen = replace(chosen, routed=replace(chosen.routed, mode=mode or chosen.routed.mode))
    if backend and not registry.find_backend_path(backend):
        *others, last = registry.list_installed_backends()
        raise UsageError(f"--backend: there is no '{backend}'", hint=f"take {', '.join(others)} or {last}")
    if backend in DEFAULT_STORE_IMAGES and chosen.store.decided and chosen.store.kind != backend:
        raise UsageError(
            f"--backend is {backend}, and the inventory's store is one of {chosen.store.kind}",
            hint="leave the option out, or change `store: kind:`",
        )
    chosen = replace(
        chosen, network=replace(chosen.network, **network_changes), backend=backend or chosen.backend
    )
    chosen = replace(
        chosen, install_docker=install_docker, open_firewall=open_firewall or chosen.open_firewall
    )
    refuse_unsupported_encryption(chosen)
    if monitor and no_monitor:
        raise UsageError("--monitor and --no-monitor contradict each other", hint="give one of them")
    if monitor or no_monitor:
        chosen = replace(chosen, monitor=replace(chosen.monitor or Monitor(), on=monitor))
    return apply_encryption_options(chosen, encrypt=encrypt, no_encrypt=no_encrypt)


def apply_encryption_options(chosen: Fleet, *, encrypt: bool, no_encrypt: bool) -> Fleet:
    """Return the fleet as --encrypt or --no-encrypt want it, whatever its inventory says. Raises `UsageError`
    for both."""
    if encrypt and no_encrypt:
        raise UsageError("--encrypt and --no-encrypt contradict each other", hint="give one of them")
    if not (encrypt or no_encrypt):
        return chosen
    tunnel = (chosen.tunnel or Tunnel()) if encrypt else None
    return replace(chosen, tunnel=tunnel, declines_tunnel=no_encrypt)


def read_inventory(
    hosts: Sequence[str], file: str | None = None, *, may_be_lab: bool = True, recalls: bool = False
) -> Inventory:
    """Read the command's inventory: ``file``, else $OVERWEAVE_INVENTORY, else a local lab's (if
    ``may_be_lab``) or the default file.

    ``hosts`` are the words of -H. See `load_fleet` for the exact rules and the errors. If it ``recalls`` a
    file, the result lacks ``given``.
    """
    read = partial(_read_source, hosts=hosts, recalls=recalls)
    source = file or os.environ.get(INVENTORY_ENV_VAR)
    if source:
        return read(source, from_option=bool(file))
    lab = find_in_cwd_or_parents(LAB_INVENTORY) if may_be_lab else None
    lab_inventory = read(str(lab), from_option=True) if lab else None
    if (
        lab_inventory
        and lab_inventory.fleet
        and (not hosts or find_host(lab_inventory.fleet, *parse_host_names(hosts)))
    ):
        return lab_inventory
    if not hosts and (default_path := find_in_cwd_or_parents(DEFAULT_INVENTORY)):
        return read(str(default_path), from_option=True)
    if not hosts and may_be_lab and (labs := sorted(Path().glob(NAMED_LAB_GLOB))):
        raise UsageError(
            "no hosts",
            hint="give them with -H host1,host2, or take those of a lab: "
            + " or ".join(f"--inventory {path}" for path in labs),
        )
    return Inventory(None)


def parse_batch(text: str) -> Batch:
    """Parse ``--batch``: ``3`` hosts at once, ``25%`` of the fleet, or "" for all. Raises `UsageError`."""
    number, percent = text.removesuffix("%"), text.endswith("%")
    if not text:
        return ALL_AT_ONCE
    if not number.isascii() or not number.isdigit() or not 1 <= int(number) <= (100 if percent else 10_000):
        raise UsageError(
            f"--batch: '{text}' is neither a number of hosts nor a share of them",
            hint="as in --batch 1 or --batch 25%",
        )
    return Batch(percent=int(number)) if percent else Batch(count=int(number))


def _read_source(source: str, hosts: Sequence[str], *, from_option: bool, recalls: bool) -> Inventory:
    """Read an inventory from Vagrant, a file or standard input, as ``source`` says. ``hosts`` selects
    Vagrant's machines.

    ``from_option`` is false if ``source`` came from $OVERWEAVE_INVENTORY; the error for a missing file
    then says so.
    """
    if source.startswith(VAGRANT_PREFIX):
        return Inventory(
            _load_vagrant_fleet(source.removeprefix(VAGRANT_PREFIX), parse_host_names(hosts)),
            "the machines of Vagrant",
        )
    path = Path(source).expanduser()
    if source != STDIN and not from_option and not path.exists():
        raise BadInventory(
            f"{path}: no such inventory",
            hint=f"{INVENTORY_ENV_VAR} in the environment names it: correct it, "
            f"or `unset {INVENTORY_ENV_VAR}`",
        )
    if source != STDIN and recalls:
        return recall_inventory_file(path)
    # Imported late: most runs need not wait for pydantic and the schema.
    from overweave.inventory import load

    if source == STDIN:
        return load.load_piped_inventory(_read_standard_input())
    return load.load_inventory_file(path)


def _load_vagrant_fleet(file: str, names: Sequence[str]) -> Fleet:
    """Build a fleet of the named Vagrant machines, with further settings from the inventory ``file``, if
    given."""
    from overweave.inventory import load, vagrant

    vagrantfile = find_in_cwd_or_parents(VAGRANTFILE)
    if vagrantfile is None:
        raise UsageError(
            f"--vagrant: there is no {VAGRANTFILE} here or above", hint="run it in a checkout of Overweave"
        )
    reached = vagrant.read_ssh_access(vagrantfile.parent, names)
    wanted = (
        load.load_inventory_file(Path(file).expanduser(), reached).choose(())
        if file
        else load.build_fleet_from_hosts(reached)
    )
    machines = (
        replace(
            host, advertise=host.advertise or VAGRANT_INTERFACE, access=replace(host.access, key_learnt=True)
        )
        for host in wanted.hosts
    )
    return replace(wanted, hosts=tuple(machines))


@cache
def _read_standard_input() -> bytes:
    """Read an inventory from standard input. Cached, because it can be read only once."""
    return sys.stdin.buffer.read(decode.SIZE_LIMIT + 1)


def parse_host_names(hosts: Sequence[str]) -> list[str]:
    """Return the names in the words of ``-H``, without users and ports."""
    return [hosts_option.parse_host(host).name for host in hosts_option.expand_host_ranges(hosts)]


def find_host(chosen: Fleet, *names: str) -> Host | None:
    """The first host with one of these names or addresses."""
    wanted = set(names)
    return next((host for host in chosen.hosts if {host.name, host.access.address} & wanted), None)
