"""What an engine gets to create a listed network, and how an existing one differs from it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from overweave.core.declared_networks import DEFAULT_MODES, LABEL, ON_PARENT, Subnet, WantedNetwork
from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED, MTU_OPTION, VNIS_OPTION, Fleet
from overweave.core.printable import visible
from overweave.inventory.yaml_text import typed_text
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.network import further_mtu_option, mtu_option, with_mtu_option
from overweave.remote.facts.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts

IPV6_OPTION = "com.docker.network.enable_ipv6"
ENGINES_OWN = frozenset({VNIS_OPTION, "com.docker.network.enable_ipv4", IPV6_OPTION})
"""Options that engines add themselves."""
DEFAULTS = {MTU_OPTION: "1500"} | {f"{driver}_mode": mode for driver, mode in DEFAULT_MODES.items()}
"""Values of options that are not set."""
NAMES = {MTU_OPTION: "MTU", ENCRYPTED: "encrypted", "parent": "parent"}
"""Options with their own key in the inventory."""
OWN_NAME = "shim"
"""Name of the host's own address among the reserved ones."""
UNSET = "unset"


@frozen
class Difference:
    attribute: str
    is_: str
    wanted: str

    def __str__(self) -> str:
        return f"{self.attribute} {self.is_}, wanted {self.wanted}"


def scope_of(network: WantedNetwork, fleet: Fleet) -> str:
    return backend_of(fleet).scope if network.everywhere else "local"


def body(network: WantedNetwork, host: str, facts: FleetFacts) -> dict[str, Any]:
    """The body of ``POST /networks/create`` on a host."""
    spec: dict[str, Any] = {
        "Name": network.name,
        "Driver": network.driver,
        "CheckDuplicate": True,
        "Internal": network.internal,
        "IPAM": {"Driver": "default", "Config": [_config(subnet, host) for subnet in network.subnets]},
        "Options": _options(network, host, facts),
        "Labels": {**network.labels, LABEL: network.name},
    }
    # With a cluster store, an engine refuses this key as a swarm's. Containers can join its overlays anyway.
    has_key = network.everywhere and backend_of(facts.fleet).attachable
    return spec | {"Attachable": network.attachable} if has_key else spec


def _config(subnet: Subnet, host: str) -> dict[str, Any]:
    kept = {name: str(address) for name, address in subnet.reserved.items()}
    if host in subnet.shims:
        kept[OWN_NAME] = str(subnet.shims[host])
    config: dict[str, Any] = {"Subnet": str(subnet.subnet), "Gateway": str(subnet.gateway)}
    if subnet.ranges.get(host, subnet.subnet) != subnet.subnet:
        config["IPRange"] = str(subnet.ranges[host])
    return config | {"AuxiliaryAddresses": kept} if kept else config


def _options(network: WantedNetwork, host: str, facts: FleetFacts) -> dict[str, str]:
    options = dict(network.options)
    if network.everywhere:
        size = mtu_option(facts, network.mtu) if network.mtu else further_mtu_option(facts, network.name)
        options = with_mtu_option(facts, size, options)
        return options | {ENCRYPTED: ""} if network.encrypted else options
    if network.mtu:
        options[MTU_OPTION] = str(network.mtu)
    if network.driver in ON_PARENT:
        options["parent"] = network.parents[host]
        if network.mode:
            options[f"{network.driver}_mode"] = network.mode
    return options


def without_engine_defaults(
    network: NetworkFact, wanted: Mapping[str, Any], defaults: Collection[str]
) -> NetworkFact:
    """Return the network without what its engine has added to `body`. ``defaults`` are the keys of the
    engine's `default-network-opts`."""
    added = set(defaults) - wanted["Options"].keys()
    options = {key: value for key, value in network.options.items() if key not in added}
    subnets = tuple(subnet for subnet in network.subnets if IPV6_OPTION not in added or ":" not in subnet)
    return replace(network, options=options, subnets=subnets)


def differences(
    wanted: Mapping[str, Any], scope: str, network: NetworkFact, *, shim: bool = False
) -> tuple[Difference, ...]:
    """How a network differs from what `body` says. If the driver or the scope differs, nothing else is
    compared. Without a ``shim``, an address may be reserved for one or not."""
    if (network.driver, network.scope) != (wanted["Driver"], scope):
        return (Difference("driver", f"{network.driver} ({network.scope})", f"{wanted['Driver']} ({scope})"),)
    return tuple(
        Difference(attribute, _quoted(is_), _quoted(should))
        for attribute, is_, should in _attributes(wanted, network, shim)
        if is_ != should
    )


def _unless_retyped(existing: str | None, wanted: str | None) -> str | None:
    """The wanted text, or the existing one if only YAML's types once made it another. That is no reason to
    replace a network."""
    return existing if wanted is not None and existing == typed_text(wanted) else wanted


def _quoted(value: str | None) -> str:
    if value is None:
        return UNSET
    return repr(value) if value in ("", UNSET) else visible(value)


def _attributes(
    wanted: Mapping[str, Any], network: NetworkFact, shim: bool
) -> Iterator[tuple[str, str | None, str | None]]:
    """The name of each attribute, its value, and the wanted value; None if it is not set."""
    configs = wanted["IPAM"]["Config"]
    # Without a listed subnet, the engine has chosen one.
    if configs:
        yield "subnets", _joined(network.subnets), _joined(c["Subnet"] for c in configs)
    pools = {pool.subnet: pool for pool in network.pools}
    for config in configs:
        subnet = config["Subnet"]
        if (pool := pools.get(subnet)) is None:
            continue
        yield f"range of {subnet}", pool.range or "all", config.get("IPRange", "all")
        yield f"gateway of {subnet}", pool.gateway or "none", config["Gateway"]
        kept = config.get("AuxiliaryAddresses", {})
        ignored = () if shim else (OWN_NAME,)
        yield f"reserved of {subnet}", _addresses(pool.reserved, ignored), _addresses(kept, ignored)
    yield "internal", _yes_or_no(network.internal), _yes_or_no(wanted["Internal"])
    if "Attachable" in wanted:
        yield "attachable", _yes_or_no(network.attachable), _yes_or_no(wanted["Attachable"])
    options = wanted["Options"]
    for key in sorted((options.keys() | network.options.keys()) - ENGINES_OWN):
        name = NAMES.get(key, f"option {visible(key)}")
        if key == ENCRYPTED:
            yield name, _yes_or_no(key in network.options), _yes_or_no(key in options)
        else:
            default = DEFAULTS.get(key)
            is_, should = network.options.get(key, default), options.get(key, default)
            yield name, is_, should if key in NAMES else _unless_retyped(is_, should)
    labels = {key: value for key, value in wanted["Labels"].items() if key != LABEL}
    others = {key: value for key, value in network.labels.items() if key != LABEL}
    for key in sorted(labels.keys() | others.keys()):
        yield f"label {visible(key)}", others.get(key), _unless_retyped(others.get(key), labels.get(key))


def _yes_or_no(value: object) -> str:
    return "yes" if value else "no"


def _joined(names: Iterable[str]) -> str:
    return ", ".join(names) or "none"


def _addresses(addresses: Mapping[str, str], without: Collection[str]) -> str:
    return _joined(f"{name} {at}" for name, at in sorted(addresses.items()) if name not in without)
