"""Finds the services that count on their host having an address on one of the project's networks, as it has
on a bridge."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from overweave.core.compose import AddressUse
from overweave.core.declared_networks import WantedNetwork
from overweave.core.printable import to_safe_line

from .ports import list_fixed_ports
from .storage import is_config_file
from .text import ComposeError, read_project_file

ADDRESS = re.compile(r"(?<![\w.])\d{1,3}(?:\.\d{1,3}){3}(?!\w|\.\d)")


def find_address_uses(model: Mapping[str, Any], networks: Sequence[WantedNetwork]) -> Iterator[AddressUse]:
    """Yield the ports on a gateway, and the fixed addresses that services in host mode may call."""
    gateways = {str(pool.gateway): network.name for network in networks for pool in network.subnets}
    fixed = {str(address): network.name for network in networks for address in network.fixed}
    for name, service in sorted(model["services"].items()):
        for address in sorted(gateways and gateways.keys() & {p.address for p in list_fixed_ports(service)}):
            yield AddressUse(to_safe_line(name), address, gateways[address], is_published=True)
        if fixed and service.get("network_mode") == "host":
            named = fixed.keys() & ADDRESS.findall(" ".join(_read_settings(service)))
            for address in sorted(named) or [min(fixed)]:
                yield AddressUse(
                    to_safe_line(name), address, fixed[address], is_published=False, is_guessed=not named
                )


def _read_settings(service: Mapping[str, Any]) -> Iterator[str]:
    """Yield the text of a service's definition, of its env files, and of the single files that it mounts."""
    yield str(service)
    mounted = (mount.get("source") for mount in (service.get("volumes") or {}).values())
    for path in (*(service.get("env_file") or ()), *mounted):
        if path and Path(path).is_absolute() and is_config_file(path):
            with contextlib.suppress(ComposeError):
                yield read_project_file(Path(path), any_bytes=True)
