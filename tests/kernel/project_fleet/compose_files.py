"""Reads a project's files as Compose does. It shares no code with the product's reader, which it checks."""

from __future__ import annotations

import os
import re
import shlex
from typing import NamedTuple

import yaml

SERVICE_KEYS = {
    *("command", "container_name", "depends_on", "deploy", "entrypoint", "env_file", "environment"),
    *("expose", "healthcheck", "hostname", "image", "init", "labels", "links", "network_mode", "networks"),
    *("ports", "profiles", "pull_policy", "restart", "scale", "secrets", "stop_grace_period"),
    *("pre_stop", "stop_signal", "user", "volumes", "working_dir"),
}
RESOURCES = ("networks", "volumes", "secrets")
VARIABLE = re.compile(r"\$(?:\$|(\w+)|\{(\w+)(?:(:?[-?])([^}]*))?\})")
ASSIGNMENT = re.compile(r"""(?m)^(?:export )?(\w+)=(?:"((?:\\.|[^"\\])*)"|'([^']*)'|(.*))""")


class DockerError(Exception):
    pass


class Tagged(NamedTuple):
    """A value with `!override`, or None for `!reset`."""

    value: object


class ComposeLoader(yaml.CSafeLoader):
    def construct_override(self, node):
        if isinstance(node, yaml.MappingNode):
            return Tagged(self.construct_mapping(node, deep=True))
        return Tagged(self.construct_sequence(node, deep=True) if node.id == "sequence" else node.value)


ComposeLoader.add_constructor("!reset", lambda loader, node: Tagged(None))
ComposeLoader.add_constructor("!override", ComposeLoader.construct_override)


def map_texts(value, change):
    if isinstance(value, Tagged):
        return Tagged(map_texts(value.value, change))
    if isinstance(value, dict):
        return {key: map_texts(inner, change) for key, inner in value.items()}
    if isinstance(value, list):
        return [map_texts(inner, change) for inner in value]
    return change(value) if isinstance(value, str) else value


def interpolate(text, variables):
    def replace(match):
        name, operator = match[1] or match[2], match[3] or ""
        is_missing = not variables.get(name) if operator.startswith(":") else name not in variables
        if is_missing and operator.endswith("?"):
            raise DockerError(f"required variable {name} is missing a value: {match[4]}")
        return "$" if not name else match[4] if operator and is_missing else variables.get(name, "")

    return VARIABLE.sub(replace, text)


def parse_env_file(text, outer):
    """Return a file's variables. Its values may use the ``outer`` ones."""
    variables = {}
    for match in ASSIGNMENT.finditer(text):
        name, quoted, literal, bare = match.groups()
        if quoted is not None:
            escapes = {"n": "\n", "r": "\r", "$": "$$"}
            bare = re.sub(r"\\(.)", lambda found, known=escapes: known.get(found[1], found[1]), quoted)
        variables[name] = literal if bare is None else interpolate(bare, variables | outer)
    return variables


def _apply_tags(base, document):
    """Take what a file resets or overrides out of the earlier files, and return it without its tags."""
    plain = {}
    for key, value in document.items():
        if isinstance(value, Tagged):
            base.pop(key, None)
            if (value := value.value) is None:
                continue
        plain[key] = _apply_tags(base.get(key) or {}, value) if isinstance(value, dict) else value
    return plain


def _merge(base, other, key=""):
    if isinstance(base, dict) and isinstance(other, dict):
        return base | {name: _merge(base.get(name), value, name) for name, value in other.items()}
    if not isinstance(base, list) or key in ("command", "entrypoint", "test"):
        return other
    if key in ("volumes", "secrets"):
        return list({entry["target"]: entry for entry in (*base, *other)}.values())
    return [*base, *(entry for entry in other if entry not in base)]


def _expand_mount(mount, folder):
    if isinstance(mount, str):
        source, target, mode = [*mount.split(":"), ""][:3] if ":" in mount else ("", mount, "")
        kind = "bind" if source.startswith((".", "/")) else "volume"
        mount = {"type": kind, "target": target, kind: {"create_host_path": True} if kind == "bind" else {}}
        mount |= ({"source": source} if source else {}) | ({"read_only": True} if "ro" in mode else {})
    if mount["type"] == "bind":
        return mount | {"source": os.path.normpath(os.path.join(folder, mount["source"]))}
    if mount["type"] != "volume":
        raise NotImplementedError(mount)
    return mount


def _expand_port(port):
    if isinstance(port, dict):
        return port
    numbers, _, protocol = str(port).partition("/")
    *outside, target = numbers.split(":")
    published = dict(zip(("published", "host_ip"), reversed(outside), strict=False))
    return {"mode": "ingress", "target": int(target), "protocol": protocol or "tcp", **published}


def _expand_pairs(pairs):
    if isinstance(pairs, list):
        pairs = dict(pair.split("=", 1) if "=" in pair else (pair, None) for pair in pairs)
    return {key: value if value is None else str(value) for key, value in pairs.items()}


