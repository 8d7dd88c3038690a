"""What an engine gets to create a listed network, and how an existing one differs from it. Pure."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from overweave.core.declared_networks import (
    DECLARED_NETWORK_LABEL,
    DEFAULT_MODES,
    PARENT_INTERFACE_DRIVERS,
    Subnet,
    WantedNetwork,
)
from overweave.core.frozen import frozen
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.model import ENCRYPTED, MTU_OPTION, VNIS_OPTION, Fleet
from overweave.core.printable import quote_if_invisible
from overweave.inventory.yaml_text import apply_yaml_coercion
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.planning.network import add_mtu_option, choose_extra_network_mtu, compute_mtu_option
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts

IPV6_OPTION = "com.docker.network.enable_ipv6"
ENGINE_ADDED_OPTIONS = frozenset({VNIS_OPTION, "com.docker.network.enable_ipv4", IPV6_OPTION})
"""Options that engines add themselves."""
OPTION_DEFAULTS = {MTU_OPTION: "1500"} | {f"{driver}_mode": mode for driver, mode in DEFAULT_MODES.items()}
"""Values of options that are not set."""
OPTION_DISPLAY_NAMES = {MTU_OPTION: "MTU", ENCRYPTED: "encrypted", "parent": "parent"}
"""Options with their own key in the inventory."""
SHIM_ADDRESS_NAME = "shim"
"""Name of the host's own address among the reserved ones."""
UNSET = "unset"


@frozen
class AttributeDifference:
    """A network attribute whose actual value, ``is_``, is not the wanted one."""

    attribute: str
    is_: str
    wanted: str

    def __str__(self) -> str:
        return f"{self.attribute} {self.is_}, wanted {self.wanted}"


def get_network_scope(network: WantedNetwork, fleet: Fleet) -> str:
    """Return the Docker scope that a network gets with the fleet's backend: "local", "global" or "swarm"."""
    return backend_of(fleet).scope if network.is_fleet_wide else "local"


def build_create_body(network: WantedNetwork, host: str, facts: FleetFacts) -> dict[str, Any]:
    """Return the body of ``POST /networks/create`` for a host."""
    spec: dict[str, Any] = {
        "Name": network.name,
        "Driver": network.driver,
        "CheckDuplicate": True,
        "Internal": network.internal,
        "IPAM": {
            "Driver": "default",
            "Config": [
                _build_ipam_config(_avoid_fixed_addresses(network, subnet, host, facts), host)
                for subnet in network.subnets
            ],
        },
        "Options": _build_driver_options(network, host, facts),
        "Labels": {**network.labels, DECLARED_NETWORK_LABEL: network.name},
    }
    # With a cluster store, an engine refuses this key as a swarm's. Containers can join its overlays anyway.
    supports_attachable = network.is_fleet_wide and backend_of(facts.fleet).attachable
    return spec | {"Attachable": network.attachable} if supports_attachable else spec


def _avoid_fixed_addresses(network: WantedNetwork, subnet: Subnet, host: str, facts: FleetFacts) -> Subnet:
    """Narrow the range from which engines assign addresses, until it has no static address.

    Otherwise anchors and load balancers would take these first. An existing range stays, if it can.
    """
    pool = subnet.ranges.get(host, subnet.subnet)
    existing = facts.hosts[host].network(network.name) if network.project else None
    present = parse_ipv4_subnets(p.range for p in existing.pools) if existing and existing.spans_hosts else ()
    candidates = deque((*(part for part in present if part.subnet_of(pool)), pool))
    while candidates:
        part = candidates.popleft()
        if not any(address in part for address in network.fixed):
            return replace(subnet, ranges={host: part})
        candidates += reversed([*part.subnets()]) if part.num_addresses > 1 else ()
    return subnet


def _build_ipam_config(subnet: Subnet, host: str) -> dict[str, Any]:
    reserved_addresses = {name: str(address) for name, address in subnet.reserved.items()}
    if host in subnet.shims:
        reserved_addresses[SHIM_ADDRESS_NAME] = str(subnet.shims[host])
    config: dict[str, Any] = {"Subnet": str(subnet.subnet), "Gateway": str(subnet.gateway)}
    if subnet.ranges.get(host, subnet.subnet) != subnet.subnet:
        config["IPRange"] = str(subnet.ranges[host])
    return config | {"AuxiliaryAddresses": reserved_addresses} if reserved_addresses else config


def _build_driver_options(network: WantedNetwork, host: str, facts: FleetFacts) -> dict[str, str]:
    options = dict(network.options)
    if network.is_fleet_wide:
        size = (
            compute_mtu_option(facts, network.mtu)
            if network.mtu
            else choose_extra_network_mtu(facts, network.name)
        )
        options = add_mtu_option(facts, size, options)
        return options | {ENCRYPTED: ""} if network.encrypted else options
    if network.mtu:
        options[MTU_OPTION] = str(network.mtu)
    if network.driver in PARENT_INTERFACE_DRIVERS:
        options["parent"] = network.parents[host]
        if network.mode:
            options[f"{network.driver}_mode"] = network.mode
    return options


