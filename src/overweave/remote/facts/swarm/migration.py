"""Reads what a move from a cluster store to a swarm has to keep: a host's overlays, and how its containers
are connected to them.

During a move, every host has a record of this. An engine without its store knows none of its networks, and a
container that was disconnected from one has lost its aliases there.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, field
from typing import Any

from overweave.core.command import query_file
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.model import OWN_LABELS
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Json, Reader
from overweave.remote.facts.base.parsing import (
    get_nested,
    get_text_at,
    require_list,
    require_text,
    require_text_map,
    translate_parse_errors,
)
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.system.before import MIGRATION_FILE

RECORD_QUERY = query_file('cat "$1"', MIGRATION_FILE)


@frozen
class IpamPool:
    """One subnet of a Docker network, with its settings for assigning addresses.

    - ``subnet``: the subnet in CIDR form.
    - ``gateway``: the gateway's address; "" if nobody chose one.
    - ``range``: the part of the subnet from which containers get addresses; "" if nobody chose one.
    - ``reserved``: the addresses that no container may get.
    """

    subnet: str
    gateway: str = ""
    range: str = ""
    reserved: tuple[str, ...] = ()


@frozen
class StoreOverlay:
    """An overlay network of the cluster store, with all settings needed to create it again in the swarm."""

    id: str
    name: str
    driver: str
    pools: tuple[IpamPool, ...]
    options: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    internal: bool = False
    ipv6: bool = False
    ipam: str = "default"


@frozen
class NetworkConnection:
    """A container's connection to a network.

    - ``network``: the network's ID; "" while that is unknown.
    - ``settings``: the connection's settings, as in Docker's ``EndpointConfig``.
    """

    network: str
    settings: Mapping[str, Any] = field(default_factory=dict)

    @property
    def static_address(self) -> str:
        """The address that the user chose, "" for any."""
        return str(get_nested(self.settings, "IPAMConfig", "IPv4Address") or "")


@frozen
class ConnectedContainer:
    """A user's container, with its connections to overlay networks.

    - ``mode``: its Docker network mode.
    - ``removes_itself``: whether Docker deletes it when it stops (``AutoRemove``).
    - ``seats``: its connections to overlays, by network name.
    """

    name: str
    running: bool
    mode: str = ""
    removes_itself: bool = False
    seats: Mapping[str, NetworkConnection] = field(default_factory=dict)


@frozen
class MigrationRecord:
    """A host's state as saved before its migration from a cluster store to a swarm.

    - ``networks``: all networks of the store, by name.
    - ``containers``: this host's containers that were running or on one of those networks.
    - ``drop_in``: the systemd drop-in with the engine's flags.
    - ``managers``: the hosts that are to manage the swarm.
    """

    networks: Mapping[str, StoreOverlay]
    containers: Mapping[str, ConnectedContainer]
    drop_in: str
    managers: tuple[str, ...]

    def text(self) -> str:
        """Serialize the record as the JSON file that the host keeps."""
        record = {
            "networks": [asdict(overlay) for overlay in self.networks.values()],
            "containers": [asdict(container) for container in self.containers.values()],
            "drop_in": self.drop_in,
            "managers": self.managers,
        }
        return json.dumps(record, indent=1, sort_keys=True)


@frozen
class MigrationFacts:
    """The present state of one host in a migration from a cluster store to a swarm.

    - ``note``: the state that the host saved at the start; None if the migration has not begun.
    - ``networks``: the cluster store's networks; empty if the host's engine no longer uses a store.
    """

    note: MigrationRecord | None = None
    networks: tuple[StoreOverlay, ...] = ()
    containers: Mapping[str, ConnectedContainer] = field(default_factory=dict)


def gather_migration(reader: Reader, host: HostFacts) -> MigrationFacts:
    """Gather what a host must keep when it migrates to a swarm: the cluster store's overlays, the users'
    containers, and any state saved by an unfinished migration.

    Raises `EngineError` if an answer makes no sense, and `Refused` if the saved state can't be read.
    """
    (result,) = reader.ask(RECORD_QUERY)
    record = _parse_migration_record(result.stdout, host.name)
    engine = host.engine
    if not isinstance(engine, Engine) or not engine.running:
        return MigrationFacts(record)
    with translate_parse_errors(
        "the engine's answer about its overlays can't be read",
        "`docker network inspect` and `docker inspect`",
    ):
        store_networks = [network for network in engine.networks if network.scope == "global"]
        networks = tuple(parse_network(reader.engine.network(network.id)) for network in store_networks)
        network_names = {network.name for network in networks} | set(record.networks if record else ())
        network_names |= {n.name for n in engine.networks if n.scope == "swarm" and not n.is_ingress}
        attached = {a.container for a in engine.attachments if a.network_name in network_names}
        container_names = [
            c.name
            for c in engine.containers
            if not OWN_LABELS & c.labels.keys()
            and (c.name in attached or c.running or (record is not None and c.name in record.containers))
        ]
        containers = {
            name: parse_container(reader.engine.container(name), network_names) for name in container_names
        }
    return MigrationFacts(record, networks, containers)


def extract_endpoint_settings(endpoint: Mapping[str, Any], container_id: str) -> dict[str, Any]:
    """Return the settings with which an engine can reconnect a container to a network as it was. ``endpoint``
    is the engine's description of the connection."""
    # The engine itself adds the short id, and refuses a request that has it.
    aliases = [a for a in endpoint.get("Aliases") or () if a != container_id[:12]]
    settings = {
        "Aliases": aliases,
        "Links": endpoint.get("Links"),
        "DriverOpts": endpoint.get("DriverOpts"),
        "IPAMConfig": endpoint.get("IPAMConfig"),
        "GwPriority": endpoint.get("GwPriority"),
    }
    return {key: value for key, value in settings.items() if value}


