"""An inventory as people write it, with the sections that have no module of their own."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field, WithJsonSchema

from overweave.agent.model.policy import MAX_POLICY_RULES
from overweave.core import registry
from overweave.core.model import AUTO, Network, Swarm, Tunnel
from overweave.core.printable import to_safe_line
from overweave.core.wording import split_comma_list

from .bgp import FalseOrBgp
from .check import GivenCheck, GivenVisits
from .fields import (
    Choice,
    Flag,
    HostName,
    Image,
    Model,
    Mtu,
    Name,
    Net,
    Number,
    Paths,
    Port,
    Text,
)
from .hosts import GivenHost, GivenSsh, parse_hosts
from .monitor import FlagOrMonitor
from .networks import GivenNetwork
from .policy import GivenRule, require_rule_list
from .store import GivenStore
from .values import read_choice, read_flag, read_word, wrap_scalar_in_list


def parse_underlay(value: object) -> object:
    """Expand the inventory shorthand ``underlay: wireguard`` to ``{kind: wireguard}``. A mapping stays as
    it is."""
    word = read_word(value)
    return {"kind": word} if isinstance(word, str) else value


def parse_backend(value: object) -> object:
    """Return a backend's name in lower case. Raises `ValueError` unless that backend is installed."""
    word = read_choice(value)
    if not (isinstance(word, str) and registry.find_backend_path(word)):
        *others, last = map(repr, registry.list_installed_backends())
        raise ValueError(
            f"input should be {', '.join(others)} or {last}, not {to_safe_line(repr(word), 100)}"
        )
    return word


_Backend = Annotated[
    str,
    BeforeValidator(parse_backend),
    WithJsonSchema({"enum": [*registry.BUILT_IN_BACKENDS], "type": "string"}),
]


class GivenOverlay(Model):
    """The inventory's ``network`` section: the main Docker network that spans the hosts. ``mtu`` is the
    MTU between the hosts."""

    name: Name = Network.name
    subnet: Net = Network.subnet
    mtu: Mtu | None = None
    options: dict[str, Text] = {}
    ipv6: Flag | None = None


class GivenSwarm(Model):
    """The inventory's ``swarm`` section, for Swarm mode. ``port`` is the VXLAN UDP port, and ``pool`` the
    address pool for networks created without a subnet."""

    managers: Annotated[Number, Field(ge=1, le=7)] | None = None
    port: Annotated[Number, Field(ge=1024, le=49151)] = Swarm.port
    pool: Net | None = None
    autolock: Flag | None = None


def _read_prefix_length(value: object) -> object:
    """Remove the slash from a prefix length that is written like ``/24``."""
    return value.removeprefix("/") if isinstance(value, str) else value


class GivenRouted(Model):
    """The inventory's ``routed`` section, for the backend that routes between per-host container subnets.

    ``port`` is the VXLAN UDP port, and ``slice`` the prefix length of each host's subnet.
    """

    mode: Annotated[Literal["vxlan", "direct", "flannel"], Choice] | None = None
    port: Annotated[Number, Field(ge=1024, le=49151)] | None = None
    slice: Annotated[Number, Field(ge=16, le=28), BeforeValidator(_read_prefix_length)] | None = None


class GivenTunnel(Model):
    """The inventory's ``underlay`` section: a WireGuard tunnel that encrypts the network's traffic between
    hosts, or none. ``subnet`` has the hosts' addresses inside it."""

    kind: Annotated[Literal["wireguard", "unencrypted"], Choice] = "wireguard"
    port: Port = Tunnel.port
    subnet: Net | None = None


_Underlay = BeforeValidator(
    parse_underlay, json_schema_input_type=Literal["wireguard", "unencrypted"] | GivenTunnel
)


class GivenArchive(Model):
    """An entry of the inventory's ``images.archives``: a container image as a file.

    ``entrypoint`` and ``command`` are for a plain tar of a root file system, which has none of its own.
    """

    path: Text
    entrypoint: list[Text] = []
    command: list[Text] = []


