"""Writes the Compose files that give the containers which plain Compose has started. Pure.

Their own files won't do: those may be gone or edited, lack the variables of a shell, or have been written by
a container.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from overweave.agent.model.compose_insides import (
    COMPOSE_PREFIX,
    PROJECT_LABEL,
    lacks_service_alias,
    make_replica_pattern,
    name_label,
    parse_dependencies,
)
from overweave.agent.model.mount_paths import get_relocated_paths, is_within, locate_mount
from overweave.agent.model.placement import ProjectRecord
from overweave.agent.model.shared_containers import API_SOCKET
from overweave.agent.model.shipping import CONTROL_MODE
from overweave.agent.project.adoption.requests import FoundContainer
from overweave.agent.project.data.places import ANONYMOUS_NAME
from overweave.core.declared_networks import PREDEFINED_NETWORKS
from overweave.inventory.compose.variables import ASSIGNMENT
from overweave.projects.reading.model import ADOPTED_FILE, ENV_FILE, RENAMED, Service
from overweave.projects.reading.variables import quote_value
from overweave.projects.survey.facts import HostState

from .host_files import ORIGIN_LABEL, read_origin
from .settings import describe_settings, list_own_variables

Files = dict[str, tuple[str, int]]
"""The text and the mode of each file, by its path in the project."""
SIDE_FOLDER = ".adopted"


@dataclass(frozen=True, repr=False)
class Adoptee:
    """A service whose containers on a host we have not started. ``wanted`` is what the user's files have
    under its name, and ``replaced`` are their networks, which span the hosts from now on."""

    host: str
    name: str
    state: HostState
    found: FoundContainer
    wanted: Service | None
    replaced: Collection[str]

    @property
    def labels(self) -> Mapping[str, str]:
        return self.found["inspected"]["Config"]["Labels"] or {}

    @property
    def mounts(self) -> list[Any]:
        """Its own mounts, without those that `volumes_from` has brought, and without the fleet socket."""
        inspected = self.found["inspected"]
        given, mounts = inspected["HostConfig"], inspected["Mounts"] or ()
        own = {*(mount["Target"] for mount in given.get("Mounts") or ()), *self._list_bind_targets()}
        own.update(inspected["Config"].get("Volumes") or ())
        return [
            mount
            for mount in sorted(mounts, key=lambda mount: mount["Destination"])
            if (mount["Destination"] in own or not given.get("VolumesFrom")) and mount["Source"] != API_SOCKET
        ]

    def _list_bind_targets(self) -> list[str]:
        binds = self.found["inspected"]["HostConfig"].get("Binds") or ()
        return [os.path.normpath(bind.split(":")[1]) for bind in binds if ":" in bind]

    def relate_source(self, source: str, target: str) -> str:
        """Return the path by which the user's files would mount a path of the host. The rules for data must
        see the same place in both releases."""
        record, mount = self.state.record, self.wanted and self.wanted.mounts.get(target)
        is_conflict = any((name, at) == (self.name, target) for name, _, at in self.state.conflicts)
        if mount and mount.path and not is_conflict:
            # A host has accepted a writable path that differs only by links.
            is_writable = any(m["RW"] for m in self.mounts if m["Destination"] == target)
            if is_writable or locate_mount(record, mount.path) == source:
                return mount.path
        return _relate_by_record(record, source)


def _relate_by_record(record: ProjectRecord, source: str) -> str:
    tops = {".": record["folder"], **get_relocated_paths(record)}
    for path, top in sorted(tops.items(), key=lambda paths: -len(paths[1])):
        related = os.path.normpath(path + source[len(top) :])
        if path != "~" and is_within(source, top) and locate_mount(record, related) == source:
            return related
    return source


@dataclass(repr=False)
class ProjectWriter:
    """Writes one project from a container of each service. ``side_files`` has those that only the hosts of a
    service get, and ``mounted`` the paths of the project that it mounts."""

    project: str
    adoptees: Mapping[str, Adoptee]
    side_files: dict[str, Files] = field(default_factory=dict)
    mounted: dict[str, set[str]] = field(default_factory=dict)
    _sections: dict[str, dict[str, Any]] = field(default_factory=dict)

    def write_common_files(self) -> Files:
        """Return the files that all hosts get, and fill in the fields."""
        services = {name: self._describe_service(adoptee) for name, adoptee in self.adoptees.items()}
        text = json.dumps({"services": services, **self._sections}, indent=1, ensure_ascii=False)
        # The only variable is the project's folder, which a bound volume needs.
        text = text.replace("$", "$$").replace('"device": "$${PWD}/', '"device": "${PWD}/')
        return {
            ADOPTED_FILE: (f"{text}\n", CONTROL_MODE),
            ENV_FILE: (f"COMPOSE_FILE={quote_value(ADOPTED_FILE)}\n", CONTROL_MODE),
        }

    def _describe_service(self, adoptee: Adoptee) -> dict[str, Any]:
        self.side_files[adoptee.name], self.mounted[adoptee.name] = {}, set()
        body = describe_settings(adoptee.found)
        given, count = (
            adoptee.found["inspected"]["HostConfig"],
            len(adoptee.state.list_containers(adoptee.name)),
        )
        name = adoptee.found["inspected"]["Name"].lstrip("/")
        usual = rf"([0-9a-f]{{12}}_)?{make_replica_pattern(self.project, adoptee.name)}(_\w+)?"
        body |= {
            "container_name": "" if re.fullmatch(usual, name) or count > 1 else name,
            "scale": count if count > 1 else 0,
            "labels": body.get("labels", {}) | {ORIGIN_LABEL: json.dumps(read_origin(adoptee.labels))},
            "depends_on": dict(self._list_dependencies(adoptee)),
            "volumes": [*self._list_mounts(adoptee)],
            "volumes_from": [self._refer(adoptee, source, "") for source in given.get("VolumesFrom") or ()],
            "configs": [*self._list_copied_files(adoptee)],
            "security_opt": [self._keep_profile(adoptee, word) for word in body.get("security_opt", ())],
            **{key: self._refer_to_owner(adoptee, body.get(key, "")) for key in ("ipc", "pid")},
            **self._describe_environment(adoptee),
            **self._describe_networks(adoptee),
        }
        return {key: value for key, value in body.items() if value or key in ("command", "entrypoint")}

    def _add_side_file(self, adoptee: Adoptee, suffix: str, text: str, mode: int = CONTROL_MODE) -> str:
        path = f"{SIDE_FOLDER}/{adoptee.name}.{suffix}"
        self.side_files[adoptee.name][path] = text, mode
        return f"./{path}"

    def _describe_environment(self, adoptee: Adoptee) -> dict[str, Any]:
        """Return the keys for the variables. In an env file, they reach only the service's own hosts."""
        variables = list_own_variables(adoptee.found)
        odd = {name: value for name, value in variables.items() if not ASSIGNMENT.fullmatch(name)}
        text = "".join(f"{n}={quote_value(value)}\n" for n, value in variables.items() if n not in odd)
        return {"environment": odd, "env_file": text and [self._add_side_file(adoptee, "env", text)]}

    def _keep_profile(self, adoptee: Adoptee, option: str) -> str:
        """Return a security option as Compose takes it. The engine has a seccomp profile's text."""
        if not option.startswith("seccomp={"):
            return option
        return f"seccomp={self._add_side_file(adoptee, 'seccomp.json', option.partition('=')[2])}"

    def _list_copied_files(self, adoptee: Adoptee) -> Iterator[dict[str, str]]:
        for number, (target, text) in enumerate(sorted(adoptee.found["copied"].items()), 1):
            key = f"{adoptee.name}.{number}"
            file = self._add_side_file(adoptee, f"{number}.config", text, 0o444)
            self._sections.setdefault("configs", {})[key] = {"file": file}
            yield {"source": key, "target": target}

    def _list_dependencies(self, adoptee: Adoptee) -> Iterator[tuple[str, dict[str, object]]]:
        """Yield the entries of `depends_on`. Compose 1 has not recorded them, so the user's stand in."""
        wanted = adoptee.wanted.dependencies if adoptee.wanted else {}
        guessed = ",".join(f"{name}:{needed.condition}" for name, needed in wanted.items())
        recorded = parse_dependencies(adoptee.labels.get(name_label("depends_on"), guessed))
        for name, (condition, restart) in recorded.items():
            if name in self.adoptees:
                yield name, {"condition": condition or "service_started", "restart": restart}

    def _find_service(self, adoptee: Adoptee, container: str) -> str:
        """Return the service of a container with this ID or name; "" if it is none of the release."""
        own = (c for c in adoptee.state.containers if c.service in self.adoptees)
        return next((c.service for c in own if container.strip("/") in (c.id, c.name)), "")

    def _refer(self, adoptee: Adoptee, reference: str, prefix: str) -> str:
        """Return the name of a container's service, since that may get new containers."""
        container, colon, rest = reference.partition(":")
        service = self._find_service(adoptee, container)
        return f"{prefix}{service}{colon}{rest}" if service else f"container:{reference}"

    def _refer_to_owner(self, adoptee: Adoptee, mode: str) -> str:
        kind, _, container = mode.partition(":")
        return self._refer(adoptee, container, "service:") if kind == "container" else mode

    def _describe_networks(self, adoptee: Adoptee) -> dict[str, Any]:
        """Return the keys for the networks. They are external: a rollback leaves them across the hosts."""
        inspected, networks, links = adoptee.found["inspected"], {}, {}
        mode = inspected["HostConfig"]["NetworkMode"]
        first = "bridge" if mode == "default" else mode
        macs = {first: inspected["Config"].get("MacAddress"), **adoptee.found["macs"]}
        if mode in PREDEFINED_NETWORKS or mode.startswith("container:"):
            links = dict.fromkeys(inspected["HostConfig"].get("Links") or ())
            own = {"network_mode": self._refer_to_owner(adoptee, mode), "mac_address": macs[first]}
            return own | self._name_links(adoptee, links)
        automatic = (adoptee.name, inspected["Name"].lstrip("/"), inspected["Id"][:12])
        for name, endpoint in inspected["NetworkSettings"]["Networks"].items():
            if name in PREDEFINED_NETWORKS:
                continue
            # Across hosts, an address may be a pin or a swarm's choice, or lie outside the new subnet.
            is_local = name not in (*adoptee.found["fleet_networks"], *adoptee.replaced)
            is_fixed = is_local or (adoptee.wanted and adoptee.wanted.has_fixed_address)
            asked = (is_fixed and endpoint.get("IPAMConfig")) or {}
            settings = {
                "aliases": sorted({*(endpoint.get("Aliases") or ())}.difference(automatic)),
                "ipv4_address": asked.get("IPv4Address"),
                "ipv6_address": asked.get("IPv6Address"),
                "link_local_ips": (endpoint.get("IPAMConfig") or {}).get("LinkLocalIPs"),
                "mac_address": macs.get(name),
                "driver_opts": endpoint.get("DriverOpts"),
                # The container is created on this one. Before Docker 25, no other can have a MAC address.
                "priority": int(name == first != min(inspected["NetworkSettings"]["Networks"])),
                "gw_priority": endpoint.get("GwPriority"),
            }
            networks[name] = {key: value for key, value in settings.items() if value}
            if lacks_service_alias(
                inspected["Name"].lstrip("/"), adoptee.name, endpoint.get("Aliases") or ()
            ):
                networks[name]["use_service_name_alias"] = False
            links |= dict.fromkeys(endpoint.get("Links") or ())
            self._sections.setdefault("networks", {})[name] = {"name": name, "external": True}
        return {"networks": networks, **self._name_links(adoptee, links)}

    def _name_links(self, adoptee: Adoptee, links: Mapping[str, None]) -> dict[str, list[str]]:
        keys: dict[str, list[str]] = {"links": [], "external_links": []}
        for link in links:
            container, _, alias = link.partition(":")
            container, alias = container.strip("/"), alias.rpartition("/")[2] or container
            if not (service := self._find_service(adoptee, container)):
                keys["external_links"].append(f"{container}:{alias}")
            elif not container.endswith(alias):
                keys["links"].append(service if alias == service else f"{service}:{alias}")
        return keys

    def _list_mounts(self, adoptee: Adoptee) -> Iterator[dict[str, Any]]:
        given = adoptee.found["inspected"]["HostConfig"]
        asked = {mount["Target"]: mount for mount in given.get("Mounts") or ()}
        for mount in adoptee.mounts:
            target, kind = mount["Destination"], mount["Type"]
            entry = {"type": kind, "target": target, "read_only": not mount["RW"]}
            more = asked.get(target, {})
            if target in adoptee.found["copied"]:
                continue
            if kind == "bind":
                source = self._write_path(adoptee, mount["Source"], target, "./")
                label = {"z", "Z"}.intersection(mount.get("Mode", "").split(","))
                options = {"create_host_path": target not in asked} | (
                    {"selinux": min(label)} if label else {}
                )
                if mount.get("Propagation", "") not in ("", "rprivate"):
                    options["propagation"] = mount["Propagation"]
                yield entry | {"source": source, "bind": options}
            elif kind == "volume" and ANONYMOUS_NAME.fullmatch(mount["Name"]):
                # Compose hands the volume on to the next container.
                if target not in (adoptee.found["defaults"].get("Volumes") or ()):
                    yield entry
            elif kind == "volume":
                subpath = (more.get("VolumeOptions") or {}).get("Subpath")
                entry |= {"volume": {"subpath": subpath}} if subpath else {}
                yield entry | {"source": self._add_volume(adoptee, mount["Name"], target)}
            elif kind == "tmpfs" and more:
                found = more.get("TmpfsOptions") or {}
                limits = {"size": found.get("SizeBytes"), "mode": found.get("Mode")}
                yield entry | {"tmpfs": {key: value for key, value in limits.items() if value}}
            elif more:
                yield entry | {"source": more["Source"]}

    def _write_path(self, adoptee: Adoptee, source: str, target: str, prefix: str) -> str:
        path = adoptee.relate_source(source, target)
        if path.startswith(("/", "~")):
            return path
        self.mounted[adoptee.name].add(path)
        return prefix + next((name for name, renamed in RENAMED.items() if renamed == path), path)

    def _add_volume(self, adoptee: Adoptee, name: str, target: str) -> str:
        """Declare a volume, and return its key. Compose would offer to recreate one whose settings differ."""
        volume = adoptee.found["volumes"][name]
        labels, options = volume.get("Labels") or {}, dict(volume.get("Options") or {})
        if "bind" in options.get("o", "") and options.get("device"):
            options["device"] = self._write_path(adoptee, options["device"], target, "${PWD}/")
        is_own = labels.get(PROJECT_LABEL) == self.project
        settings = {
            "driver": volume.get("Driver") != "local" and volume.get("Driver"),
            "driver_opts": options,
            "labels": {key: value for key, value in labels.items() if not key.startswith(COMPOSE_PREFIX)},
        }
        key = labels.get(name_label("volume"), name) if is_own else name
        declared = {k: value for k, value in settings.items() if value} if is_own else {"external": True}
        self._sections.setdefault("volumes", {})[key] = {"name": name, **declared}
        return str(key)
