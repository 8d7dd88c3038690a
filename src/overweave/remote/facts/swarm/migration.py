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
from overweave.core.model import PROBE_LABEL, SPEC_LABEL
from overweave.core.printable import one_line
from overweave.core.protocols import Json, Reader
from overweave.remote.facts.before import MOVE
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.parsing import nested, objects, reading_answer, text, text_at, text_map

QUERY = query_file('cat "$1"', MOVE)
OURS = frozenset({PROBE_LABEL, SPEC_LABEL})


@frozen
class Pool:
    """One subnet of a network in CIDR form. ``gateway`` and ``range`` are "" if nobody chose them.
    ``reserved`` are addresses that no container may get."""

    subnet: str
    gateway: str = ""
    range: str = ""
    reserved: tuple[str, ...] = ()


@frozen
class Overlay:
    """A network of the store, with all settings that its successor must have."""

    id: str
    name: str
    driver: str
    pools: tuple[Pool, ...]
    options: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    internal: bool = False
    ipv6: bool = False
    ipam: str = "default"


@frozen
class Connection:
    """How a container is connected to a network. ``network`` is its id, "" while that is unknown.
    ``settings`` are those of ``EndpointConfig``."""

    network: str
    settings: Mapping[str, Any] = field(default_factory=dict)

    @property
    def fixed(self) -> str:
        """The address that the user chose, "" for any."""
        return str(nested(self.settings, "IPAMConfig", "IPv4Address") or "")


@frozen
class ConnectedContainer:
    """A container of a user. ``mode`` is its network mode. ``seats`` are its connections to overlays, by the
    name of the network."""

    name: str
    running: bool
    mode: str = ""
    removes_itself: bool = False
    seats: Mapping[str, Connection] = field(default_factory=dict)


@frozen
class MigrationRecord:
    """The state of a host before its move.

    - ``networks`` has all networks of the store by name.
    - ``containers`` has those of this host that were on one of them, or ran.
    - ``drop_in`` is the text with the engine's flags.
    - ``managers`` are the hosts that are to manage the swarm.
    """

    networks: Mapping[str, Overlay]
    containers: Mapping[str, ConnectedContainer]
    drop_in: str
    managers: tuple[str, ...]

    def text(self) -> str:
        record = {
            "networks": [asdict(overlay) for overlay in self.networks.values()],
            "containers": [asdict(container) for container in self.containers.values()],
            "drop_in": self.drop_in,
            "managers": self.managers,
        }
        return json.dumps(record, indent=1, sort_keys=True)


@frozen
class Moving:
    """The present state of one host. ``networks`` are those of the store, if its engine has one."""

    note: MigrationRecord | None = None
    networks: tuple[Overlay, ...] = ()
    containers: Mapping[str, ConnectedContainer] = field(default_factory=dict)


def gather_migration(reader: Reader, host: HostFacts) -> Moving:
    """Raises `EngineError` if an answer makes no sense, and `Refused` if its record can't be read."""
    (result,) = reader.ask(QUERY)
    note = _record(result.stdout, host.name)
    engine = host.engine
    if not isinstance(engine, Engine) or not engine.running:
        return Moving(note)
    with reading_answer(
        "the engine's answer about its overlays can't be read",
        "`docker network inspect` and `docker inspect`",
    ):
        of_store = [network for network in engine.networks if network.scope == "global"]
        networks = tuple(parse_network(reader.engine.network(network.id)) for network in of_store)
        names = {network.name for network in networks} | set(note.networks if note else ())
        names |= {n.name for n in engine.networks if n.scope == "swarm" and not n.is_ingress}
        on = {a.container for a in engine.attachments if a.network_name in names}
        wanted = [
            c.name
            for c in engine.containers
            if not OURS & c.labels.keys()
            and (c.name in on or c.running or (note is not None and c.name in note.containers))
        ]
        containers = {name: parse_container(reader.engine.container(name), names) for name in wanted}
    return Moving(note, networks, containers)


def kept(endpoint: Mapping[str, Any], id_: str) -> dict[str, Any]:
    """The settings with which an engine can connect a container to a network again as it was. ``endpoint`` is
    the engine's description of the connection, and ``id_`` the container's id."""
    # The engine itself adds the short id, and refuses a request that has it.
    aliases = [a for a in endpoint.get("Aliases") or () if a != id_[:12]]
    settings = {
        "Aliases": aliases,
        "Links": endpoint.get("Links"),
        "DriverOpts": endpoint.get("DriverOpts"),
        "IPAMConfig": endpoint.get("IPAMConfig"),
        "GwPriority": endpoint.get("GwPriority"),
    }
    return {key: value for key, value in settings.items() if value}


def parse_network(raw: Json) -> Overlay:
    """Read the answer to ``GET /networks/NAME``. If the engine chose the subnet itself, its gateway has a
    mask (20.10)."""
    ipam = raw.get("IPAM") or {}
    return Overlay(
        id=text(raw["Id"]),
        name=text(raw["Name"]),
        driver=text_at(raw, "Driver"),
        pools=tuple(
            Pool(
                text_at(config, "Subnet"),
                text_at(config, "Gateway").partition("/")[0],
                text_at(config, "IPRange"),
                tuple(sorted(text_map(config.get("AuxiliaryAddresses")).values())),
            )
            for config in objects(ipam.get("Config"))
        ),
        options=text_map(raw.get("Options")),
        labels={key: _verbatim(value) for key, value in (raw.get("Labels") or {}).items()},
        internal=raw.get("Internal") is True,
        ipv6=raw.get("EnableIPv6") is True,
        ipam=text(ipam.get("Driver") or "default"),
    )


def parse_container(raw: Json, networks: Iterable[str]) -> ConnectedContainer:
    """Read the answer to ``GET /containers/NAME/json``."""
    id_, names = text(raw["Id"]), set(networks)
    settings = raw.get("HostConfig") or {}
    joined = nested(raw, "NetworkSettings", "Networks") or {}
    return ConnectedContainer(
        name=text(raw["Name"]).lstrip("/"),
        running=nested(raw, "State", "Running") is True,
        mode=text_at(settings, "NetworkMode"),
        removes_itself=settings.get("AutoRemove") is True,
        seats={
            text(name): Connection(text_at(endpoint or {}, "NetworkID"), kept(endpoint or {}, id_))
            for name, endpoint in joined.items()
            if name in names
        },
    )


def _verbatim(value: Json) -> str:
    """The text with its line breaks, because it is written to a file again, and never shown."""
    if not isinstance(value, str):
        raise TypeError(f"{one_line(value, 40)} is no text")
    return value


def _saved_overlay(saved: Json) -> Overlay:
    pools = tuple(Pool(**pool | {"reserved": tuple(pool["reserved"])}) for pool in saved["pools"])
    return Overlay(**saved | {"pools": pools})


def _saved_container(saved: Json) -> ConnectedContainer:
    connections = {name: Connection(**connection) for name, connection in saved["seats"].items()}
    return ConnectedContainer(**saved | {"seats": connections})


def _record(content: str, host: str) -> MigrationRecord | None:
    if not content:
        return None
    hint = "it has the networks, aliases and flags of before: put a copy of it back"
    with reading_answer(f"its note of the move, {MOVE}, can't be read", error=Refused, host=host, hint=hint):
        raw = json.loads(content)
        return MigrationRecord(
            {saved["name"]: _saved_overlay(saved) for saved in raw["networks"]},
            {saved["name"]: _saved_container(saved) for saved in raw["containers"]},
            _verbatim(raw["drop_in"]),
            tuple(text(name) for name in raw["managers"]),
        )
