"""Writes the Compose file that limits a project to one host's services, and gives them its paths. Pure."""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from overweave.agent.model.data_keys import (
    parse_key,
)
from overweave.agent.model.members import NAME_VARIABLE
from overweave.agent.model.mount_paths import locate_mount
from overweave.agent.model.placement import ProjectRecord
from overweave.agent.model.shared_containers import API_SOCKET
from overweave.deploy.declared.substitutes import is_substitute
from overweave.projects.reading.model import (
    RENAMED,
    Bundle,
    Mount,
)
from overweave.projects.reading.variable_uses import list_resources


def override_volumes(
    bundle: Bundle, names: Collection[str], record: ProjectRecord, anonymous: Mapping[str, str]
) -> dict[str, object]:
    """Return the entries of `volumes:` that differ on the host."""
    volumes: dict[str, object] = {
        name: {"name": name, "external": True} for name in sorted(anonymous.values())
    }
    for mount in (mount for name in names for mount in bundle.services[name].mounts.values()):
        if mount.scope and mount.written["type"] == "volume":
            volumes[mount.written["source"]] = {"driver_opts": {"device": locate_mount(record, mount.path)}}
    return volumes


def override_networks(bundle: Bundle, held: Mapping[str, Any]) -> dict[str, object]:
    """Return the entries of `networks:` that have another name on the hosts, also among the ``held``."""
    names = {key: network.get("name") for key, network in held.items()} | dict(bundle.summary.network_names)
    return {
        key: {"name": name}
        for key, name in names.items()
        if key in bundle.resources["networks"] and is_substitute(name, bundle.name, key)
    }


def override_names(bundle: Bundle, name: str, member_name: str) -> Iterator[str]:
    """Yield the settings that give a member its own name, if it has one, and the aliases by which
    SERVICE.NETWORK still resolves on the networks that have another name."""
    networks = {}
    for key, network in bundle.summary.network_names.items():
        aliases = [f"{name}.{bundle.name}_{key}"] if is_substitute(network, bundle.name, key) else []
        aliases += [member_name] if member_name else []
        if aliases and network in bundle.services[name].networks:
            networks[key] = {"aliases": aliases}
    if networks:
        yield f"networks: {_to_yaml(networks)}"
    if member_name:
        yield f"environment: {_to_yaml({NAME_VARIABLE: member_name})}"


def render_resources(
    bundle: Bundle, names: Collection[str], ours: Mapping[str, Mapping[str, object]], held: Mapping[str, Any]
) -> str:
    """Return the sections with our entries for the named services, and with the held resources that the
    user's files lack, or whose variables the host's env file lacks."""
    text = ""
    unresolved = {found for body in held["services"].values() for found in list_resources(body)}
    unresolved &= bundle.variables.of_resources.keys()
    unresolved -= {found for name in names for found in list_resources(bundle.services[name].body)}
    for section, keys in bundle.resources.items():
        own = ours.get(section, {})
        entries = [f"  {json.dumps(key)}: {_to_yaml(value)}\n" for key, value in own.items()]
        entries += (
            _render_resolved(key, value) + "\n"
            for key, value in held.get(section, {}).items()
            if key not in own and (key not in keys or (section, key) in unresolved)
        )
        text += "".join((f"{section}:\n", *entries)) if entries else ""
    return text


def render_override(bundle: Bundle, changes: dict[str, list[str]], held: Mapping[str, Any]) -> str:
    """Return a Compose file that keeps only the services in ``changes``, and gives them these lines, and the
    ``held`` ones with these definitions."""
    lines = []
    for name in dict.fromkeys((*bundle.services, *bundle.inactive, *held)):
        if name in held:
            lines.append(_render_resolved(name, held[name]))
        elif (own := changes.get(name)) is None:
            lines.append(f"  {json.dumps(name)}: !reset null")
        else:
            lines += (f"  {json.dumps(name)}:{'' if own else ' {}'}", *(f"    {line}" for line in own))
    # Each host would schedule them, or refuse one that depends on another host's service.
    jobs = ["jobs: !reset null"] * bundle.has_jobs_section
    return "".join(f"{line}\n" for line in (*jobs, "services:", *lines))


