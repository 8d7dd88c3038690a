"""Containers for one proof: started on every host, and removed whatever happens."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Address
from secrets import token_hex
from typing import Any

from overweave.agent.model.labels import PROBE_LABEL
from overweave.core.errors import EngineError, OverweaveError
from overweave.core.model import OWN_LOG_CONFIG
from overweave.core.names import make_container_name
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.protocols import EngineReader, Writer
from overweave.remote.facts.base.parsing import normalize_ip, require_text, require_uint
from overweave.remote.steps.containers import start_container
from overweave.remote.steps.context import MIN_ATTEMPTS

from .agents import ProbeEndpoint
from .busybox import build_echo_server_command

CONTAINER_NAME_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
PROBE_LIFETIME_SECONDS = 600
"""Seconds after which a probe ends by itself, should nobody remove it."""
TEMPORARY_ATTACH_ERROR = re.compile(r"attaching to network failed|network [a-z0-9]{25} not found")
"""How a start fails while an engine hangs in joining a swarm's gossip: see `StepContext.retry`. A network
that the engine has lost is named by ID; one that does not exist is named as it was asked for."""


def build_probe_command(programs: Sequence[str]) -> list[str]:
    """Build a probe container's command: start the shell commands ``programs`` in the background, and
    sleep.

    Without ``programs`` the command uses no shell, because Overweave's own probe image has none.
    """
    if not programs:
        return ["sleep", str(PROBE_LIFETIME_SECONDS)]
    return ["sh", "-c", " & ".join((*programs, f"exec sleep {PROBE_LIFETIME_SECONDS}"))]


def build_probe_spec(image: str, network_mode: str, run_id: str, port: int) -> dict[str, Any]:
    """Build the body of ``POST /containers/create`` for a probe container, which removes itself when it ends.

    ``network_mode`` is a network, or ``container:NAME`` for the namespace of that container. With a ``port``,
    the probe runs busybox's echo server on it.
    """
    program, *arguments = build_probe_command([build_echo_server_command(port)] if port else [])
    return {
        "Image": image,
        "Entrypoint": [program],
        "Cmd": arguments,
        "Labels": {PROBE_LABEL: run_id},
        "HostConfig": {
            "NetworkMode": network_mode,
            "AutoRemove": True,
            "CapAdd": ["NET_RAW"],
            "LogConfig": OWN_LOG_CONFIG,
        },
    }


@contextlib.contextmanager
def run_probe_containers(
    writers: Mapping[str, Writer],
    network_modes: Mapping[str, str],
    *,
    images: Mapping[str, str],
    port: int = 0,
    cancel: CancelFlag,
) -> Iterator[dict[str, str]]:
    """Run a probe container on every host for the duration of the block, and yield their names by host.

    For ``network_modes``, see `build_probe_spec`. Raises if a container can't be started.
    """
    # Unique per run: an endpoint of a failed start would keep the name in the store (measured).
    run_id = token_hex(4)
    names = {host: make_container_name(f"overweave-probe-{run_id}", host) for host in writers}

    def start_probe(host: str) -> None:
        """Create and start the temporary test container on one host."""
        engine = writers[host].engine
        try:
            engine.create_container(
                names[host], build_probe_spec(images[host], network_modes[host], run_id, port)
            )
        except EngineError as e:
            if "No such image" in e.message:
                e.hint = "`overweave deploy-overlay` brings the image"
            raise
        start_container(engine, names[host], is_new=True)

    def start_or_replace_probe(host: str) -> None:
        """Start a host's probe, and try a new one if the swarm's network was not ready for it."""
        for attempt in range(1, MIN_ATTEMPTS + 1):
            try:
                start_probe(host)
            except EngineError as e:
                if attempt == MIN_ATTEMPTS or not TEMPORARY_ATTACH_ERROR.search(e.message):
                    raise
                writers[host].engine.end_container(names[host])
                names[host] = make_container_name(f"overweave-probe-{token_hex(4)}", host)
            else:
                return

    try:
        run_parallel(writers, start_or_replace_probe, cancel=cancel).all()
        yield names
    finally:
        # Also after Ctrl-C. The next run removes the probes of a host that can't be reached, by their label.
        with cancel.lifted():
            run_parallel(writers, lambda host: writers[host].engine.end_container(names[host]), cancel=cancel)


def find_endpoint(engine: EngineReader, host: str, name: str, network: str) -> ProbeEndpoint:
    """Inspect a running container, and return it as a probe endpoint. Raises `OverweaveError` if it is not on
    the network."""
    # Other hosts get the name and the address, so both must be valid.
    if not CONTAINER_NAME_PATTERN.fullmatch(name):
        raise OverweaveError(f"{name!r} is not a container's name", host=host, hint="see `docker ps` there")
    container = engine.container(name)
    try:
        endpoint = ((container.get("NetworkSettings") or {}).get("Networks") or {}).get(network) or {}
        address = str(IPv4Address(require_text(endpoint.get("IPAddress"))))
        pid = require_uint((container.get("State") or {}).get("Pid"))
    except (ValueError, AttributeError):
        address, pid = "", 0
    if not pid:
        raise OverweaveError(
            f"{name} has no address on {network}, or does not run",
            host=host,
            hint="see `docker ps -a` there, then prove again",
        )
    mac, address6 = (str(endpoint.get(key) or "") for key in ("MacAddress", "GlobalIPv6Address"))
    return ProbeEndpoint(host, name, address, pid, mac, normalize_ip(address6))