def strip_engine_defaults(
    network: NetworkFact, wanted: Mapping[str, Any], defaults: Collection[str]
) -> NetworkFact:
    """Return an existing network without the options that dockerd added by default, so that it can be
    compared with the creation request ``wanted``.

    ``defaults`` are the keys of dockerd's `default-network-opts`. If such a default enabled IPv6, the IPv6
    subnets are removed too.
    """
    added = set(defaults) - wanted["Options"].keys()
    options = {key: value for key, value in network.options.items() if key not in added}
    keeps_ipv6 = IPV6_OPTION not in added or wanted.get("EnableIPv6")
    subnets = tuple(subnet for subnet in network.subnets if keeps_ipv6 or ":" not in subnet)
    return replace(network, options=options, subnets=subnets)


def diff_network(
    wanted: Mapping[str, Any], scope: str, network: NetworkFact, *, shim: bool = False
) -> tuple[AttributeDifference, ...]:
    """Return how an existing network differs from ``wanted``, a body of ``POST /networks/create``.

    If the driver or the scope differs, nothing else is compared. The address reserved for the host's own
    macvlan or ipvlan interface is compared only if ``shim`` is set.
    """
    if (network.driver, network.scope) != (wanted["Driver"], scope):
        return (
            AttributeDifference(
                "driver", f"{network.driver} ({network.scope})", f"{wanted['Driver']} ({scope})"
            ),
        )
    return tuple(
        AttributeDifference(attribute, _format_attribute_value(actual), _format_attribute_value(expected))
        for attribute, actual, expected in _iter_compared_attributes(wanted, network, shim)
        if actual != expected
    )


def _ignore_yaml_coercion(existing: str | None, wanted: str | None) -> str | None:
    """Return the value to expect for a label or option: ``existing`` if it is just ``wanted`` as YAML
    converts it (``1.10`` to ``1.1``), else ``wanted``.

    Overweave 0.1.0 created networks with such converted values, which are no reason to replace them.
    """
    return existing if wanted is not None and existing == apply_yaml_coercion(wanted) else wanted


def _format_attribute_value(value: str | None) -> str:
    """Format a network setting for a message: "unset" for None, and in quotes if it could be misread."""
    if value is None:
        return UNSET
    return repr(value) if value in ("", UNSET) else quote_if_invisible(value)


def _iter_compared_attributes(
    wanted: Mapping[str, Any], network: NetworkFact, shim: bool
) -> Iterator[tuple[str, str | None, str | None]]:
    """Yield (name, actual value, wanted value) for each setting of a network; an unset value is None.

    ``shim`` includes the address reserved for the host's own macvlan or ipvlan interface.
    """
    configs = wanted["IPAM"]["Config"]
    # Without a listed subnet, the engine has chosen one.
    if configs:
        yield "subnets", _join_names(network.subnets), _join_names(c["Subnet"] for c in configs)
    pools = {pool.subnet: pool for pool in network.pools}
    for config in configs:
        subnet = config["Subnet"]
        if (pool := pools.get(subnet)) is None:
            continue
        yield f"range of {subnet}", pool.range or "all", config.get("IPRange", "all")
        yield f"gateway of {subnet}", pool.gateway.partition("/")[0] or "none", config["Gateway"]
        wanted_reserved = config.get("AuxiliaryAddresses", {})
        ignored = () if shim else (SHIM_ADDRESS_NAME,)
        yield (
            f"reserved of {subnet}",
            _format_reserved_addresses(pool.reserved, ignored),
            _format_reserved_addresses(wanted_reserved, ignored),
        )
    yield "internal", _format_yes_no(network.internal), _format_yes_no(wanted["Internal"])
    if "Attachable" in wanted:
        yield "attachable", _format_yes_no(network.attachable), _format_yes_no(wanted["Attachable"])
    options = wanted["Options"]
    for key in sorted((options.keys() | network.options.keys()) - ENGINE_ADDED_OPTIONS):
        name = OPTION_DISPLAY_NAMES.get(key, f"option {quote_if_invisible(key)}")
        if key == ENCRYPTED:
            yield name, _format_yes_no(key in network.options), _format_yes_no(key in options)
        else:
            default = OPTION_DEFAULTS.get(key)
            actual, expected = network.options.get(key, default), options.get(key, default)
            yield (
                name,
                actual,
                expected if key in OPTION_DISPLAY_NAMES else _ignore_yaml_coercion(actual, expected),
            )
    wanted_labels = {key: value for key, value in wanted["Labels"].items() if key != DECLARED_NETWORK_LABEL}
    actual_labels = {key: value for key, value in network.labels.items() if key != DECLARED_NETWORK_LABEL}
    for key in sorted(wanted_labels.keys() | actual_labels.keys()):
        yield (
            f"label {quote_if_invisible(key)}",
            actual_labels.get(key),
            _ignore_yaml_coercion(actual_labels.get(key), wanted_labels.get(key)),
        )


def _format_yes_no(value: object) -> str:
    return "yes" if value else "no"


def _join_names(names: Iterable[str]) -> str:
    return ", ".join(names) or "none"


def _format_reserved_addresses(addresses: Mapping[str, str], ignored_names: Collection[str]) -> str:
    return _join_names(
        f"{name} {address}" for name, address in sorted(addresses.items()) if name not in ignored_names
    )
