"""Where docker-proxy sends the connections to a published port."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING

from overweave.agent.model.record_json import is_ip
from overweave.agent.model.records import Published, Target

if TYPE_CHECKING:
    from collections.abc import Iterable


class DockerProxyCache:
    """A cache of where docker-proxy forwards each published port. It scans the processes at most once in a
    round, and only for a new port."""

    def __init__(self) -> None:
        self._known: dict[tuple[str, str, int], Target] = {}
        self._running: dict[tuple[str, int], Target] | None = None

    def start_round(self, ports: Iterable[Published]) -> None:
        """Forget the containers that no longer publish a port, and allow a new scan of the processes."""
        ids = {port.id for port in ports}
        self._known, self._running = (
            {key: target for key, target in self._known.items() if key[0] in ids},
            None,
        )

    def find_target(self, port: Published) -> Target | None:
        """Return the address and port to which docker-proxy forwards a published port, or None if no proxy
        serves it."""
        key = port.id, port.address, port.port
        if key not in self._known:
            if self._running is None:
                self._running = _scan_docker_proxies()
            if target := self._running.get((port.address, port.port)):
                self._known[key] = target
        return self._known.get(key)


def _scan_docker_proxies() -> dict[tuple[str, int], Target]:
    """Return the target of each running TCP docker-proxy, by the host's address and port."""
    found = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, KeyError, ValueError), open(f"/proc/{pid}/cmdline", "rb") as file:
            program, *words = file.read(1024).decode().split("\0")
            flags = dict(zip(words, words[1:]))
            if (
                program.endswith("docker-proxy")
                and flags["-proto"] == "tcp"
                and is_ip(flags["-container-ip"])
                and _is_in_host_network(pid)
            ):
                target = Target(flags["-container-ip"], int(flags["-container-port"]) & 0xFFFF)
                found[flags["-host-ip"], int(flags["-host-port"])] = target
    return found


def _is_in_host_network(pid: str) -> bool:
    """Return whether a process is in the host's network namespace, to exclude the docker-proxy processes
    of Docker in Docker.

    This compares /proc/PID/net/dev, which has one inode per namespace. Using /proc/PID/ns/net would need
    the right to trace the process.
    """
    return os.path.samefile(f"/proc/{pid}/net/dev", "/proc/thread-self/net/dev")