def _expand_service(body, folder):
    """Return a service's settings in their long forms."""

    def index(names):
        return names if isinstance(names, dict) else dict.fromkeys(names)

    def split(command):
        return shlex.split(command) if isinstance(command, str) else command

    dependency = {"condition": "service_started", "required": True}
    expanders = {
        "command": split,
        "entrypoint": split,
        "environment": _expand_pairs,
        "labels": _expand_pairs,
        "networks": index,
        "depends_on": lambda names: {name: dependency | (own or {}) for name, own in index(names).items()},
        "volumes": lambda mounts: [_expand_mount(mount, folder) for mount in mounts],
        "ports": lambda ports: [*map(_expand_port, ports)],
        "env_file": lambda files: [
            {"path": file} if isinstance(file, str) else file
            for file in ([files] if isinstance(files, str) else files)
        ],
        "secrets": lambda names: [
            {"source": name, "target": f"/run/secrets/{name}"} if isinstance(name, str) else name
            for name in names
        ],
    }
    settings = {key: value for key, value in body.items() if value is not None and key[:2] != "x-"}
    return {key: expanders[key](value) if key in expanders else value for key, value in settings.items()}


class ProjectFiles:
    """The files of one call of Compose. ``locate`` leads from a host's path to one of this machine."""

    def __init__(self, locate, folder, environment, *, name="", files=(), env_file=""):
        self._locate, self.folder = locate, folder
        text = self._read(env_file) if env_file else self._read(".env", is_required=False)
        self.variables = parse_env_file(text, environment) | environment
        self.files = files or [*filter(None, self.variables.get("COMPOSE_FILE", "").split(":"))]
        if not self.files and locate(f"{folder}/compose.yaml").exists():
            self.files = ["compose.yaml"]
        if self.files:
            self.files = [os.path.normpath(os.path.join(folder, file)) for file in self.files]
            self.folder = os.path.dirname(self.files[0])
        self.name = name or self.variables.get("COMPOSE_PROJECT_NAME", "")

    def _read(self, path, *, is_required=True):
        try:
            return self._locate(os.path.join(self.folder, path)).read_text()
        except FileNotFoundError:
            if is_required:
                raise DockerError(f"open {path}: no such file or directory") from None
            return ""

    def resolve(self, named=()):
        """Return what `compose config` prints. The ``named`` services count in spite of their profiles."""
        if not self.files:
            raise DockerError("no configuration file provided: not found")
        model = {}
        for file in self.files:
            document = yaml.load(self._read(file), ComposeLoader)
            document = _apply_tags(model, map_texts(document, lambda t: interpolate(t, self.variables)))
            bodies = (document.get("services") or {}).items()
            document["services"] = {name: _expand_service(body, self.folder) for name, body in bodies}
            model = _merge(model, document)
        if unknown := [k for k in model.keys() - {"name", "services", *RESOURCES} if k[:2] != "x-"]:
            raise NotImplementedError(unknown)
        project = self.name or model.get("name") or os.path.basename(self.folder)
        profiles = {*self.variables.get("COMPOSE_PROFILES", "").split(",")}
        services = {
            name: self._complete_service(name, body)
            for name, body in model["services"].items()
            if name in named or not body.get("profiles") or profiles & {*body["profiles"]}
        }
        resolved = {"name": project, "services": services}
        for name, body in services.items():
            for other, needed in body.get("depends_on", {}).items():
                if other not in services and needed["required"]:
                    raise DockerError(f'service "{name}" depends on undefined service "{other}"')
            for section, key in _list_resources(body):
                declared = model.get(section) or {}
                if key not in declared and (section, key) != ("networks", "default"):
                    raise DockerError(f'service "{name}" refers to undefined {section[:-1]} {key}')
                resolved.setdefault(section, {})[key] = self._name_resource(project, key, declared.get(key))
        return resolved

    def _name_resource(self, project, key, body):
        body = body or {}
        file = {"file": os.path.normpath(os.path.join(self.folder, body["file"]))} if "file" in body else {}
        if (options := body.get("driver_opts") or {}).get("device", "").startswith("."):
            device = os.path.normpath(os.path.join(self.folder, options["device"]))
            body = body | {"driver_opts": options | {"device": device}}
        return {"name": key if body.get("external") else f"{project}_{key}"} | body | file

    def _complete_service(self, name, body):
        if unknown := body.keys() - SERVICE_KEYS:
            raise NotImplementedError(unknown)
        if "image" not in body:
            raise DockerError(f'service "{name}" has neither an image nor a build context specified')
        if body.get("network_mode") and body.get("networks"):
            raise DockerError(f"service {name} declares mutually exclusive `network_mode` and `networks`")
        environment = {}
        for entry in body.pop("env_file", ()):
            text = self._read(entry["path"], is_required=entry.get("required", True))
            environment |= parse_env_file(text, self.variables)
        for key, value in body.get("environment", {}).items():
            environment[key] = self.variables.get(key) if value is None else value
        networks = {} if body.get("network_mode") else body.get("networks") or {"default": None}
        body |= {"environment": environment, "networks": networks}
        return {key: value for key, value in body.items() if value not in ({}, [])}


def _list_resources(body):
    volumes = (mount for mount in body.get("volumes", ()) if mount["type"] == "volume")
    return [
        *(("networks", key) for key in body.get("networks", ())),
        *(("volumes", mount["source"]) for mount in volumes if mount.get("source")),
        *(("secrets", secret["source"]) for secret in body.get("secrets", ())),
    ]
