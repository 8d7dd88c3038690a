"""Reads a service's definition and a real container into the same terms, for a comparison. Pure."""

from __future__ import annotations

import posixpath
from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict

from .compose_insides import COMPOSE_PREFIX, find_final_name, lacks_service_alias, name_label

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

BUILTIN_NETWORKS = ("bridge", "default", "host", "none")
"""They have no names for containers, and a container finds them again whatever their IDs are."""
ANY_ADDRESS = "0.0.0.0"  # noqa: S104
LIMITS = {
    "Memory": "memory",
    "MemoryReservation": "memory-reservation",
    "MemorySwap": "memory-swap",
    "NanoCpus": "cpus",
    "CpuQuota": "cpu-quota",
    "CpuPeriod": "cpu-period",
    "CpuShares": "cpu-shares",
    "CpusetCpus": "cpuset-cpus",
    "PidsLimit": "pids-limit",
}
"""The option of `docker update` for each of the engine's fields."""


class Attachment(TypedDict):
    """A container's place in a network. In a definition, "" leaves the ``address`` or the ``mac`` open."""

    aliases: list[str]
    address: str
    mac: str


class Mount(TypedDict):
    """``source`` is a path of the host or a volume's name; "" for an anonymous volume."""

    source: str
    is_writable: bool


class Shape(TypedDict, total=False):
    """What a container is, or should be. What a shape lacks is unknown, and is not compared.

    - ``digest``: Compose's hash of the definition.
    - ``name``: the container's; in a definition, "" leaves it to Compose.
    - ``is_guess``: it may have further ``networks``.
    - ``ports``: as `ports:` has them in short, such as "127.0.0.1:8080:80/tcp".
    - ``mounts``: by target. It has further ones if it ``borrows_mounts``, by `volumes_from`.
    - ``restart``, ``limits``: what `docker update` can change.
    - ``entrypoint``, ``command``: None leaves it to the image.

    The last four fields may hold secrets, and never leave the host's memory.
    """

    digest: str
    name: str
    networks: dict[str, Attachment]
    is_guess: bool
    ports: list[str]
    mounts: dict[str, Mount]
    borrows_mounts: bool
    restart: str
    limits: dict[str, str]
    image: str
    entrypoint: list[str] | None
    command: list[str] | None
    variables: dict[str, str]
    labels: dict[str, str]


class RealContainer(NamedTuple):
    """A container of a service, as its engine shows it.

    - ``defaults``: what its image gives it.
    - ``usual_names``: those that Compose gives to a container with its number.
    - ``final_name``: the one that Compose was about to give it, if it was cut off while it replaced another.

    Only a look around the host shows the remaining fields:

    - ``is_surplus``: it is the idle one of two containers of which one was to replace the other.
    - ``has_lost_process``: the engine takes it for running, and its process is gone.
    - ``dead_networks``: those that it knows by an ID which no longer exists.
    - ``unpinned_networks``: those of the fleet on which Docker has chosen its address.
    - ``unpublished_ports``: those of its ``ports`` that Docker does not publish, although it could.
    - ``deleted_folders``: the targets of the read-only folders that were deleted under it.
    - ``dead_sockets``: the targets of the sockets that its host has replaced.
    """

    service: str
    is_running: bool
    shape: Shape
    defaults: Shape
    usual_names: Collection[str] = ()
    final_name: str = ""
    is_surplus: bool = False
    has_lost_process: bool = False
    dead_networks: Collection[str] = ()
    unpinned_networks: Collection[str] = ()
    unpublished_ports: Collection[str] = ()
    deleted_folders: Collection[str] = ()
    dead_sockets: Collection[str] = ()


