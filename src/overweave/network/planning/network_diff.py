"""Compares a network that an engine has with the request that would create it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from overweave.core.declared_networks import BRIDGE_NAME_OPTION, DEFAULT_MODES, ICC_OPTION
from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED, MTU_OPTION, VNIS_OPTION
from overweave.core.printable import quote_if_invisible
from overweave.remote.facts.docker.engine import NetworkFact

IPV6_OPTION = "com.docker.network.enable_ipv6"
ENGINE_ADDED_OPTIONS = frozenset({VNIS_OPTION, "com.docker.network.enable_ipv4", IPV6_OPTION})
"""Options that engines add themselves."""
DERIVED_BRIDGE_OPTIONS = ENGINE_ADDED_OPTIONS | {BRIDGE_NAME_OPTION, ICC_OPTION, MTU_OPTION}
"""Options of a fleet's bridge that Overweave or the engine chooses, and not the user."""
OPTION_DEFAULTS = {MTU_OPTION: "1500"} | {f"{driver}_mode": mode for driver, mode in DEFAULT_MODES.items()}
"""Values of options that are not set."""
OPTION_DISPLAY_NAMES = {MTU_OPTION: "MTU", ENCRYPTED: "encrypted", "parent": "parent"}
"""Options with their own key in the inventory."""
UNSET = "unset"


@frozen
class AttributeDifference:
    """A network attribute whose actual value, ``is_``, is not the wanted one."""

    attribute: str
    is_: str
    wanted: str

    def __str__(self) -> str:
        return f"{self.attribute} {self.is_}, wanted {self.wanted}"


def diff_network(
    wanted: Mapping[str, Any], scope: str, network: NetworkFact, ignored: Collection[str]
) -> tuple[AttributeDifference, ...]:
    """Return how an existing network differs from ``wanted``, a body of ``POST /networks/create``.

    If the driver or the scope differs, nothing else is compared. Neither is what the request leaves to the
    engine, nor the options, labels and reserved addresses whose keys are ``ignored``.
    """
    if (network.driver, network.scope) != (wanted["Driver"], scope):
        return (
            AttributeDifference(
                "driver", f"{network.driver} ({network.scope})", f"{wanted['Driver']} ({scope})"
            ),
        )
    return tuple(
        AttributeDifference(attribute, _format_attribute_value(actual), _format_attribute_value(expected))
        for attribute, actual, expected in _iter_compared_attributes(wanted, network, ignored)
        if actual != expected
    )


def _format_attribute_value(value: str | None) -> str:
    """Format a network setting for a message: "unset" for None, and in quotes if it could be misread."""
    if value is None:
        return UNSET
    return repr(value) if value in ("", UNSET) else quote_if_invisible(value)


def _iter_compared_attributes(
    wanted: Mapping[str, Any], network: NetworkFact, ignored: Collection[str]
) -> Iterator[tuple[str, str | None, str | None]]:
    """Yield (name, actual value, wanted value) for each setting of a network; an unset value is None."""
    configs = wanted["IPAM"]["Config"]
    # Without a listed subnet, the engine has chosen one.
    if configs:
        yield "subnets", _join_names(network.subnets), _join_names(c["Subnet"] for c in configs)
    pools = {pool.subnet: pool for pool in network.pools}
    for config in configs:
        subnet = config["Subnet"]
        if (pool := pools.get(subnet)) is None or config.keys() == {"Subnet"}:
            continue
        yield f"range of {subnet}", pool.range or "all", config.get("IPRange", "all")
        yield f"gateway of {subnet}", pool.gateway.partition("/")[0] or "none", config["Gateway"]
        wanted_reserved = config.get("AuxiliaryAddresses", {})
        yield (
            f"reserved of {subnet}",
            _format_reserved_addresses(pool.reserved, ignored),
            _format_reserved_addresses(wanted_reserved, ignored),
        )
    if "Internal" in wanted:
        yield "internal", _format_yes_no(network.internal), _format_yes_no(wanted["Internal"])
    if "Attachable" in wanted:
        yield "attachable", _format_yes_no(network.attachable), _format_yes_no(wanted["Attachable"])
    options = wanted["Options"]
    for key in sorted((options.keys() | network.options.keys()).difference(ignored)):
        name = OPTION_DISPLAY_NAMES.get(key, f"option {quote_if_invisible(key)}")
        if key == ENCRYPTED:
            yield name, _format_yes_no(key in network.options), _format_yes_no(key in options)
        else:
            default = OPTION_DEFAULTS.get(key)
            yield name, network.options.get(key, default), options.get(key, default)
    labels = wanted.get("Labels", network.labels)
    for key in sorted((labels.keys() | network.labels.keys()).difference(ignored)):
        yield f"label {quote_if_invisible(key)}", network.labels.get(key), labels.get(key)


def _format_yes_no(value: object) -> str:
    return "yes" if value else "no"


def _join_names(names: Iterable[str]) -> str:
    return ", ".join(names) or "none"


def _format_reserved_addresses(addresses: Mapping[str, str], ignored_names: Collection[str]) -> str:
    return _join_names(
        f"{name} {address}" for name, address in sorted(addresses.items()) if name not in ignored_names
    )