class GivenImages(Model):
    """The inventory's ``images`` section: the image for test containers (``probe``), and image files for
    hosts without a registry (``archives``)."""

    probe: Image | None = None
    archives: dict[Image, str | GivenArchive] = {}


def _split_words(value: object) -> object:
    """Turn ``a,b`` into a list, as the options of `up` do."""
    return split_comma_list(value) if isinstance(value, str) else wrap_scalar_in_list(value)


_Names = Annotated[list[Name], BeforeValidator(_split_words, json_schema_input_type=list[Name] | str)]


class GivenNonMembers(Model):
    """The entry of ``members`` with the services that only look like members."""

    except_: _Names = Field(alias="except")


class GivenDetours(Model):
    """A project's ``detours``: further clients that get them, and the services that take no part."""

    clients: _Names = []
    except_: _Names = Field([], alias="except")


class GivenHolds(Model):
    """A project's ``holds``: the services whose callers don't wait."""

    except_: _Names = Field([], alias="except")


class NoHolds(GivenHolds):
    """The parsed form of ``holds: false``."""


def _read_holds(value: object) -> object:
    """Accept a flag in place of the mapping."""
    flag = value if isinstance(value, dict | list) else read_flag(value)
    return ({} if flag else NoHolds.model_validate({})) if isinstance(flag, bool) else value


_Holds = Annotated[GivenHolds, BeforeValidator(_read_holds, json_schema_input_type=bool | GivenHolds)]


class GivenProject(Model):
    """An entry of the inventory's ``compose``: a project's files, and the options that Compose gets."""

    file: Text
    overrides: Paths = []
    project: Name | None = None
    env_files: Paths = []
    profiles: _Names = []
    fleet_socket: _Names | None = None
    any_commit: Flag = False
    separate_data: _Names = []
    members: list[_Names | GivenNonMembers] = []
    detours: GivenDetours = GivenDetours.model_validate({})
    holds: _Holds = GivenHolds.model_validate({})
    visits: GivenVisits = []
    place: dict[
        Name,
        Annotated[
            list[HostName],
            Field(min_length=1),
            BeforeValidator(_split_words, json_schema_input_type=list[HostName] | str),
        ],
    ] = {}


def _expand_project_shorthand(value: object) -> object:
    """Turn a path on its own into a mapping whose only key is ``file``."""
    return {"file": value} if isinstance(value, str) else value


_Project = Annotated[
    GivenProject, BeforeValidator(_expand_project_shorthand, json_schema_input_type=GivenProject | str)
]


class GivenInventory(Model):
    """The content of an inventory file: the Docker hosts, and the networks and settings that they should
    have."""

    ssh: GivenSsh = GivenSsh()
    hosts: Annotated[dict[HostName, GivenHost | None], Field(min_length=1), BeforeValidator(parse_hosts)]
    groups: dict[Name, list[HostName]] = {}
    backend: _Backend = AUTO
    network: GivenOverlay = GivenOverlay()
    store: GivenStore = GivenStore()
    swarm: GivenSwarm = GivenSwarm()
    routed: GivenRouted = GivenRouted()
    policy: (
        Annotated[list[GivenRule], Field(max_length=MAX_POLICY_RULES), BeforeValidator(require_rule_list)]
        | None
    ) = None
    bgp: FalseOrBgp | None = None
    images: GivenImages = GivenImages()
    networks: dict[Name, GivenNetwork] | None = None
    compose: list[_Project] = []
    underlay: Annotated[GivenTunnel, _Underlay] | None = None
    check: GivenCheck = GivenCheck()
    monitor: FlagOrMonitor | None = None
    open_firewall: Flag | None = None


def build_json_schema() -> dict[str, Any]:
    """Return the JSON Schema of an inventory, for editors."""
    draft = {"$schema": "https://json-schema.org/draft/2020-12/schema"}
    return draft | GivenInventory.model_json_schema() | {"title": "Overweave inventory"}