def read_container(container: Any, image: Any = None) -> RealContainer:
    """Return a container, given the engine's inspection of it. That of its ``image`` is needed only to
    compare variables and commands."""
    config, settings = container["Config"], container["HostConfig"]
    labels, name = config.get("Labels") or {}, container["Name"].lstrip("/")
    endpoints = container["NetworkSettings"].get("Networks") or {}
    shape = Shape(
        digest=labels.get(name_label("config-hash"), ""),
        name=name,
        networks={network: _read_endpoint(endpoint) for network, endpoint in endpoints.items()},
        ports=sorted(
            format_port(binding.get("HostIp"), binding.get("HostPort"), target)
            for target, bindings in (settings.get("PortBindings") or {}).items()
            for binding in bindings or ()
        ),
        mounts=dict(_read_real_mounts(container)),
        restart=_format_restart_policy(settings.get("RestartPolicy") or {}),
        limits={option: str(settings[key]) for key, option in LIMITS.items() if settings.get(key)},
        image=shorten_image_name(config["Image"]),
    )
    shape.update(_read_program(config))
    parts = [labels.get(name_label(key), "") for key in ("project", "service", "container-number")]
    return RealContainer(
        service=parts[1],
        is_running=container["State"]["Status"] == "running",
        shape=shape,
        defaults=_read_program((image or {}).get("Config") or {}),
        usual_names=("-".join(parts), "_".join(parts)),
        final_name=find_final_name(name, labels),
    )


def _read_endpoint(endpoint: Any) -> Attachment:
    asked = (endpoint.get("IPAMConfig") or {}).get("IPv4Address")
    return Attachment(
        aliases=list(endpoint.get("Aliases") or ()),
        address=asked or endpoint.get("IPAddress") or "",
        mac=endpoint.get("MacAddress") or "",
    )


def _read_real_mounts(container: Any) -> Iterator[tuple[str, Mount]]:
    for mount in container.get("Mounts") or ():
        if mount["Type"] == "bind":
            source = posixpath.normpath(mount["Source"])
        elif mount["Type"] == "volume":
            is_anonymous = len(mount["Name"]) == 64 and not mount["Name"].strip("0123456789abcdef")
            source = "" if is_anonymous else mount["Name"]
        else:
            continue
        yield posixpath.normpath(mount["Destination"]), Mount(source=source, is_writable=mount["RW"])


def _read_program(config: Any) -> Shape:
    """Return the command, the variables and the labels in the settings of a container or an image."""
    assignments = (line.partition("=") for line in config.get("Env") or ())
    return Shape(
        entrypoint=config.get("Entrypoint") or [],
        command=config.get("Cmd") or [],
        variables={name: value for name, is_set, value in assignments if is_set},
        labels={k: v for k, v in (config.get("Labels") or {}).items() if not k.startswith(COMPOSE_PREFIX)},
    )


def format_port(address: str | None, published: object, target: str) -> str:
    host_port = str(published or "").lstrip("0")
    if address and address != ANY_ADDRESS:
        return f"[{address}]:{host_port}:{target}" if ":" in address else f"{address}:{host_port}:{target}"
    return f"{host_port}:{target}" if host_port else target


def _format_restart_policy(policy: Mapping[str, Any]) -> str:
    name, count = policy.get("Name") or "no", policy.get("MaximumRetryCount")
    return f"{name}:{count}" if count else name


def shorten_image_name(name: str) -> str:
    for prefix in ("docker.io/", "library/"):
        name = name[len(prefix) :] if name.startswith(prefix) else name
    return name[: -len(":latest")] if name.endswith(":latest") else name


def read_definition(model: Any, service: str) -> Shape:
    """Return what a service's containers should be, given the output of `compose config --format=json`."""
    body = _unescape(model["services"][service])
    resources = _unescape(
        {key: model.get(key) or {} for key in ("networks", "volumes", "secrets", "configs")}
    )
    variables = body.get("environment") or {}
    shape = Shape(
        name=body.get("container_name") or "",
        ports=sorted(
            format_port(p.get("host_ip"), p.get("published"), f"{p['target']}/{p.get('protocol') or 'tcp'}")
            for p in body.get("ports") or ()
        ),
        mounts=dict(_read_defined_mounts(body, resources)),
        borrows_mounts=bool(body.get("volumes_from")),
        image=shorten_image_name(body.get("image") or f"{model['name']}-{service}"),
        entrypoint=body.get("entrypoint"),
        command=body.get("command"),
        variables={name: str(value) for name, value in variables.items() if value is not None},
        labels=body.get("labels") or {},
    )
    if body.get("networks") and not body.get("network_mode"):
        shape["networks"] = dict(_read_defined_networks(service, body, resources["networks"]))
    return shape


