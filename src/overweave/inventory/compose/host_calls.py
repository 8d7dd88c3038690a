"""Finds the ports that services call on their own host, and the services that answer there.

A call ties two services, and a tie can refuse a placement. So a call counts only where the settings put a
name of the host and a port together. Many services have that name for a debugger alone.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Collection, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any

from overweave.core.compose import HostCall
from overweave.core.printable import to_safe_line

from .normalize import index_settings
from .placement import find_dependencies
from .ports import list_fixed_ports
from .storage import is_config_file
from .text import ComposeError, read_project_file
from .variables import IS_COMPLETE, read_variables

BRIDGE_GATEWAY = "172.17.0.1"
LOOPBACK_NAMES = ("localhost", "127.0.0.1")
HOST_ALIAS = re.compile(r"(?<![\w.-])([\w.-]+)['\"]?[:=] ?['\"]?(?:host-gateway|172\.17\.0\.1)\b")
SCHEME_PORTS = {
    "http": 80,
    "ws": 80,
    "https": 443,
    "wss": 443,
    "smtp": 25,
    "mysql": 3306,
    "mariadb": 3306,
    "postgres": 5432,
    "postgresql": 5432,
    "redis": 6379,
    "amqp": 5672,
    "mongodb": 27017,
    "mqtt": 1883,
}
COMMENT = re.compile(r"^[ \t]*#.*", re.MULTILINE)


def find_host_calls(model: Mapping[str, Any], env_files: Collection[Path]) -> Iterator[HostCall]:
    """Yield each call of a project. ``env_files`` are the project's own."""
    reader = _CallReader(model, env_files)
    for name in sorted(model["services"]):
        for port in sorted(reader.list_called_ports(name)):
            if (server := reader.find_server(name, port)) != name:
                yield HostCall(to_safe_line(name), port, to_safe_line(server))


def _list_definitions(service: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return what each file says of a service."""
    return [definition.body for definition in service["definitions"]]


def _read_env_file(path: Path) -> dict[str, str]:
    with contextlib.suppress(ComposeError):
        return {key: v for key, v in read_variables([path], {IS_COMPLETE: ""}).items() if isinstance(v, str)}
    return {}


def _read_config_file(path: Path) -> str:
    with contextlib.suppress(ComposeError):
        return COMMENT.sub("", read_project_file(path, any_bytes=True)) if is_config_file(path) else ""
    return ""


class _CallReader:
    def __init__(self, model: Mapping[str, Any], env_files: Collection[Path]) -> None:
        self._services, self._configs = model["services"], model.get("configs") or {}
        self._read_env_file, self._read_config_file = cache(_read_env_file), cache(_read_config_file)
        self._passed = {key: value for path in env_files for key, value in self._read_env_file(path).items()}
        self._ports = {
            name: [ports for ports in list_fixed_ports(service) if ports.protocol == "tcp"]
            for name, service in self._services.items()
        }
        self._in_host_network = [
            n for n, body in self._services.items() if body.get("network_mode") == "host"
        ]

    def list_called_ports(self, name: str) -> set[int]:
        definitions, environment = _list_definitions(self._services[name]), self._read_environment(name)
        aliases = HOST_ALIAS.findall(str([body.get("extra_hosts") for body in definitions]))
        hosts = {*aliases, *(LOOPBACK_NAMES if name in self._in_host_network else ())}
        text = self._read_settings(name, environment, with_files=bool(hosts))
        if not hosts and BRIDGE_GATEWAY not in text:
            return set()
        hosts.add(BRIDGE_GATEWAY)
        host = rf"(?<![\w.-])(?:{'|'.join(map(re.escape, hosts))})(?![\w.-])"
        # As in HOST:80, `-h HOST -p 80`, and `host: HOST` above `port: 80`.
        port = r"""(?::|['",;\s]{1,40}(?:-[pP]|[\w-]{0,40}(?i:port))['",=:\s]{0,9})(\d{1,5})\b"""
        url = rf"\b([a-z]{{2,10}})(?:\+\w{{1,20}})?://(?:[^\s/@]{{0,300}}@)?{host}(?!:)"
        found = {
            *map(int, re.findall(host + port, text)),
            *(SCHEME_PORTS.get(scheme, 0) for scheme in re.findall(url, text)),
            *(
                self._find_port_beside(key, environment)
                for key, value in environment.items()
                if value in hosts
            ),
        }
        return {number for number in found if 0 < number < 65536}

    def find_server(self, caller: str, port: int) -> str:
        """Return the one service that answers at a port of its host; "" if there is none, or several."""
        servers = [n for n, own in self._ports.items() if any(p.first <= port <= p.last for p in own)]
        if not servers:
            # Services in the host's network may each listen on the same port of their own host.
            needed = find_dependencies(self._services[caller])
            others = [n for n in self._in_host_network if n in needed or caller not in self._in_host_network]
            naming = [n for n in others if re.search(rf"(?<![\w.]){port}\b", str(self._services[n]))]
            servers = naming or [n for n in others if n in needed and caller not in self._in_host_network]
        return servers[0] if len(servers) == 1 else ""

    def _find_port_beside(self, key: str, environment: Mapping[str, str]) -> int:
        """Return the port that goes with a variable such as DB_HOST: DB_PORT, or else the one that the
        service `db` publishes; 0 if it has none."""
        prefix, word, _ = key.upper().partition("HOST")
        if not word:
            return 0
        if written := environment.get(f"{key[: len(prefix)]}{'PORT' if key.isupper() else 'port'}"):
            return int(written) if re.fullmatch(r"[0-9]{1,5}", written) else 0
        words = {*re.split(r"[\W_]+", prefix.lower())} - {""}
        named = (
            own[0].first
            for name, own in self._ports.items()
            if own
            and words & {name, re.split("[:@]", str(self._services[name].get("image")).split("/")[-1])[0]}
        )
        return next(named, 0)

    def _read_environment(self, name: str) -> dict[str, str]:
        service, environment = self._services[name], dict[str, str]()
        for path in service.get("env_file") or ():
            environment |= self._read_env_file(path) if isinstance(path, Path) else {}
        for body in _list_definitions(service):
            for key, value in index_settings(body.get("environment")).items():
                environment[str(key)] = self._passed.get(key, "") if value is None else str(value)
        return environment

    def _read_settings(self, name: str, environment: Mapping[str, str], *, with_files: bool) -> str:
        """Return the text of a service's variables and commands, and of its configs and single files."""
        service = self._services[name]
        commands = (body.get(key) for body in _list_definitions(service) for key in ("entrypoint", "command"))
        texts = [*environment.values(), *map(str, filter(None, commands))]
        if with_files:
            configs = [self._configs.get(key) or {} for key in service.get("configs") or ()]
            mounted = (mount.get("source") for mount in (service.get("volumes") or {}).values())
            paths = (*mounted, *(config.get("file") for config in configs))
            texts += (self._read_config_file(path) for path in paths if isinstance(path, Path))
            texts += (str(config.get("content") or "") for config in configs)
        return "\0".join(texts)