def _render_resolved(key: str, value: object) -> str:
    """Return the line for an entry that Compose has resolved, and in which it has doubled each dollar."""
    return f"  {json.dumps(key)}: !override {json.dumps(value, ensure_ascii=False, sort_keys=True)}"


def override_dependencies(bundle: Bundle, name: str, present: Collection[str]) -> Iterator[str]:
    """Yield the settings that keep only a service's dependencies on the same host."""
    service = bundle.services[name]
    if service.dependencies.keys() - {*present} or bundle.inactive or bundle.parts[1:]:
        local = {
            other: needed._asdict() for other, needed in service.dependencies.items() if other in present
        }
        links = [link for link in service.links if link.partition(":")[0] in present]
        for key, value in (("depends_on", local), ("links", links)):
            yield f"{key}: !override {_to_yaml(value)}" if value else f"{key}: !reset null"


def override_replicas(bundle: Bundle, name: str) -> Iterator[str]:
    """Yield the host's share of a service's replicas. Compose refuses two numbers that differ."""
    if name in bundle.divided:
        service = bundle.services[name]
        yield f"scale: {service.replicas}"
        if any("deploy" in definition.body for definition in service.body["definitions"]):
            yield f"deploy: {_to_yaml({'replicas': service.replicas})}"


def override_service(
    bundle: Bundle, name: str, record: ProjectRecord, anonymous: Mapping[str, str]
) -> Iterator[str]:
    """Yield the settings of a service that differ on the host."""
    service = bundle.services[name]
    if service.has_build:
        yield "build: !reset null"
    if service.has_build or name in record["kept_images"]:
        image = record["kept_images"].get(name, [service.image])[-1]
        yield from (f"image: {_to_yaml(image)}", "pull_policy: never")
    if host_name := record["placement"]["host_names"].get(name, {}).get(record["host"]):
        yield f"hostname: {_to_yaml(host_name)}"
    if any(entry["path"] in RENAMED for entry in service.env_files):
        entries = [entry | {"path": RENAMED.get(entry["path"], entry["path"])} for entry in service.env_files]
        yield f"env_file: !override {_to_yaml(entries)}"
    mounts = [
        _redirect_mount(mount, record)
        for mount in service.mounts.values()
        if mount.written.get("type") == "bind"
    ]
    for target, image in service.volume_images.items():
        # The source may name a service that is on another host.
        if (written := service.mounts[target].written)["source"] != image:
            mounts.append({**written, "source": image})
    mounts += (
        f"{anonymous[key]}:{parts.target}"
        for key in sorted(anonymous)
        if (parts := parse_key(key)).service == name
    )
    if name in (bundle.fleet_socket or ()):
        socket = {
            "type": "bind",
            "source": API_SOCKET,
            "read_only": True,
            "bind": {"create_host_path": False},
        }
        mounts += (
            socket | {"target": target} for target in service.socket_targets or ["/var/run/docker.sock"]
        )
    if any(mounts):
        yield f"volumes: {_to_yaml(list(filter(None, mounts)))}"


def _redirect_mount(mount: Mount, record: ProjectRecord) -> object:
    """Return a mount with its path on the host, or None if the user's file has that already."""
    source = mount.path
    path = locate_mount(record, source)
    is_as_written = not mount.is_resolved and source not in RENAMED.values()
    if is_as_written and path == os.path.normpath(os.path.join(record["folder"], source)):
        return None
    if "options" in mount.written:
        return ":".join((path, mount.written["target"], *mount.written["options"]))
    return {**mount.written, "source": path}


def _to_yaml(value: object) -> str:
    """Return a value on one line. Our reader keeps flags as texts, and Compose would interpolate a dollar."""
    text = json.dumps(value, ensure_ascii=False).replace("$", "$$")
    return text.replace(': "true"', ": true").replace(': "false"', ": false")