def _unescape(value: Any) -> Any:
    """Return a part of Compose's output without the doubling of dollar signs."""
    if isinstance(value, dict):
        return {_unescape(key): _unescape(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_unescape(item) for item in value]
    return value.replace("$$", "$") if isinstance(value, str) else value


def _read_defined_networks(service: str, body: Any, networks: Any) -> Iterator[tuple[str, Attachment]]:
    entries = {key: entry or {} for key, entry in body["networks"].items()}
    # Compose gives the service's own MAC address to this one.
    first = min(entries, key=lambda key: (-entries[key].get("priority", 0), key))
    for key, entry in entries.items():
        name = networks[key]["name"]
        mac = entry.get("mac_address") or (body.get("mac_address") if key == first else "") or ""
        own = [service] if entry.get("use_service_name_alias", True) else []
        aliases = [] if name in BUILTIN_NETWORKS else [*own, *(entry.get("aliases") or ())]
        address = entry.get("ipv4_address") or ""
        yield name, Attachment(aliases=aliases, address=address, mac=mac.lower().replace("-", ":"))


def _read_defined_mounts(body: Any, resources: Any) -> Iterator[tuple[str, Mount]]:
    for section, folder in (("configs", "/"), ("secrets", "/run/secrets")):
        for entry in body.get(section) or ():
            # Compose copies those that are no files into the container.
            if path := resources[section].get(entry["source"], {}).get("file"):
                target = posixpath.join(folder, entry.get("target") or entry["source"])
                yield posixpath.normpath(target), Mount(source=posixpath.normpath(path), is_writable=False)
    for mount in body.get("volumes") or ():
        source = mount.get("source") or ""
        if mount["type"] == "bind":
            source = posixpath.normpath(source)
        elif mount["type"] == "volume":
            source = resources["volumes"].get(source, {}).get("name") or source
        else:
            continue
        yield (
            posixpath.normpath(mount["target"]),
            Mount(source=source, is_writable=not mount.get("read_only")),
        )


def make_recorded_shape(definition: Shape, created: Shape) -> Shape:
    """Return what a host records of a service: its definition without what may be secret, and what Compose
    and Docker have made of the rest in a container that they have ``created``."""
    shape = definition.copy()
    shape.pop("image", None)
    shape.pop("entrypoint", None)
    shape.pop("command", None)
    shape.pop("variables", None)
    shape.pop("labels", None)
    shape.update(Shape(digest=created["digest"], restart=created["restart"], limits=created["limits"]))
    return shape


def guess_shape(project: str, real: RealContainer, first_network: str) -> Shape:
    """Return what is certain of a container whose service has no recorded shape, given its NetworkMode.

    The engine remembers only the first of its networks. If that is not the project's own, another may have
    replaced it, and `network_mode` may have named it, which gives no alias.
    """
    is_own = first_network.startswith(f"{project}_")
    is_named = first_network not in BUILTIN_NETWORKS and not first_network.startswith("container:")
    present = real.shape["networks"]
    if not (is_own or (is_named and (first_network in present or not present))):
        return Shape()
    aliases = present[first_network]["aliases"] if first_network in present else ()
    needs_alias = is_own and not lacks_service_alias(real.shape["name"], real.service, aliases)
    attachment = Attachment(aliases=[real.service] if needs_alias else [], address="", mac="")
    return Shape(networks={first_network: attachment}, is_guess=True)
