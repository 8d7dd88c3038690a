"""Turns the networks of a resolved Compose project into networks for the fleet. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from ipaddress import IPv4Address, IPv4Network, IPv6Network
from pathlib import Path
from typing import Any, TypeVar

from overweave.agent.model.compose_insides import COMPOSE_KEY_LABEL, PROJECT_LABEL
from overweave.core.declared_networks import (
    BRIDGE,
    BRIDGE_NAME_OPTION,
    COMPOSE_LABEL,
    ICC_OPTION,
    OVERLAY,
    PREDEFINED_NETWORKS,
    RESERVED_LABEL_PREFIX,
    Subnet,
    WantedNetwork,
)
from overweave.core.grouping import group_by_key
from overweave.core.model import ENCRYPTED, MTU_OPTION
from overweave.core.printable import to_safe_line
from overweave.inventory.values import NAME_PATTERN

from .keys import NETWORK, list_unknown_keys
from .normalize import require_list, require_mapping
from .text import ComposeError, get_location

T = TypeVar("T")
IGNORED_OPTIONS = {
    MTU_OPTION: "its MTU is what fits between the hosts, and not that of `driver_opts`",
    BRIDGE_NAME_OPTION: "its bridge does not get the name of `driver_opts`",
}
FLAGS = dict.fromkeys(("true", "yes", "y", "on"), True) | dict.fromkeys(("false", "no", "n", "off"), False)


class NetworkReader:
    """Reads the networks that a project's services use. It collects the names of ``external`` ones, and
    ``notes`` on settings that mean something else across hosts."""

    def __init__(self, model: Mapping[str, Any], file: Path, hosts: tuple[str, ...]) -> None:
        self.external: list[str] = []
        self.names: dict[str, str] = {}
        self.notes: list[str] = []
        self._model, self._file, self._hosts, self._key = model, file, hosts, ""

    def read_networks(self) -> tuple[WantedNetwork, ...]:
        """Return the networks that are to span the fleet. Raises `ComposeError`."""
        services = self._model["services"].values()
        used = group_by_key(
            entry for service in services for entry in (service.get("networks") or {}).items()
        )
        networks = []
        for self._key in sorted(used):
            if self._key not in self._model["networks"]:
                raise self._make_error(self._key, "a service uses it, and `networks:` does not define it")
            endpoints = [self._require_mapping(endpoint) for endpoint in used[self._key]]
            networks.append(
                self._read_network(self._require_mapping(self._model["networks"][self._key]), endpoints)
            )
        return tuple(filter(None, networks))

    def _read_network(self, network: dict[str, Any], endpoints: list[dict[str, Any]]) -> WantedNetwork | None:
        """Return one network, or None if it is not ours to create."""
        # Old files write `external: {name: NAME}`.
        external = network.get("external")
        if isinstance(external, dict) or self._read_flag(external):
            named = external if isinstance(external, dict) else network
            self.external.append(to_safe_line(named.get("name") or self._key))
            self.names[self._key] = self.external[-1]
            return None
        project = self._model["name"]
        self.names[self._key] = name = network.get("name") or f"{project}_{self._key}"
        if not re.fullmatch(NAME_PATTERN, str(name)) or name in PREDEFINED_NETWORKS:
            hint = "give it a `name:` of up to 63 letters, digits, '.', '_' and '-'"
            raise self._make_error(name, "a network across hosts can't have its name", hint)
        if (driver := network.get("driver") or BRIDGE) not in (BRIDGE, OVERLAY):
            self.notes.append(f"network {name} is left to Compose: its driver is {to_safe_line(driver, 60)}")
            return None
        options, ipam = (
            self._read_texts(network.get("driver_opts")),
            self._require_mapping(network.get("ipam")),
        )
        labels = self._read_texts(network.get("labels"))
        self._refuse_unsupported(network, ipam, options, labels)
        self.notes += (
            f"network {name}: {note}" for option, note in IGNORED_OPTIONS.items() if option in options
        )
        self.notes += (
            f"network {name}: the key `{to_safe_line(key, 60)}` is newer than Overweave, and has no effect"
            for key in list_unknown_keys(network, NETWORK)
        )
        pools = [
            self._require_mapping(pool) for pool in require_list(ipam.get("config"), self._describe(None))
        ]
        has_ipv6 = self._read_flag(network.get("enable_ipv6"))
        subnets6 = [pool["subnet"] for pool in pools if has_ipv6 and ":" in str(pool.get("subnet"))]
        pools4 = [pool for pool in pools if ":" not in str(pool.get("subnet"))]
        if second := [*subnets6[1:], *(pool.get("subnet") for pool in pools4[1:])]:
            # A bridge takes only one, and an overlay does not carry packets from one to the other.
            raise self._make_error(second[0], "it has several subnets of one IP version", "keep one of them")
        addresses = filter(None, (endpoint.get("ipv4_address") for endpoint in endpoints))
        return WantedNetwork(
            str(name),
            OVERLAY,
            self._hosts,
            subnets=tuple(map(self._read_subnet, pools4)),
            internal=self._read_flag(network.get("internal")),
            encrypted=ENCRYPTED in options,
            # Compose adopts a network with its two labels. Without the third, a hash of the settings, it
            # never recreates the network.
            labels=labels
            | {PROJECT_LABEL: project, COMPOSE_KEY_LABEL: str(self._key), COMPOSE_LABEL: project},
            options={
                key: value for key, value in options.items() if key not in (*IGNORED_OPTIONS, ENCRYPTED)
            },
            ipv6=has_ipv6,
            subnet6=self._parse(IPv6Network, subnets6[0], "an IPv6 subnet") if subnets6 else None,
            fixed=tuple(sorted(self._parse(IPv4Address, text, "an IPv4 address") for text in addresses)),
        )

    def _refuse_unsupported(
        self, network: dict[str, Any], ipam: dict[str, Any], options: dict[str, str], labels: dict[str, str]
    ) -> None:
        hint = "remove that setting, or create the network yourself and declare it `external: true`"
        if not self._read_flag(network.get("enable_ipv4", True)):
            raise self._make_error(network["enable_ipv4"], "a network across hosts needs IPv4", hint)
        if (ipam.get("driver") or "default") != "default":
            raise self._make_error(ipam["driver"], "only Docker's own IPAM driver works across hosts", hint)
        if options.get(ICC_OPTION, "").lower() in ("false", "0"):
            raise self._make_error(None, "without `enable_icc`, there is nothing to connect", hint)
        if any(label.startswith(RESERVED_LABEL_PREFIX) for label in labels):
            raise self._make_error(None, f"the labels {RESERVED_LABEL_PREFIX}* are Overweave's own", hint)

    def _read_subnet(self, pool: dict[str, Any]) -> Subnet:
        subnet = self._parse(IPv4Network, pool.get("subnet"), "a subnet such as 172.28.0.0/16")
        part = self._parse(IPv4Network, pool.get("ip_range") or subnet, "a range such as 172.28.5.0/24")
        if not part.subnet_of(subnet):
            raise self._make_error(pool["ip_range"], "its `ip_range` is outside its subnet")
        gateway = self._parse(
            IPv4Address, pool.get("gateway") or subnet.network_address + 1, "an IPv4 address"
        )
        reserved = self._require_mapping(pool.get("aux_addresses"))
        addresses = {key: self._parse(IPv4Address, text, "an IPv4 address") for key, text in reserved.items()}
        ranges = dict.fromkeys(self._hosts, part) if pool.get("ip_range") else {}
        return Subnet(subnet, gateway, ranges, addresses)

    def _read_flag(self, value: Any) -> bool:
        return value is not None and self._parse(lambda text: FLAGS[text.lower()], value, "true or false")

    def _read_texts(self, value: Any) -> dict[str, str]:
        return {key: "" if text is None else str(text) for key, text in self._require_mapping(value).items()}

    def _parse(self, parse: Callable[[str], T], value: Any, expected: str) -> T:
        try:
            return parse(str(value))
        except (ValueError, KeyError):
            raise self._make_error(value, f"{expected} is needed") from None

    def _require_mapping(self, value: Any) -> dict[str, Any]:
        return require_mapping(value, self._describe(None))

    def _describe(self, value: Any) -> str:
        """Say where a value of the current network is."""
        return f"{get_location(value, self._file)}: network {to_safe_line(self._key, 60)}"

    def _make_error(self, value: Any, problem: str, hint: str = "") -> ComposeError:
        return ComposeError(f"{self._describe(value)}: {problem}", hint=hint)