def parse_network(raw: Json) -> StoreOverlay:
    """Parse an overlay's settings from the answer to ``GET /networks/NAME``.

    The gateway is stripped of its prefix length, which Docker 20.10 adds if it chose the subnet itself.
    """
    ipam = raw.get("IPAM") or {}
    return StoreOverlay(
        id=require_text(raw["Id"]),
        name=require_text(raw["Name"]),
        driver=get_text_at(raw, "Driver"),
        pools=tuple(
            IpamPool(
                get_text_at(config, "Subnet"),
                get_text_at(config, "Gateway").partition("/")[0],
                get_text_at(config, "IPRange"),
                tuple(sorted(require_text_map(config.get("AuxiliaryAddresses")).values())),
            )
            for config in require_list(ipam.get("Config"))
        ),
        options=require_text_map(raw.get("Options")),
        labels={key: _require_raw_text(value) for key, value in (raw.get("Labels") or {}).items()},
        internal=raw.get("Internal") is True,
        ipv6=raw.get("EnableIPv6") is True,
        ipam=require_text(ipam.get("Driver") or "default"),
    )


def parse_container(raw: Json, networks: Iterable[str]) -> ConnectedContainer:
    """Parse a container from the answer to ``GET /containers/NAME/json``, keeping only its connections to
    ``networks``."""
    id_, names = require_text(raw["Id"]), set(networks)
    settings = raw.get("HostConfig") or {}
    endpoints = get_nested(raw, "NetworkSettings", "Networks") or {}
    return ConnectedContainer(
        name=require_text(raw["Name"]).lstrip("/"),
        running=get_nested(raw, "State", "Running") is True,
        mode=get_text_at(settings, "NetworkMode"),
        removes_itself=settings.get("AutoRemove") is True,
        seats={
            require_text(name): NetworkConnection(
                get_text_at(endpoint or {}, "NetworkID"), extract_endpoint_settings(endpoint or {}, id_)
            )
            for name, endpoint in endpoints.items()
            if name in names
        },
    )


def _require_raw_text(value: Json) -> str:
    """Return a string with its line breaks intact, because it is written to a file again and never shown.
    Raises `TypeError` for another type."""
    if not isinstance(value, str):
        raise TypeError(f"{to_safe_line(value, 40)} is no text")
    return value


def _parse_saved_overlay(saved: Json) -> StoreOverlay:
    """Rebuild an overlay's settings from the JSON file that was saved before the migration."""
    pools = tuple(IpamPool(**pool | {"reserved": tuple(pool["reserved"])}) for pool in saved["pools"])
    return StoreOverlay(**saved | {"pools": pools})


def _parse_saved_container(saved: Json) -> ConnectedContainer:
    """Rebuild a container's connections from the JSON file that was saved before the migration."""
    connections = {name: NetworkConnection(**connection) for name, connection in saved["seats"].items()}
    return ConnectedContainer(**saved | {"seats": connections})


def _parse_migration_record(content: str, host: str) -> MigrationRecord | None:
    """Parse the state that a host saved before migrating to a swarm; None for empty ``content``. Raises
    `Refused` if it is damaged."""
    if not content:
        return None
    hint = "it has the networks, aliases and flags of before: put a copy of it back"
    with translate_parse_errors(
        f"its note of the move, {MIGRATION_FILE}, can't be read", error=Refused, host=host, hint=hint
    ):
        raw = json.loads(content)
        return MigrationRecord(
            {saved["name"]: _parse_saved_overlay(saved) for saved in raw["networks"]},
            {saved["name"]: _parse_saved_container(saved) for saved in raw["containers"]},
            _require_raw_text(raw["drop_in"]),
            tuple(require_text(name) for name in raw["managers"]),
        )
