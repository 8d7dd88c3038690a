"""Containers for one proof: started on every host, and removed whatever happens."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Address
from secrets import token_hex
from typing import Any

from overweave.core.errors import EngineError, OverweaveError
from overweave.core.model import OWN_LOG, PROBE_LABEL
from overweave.core.names import container_name
from overweave.core.parallel import Cancel, each
from overweave.core.protocols import EngineReader, Writer
from overweave.remote.facts.parsing import ip, text, whole

from .agents import ProbeEndpoint
from .busybox import server

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
LIFETIME = 600
"""Seconds after which a probe ends by itself, should nobody remove it."""


def command(programs: Sequence[str]) -> list[str]:
    """What a probe runs. Only ``programs`` need a shell, which a host's own image lacks."""
    if not programs:
        return ["sleep", str(LIFETIME)]
    return ["sh", "-c", " & ".join((*programs, f"exec sleep {LIFETIME}"))]


def probe_spec(image: str, mode: str, run: str, port: int) -> dict[str, Any]:
    """The body of ``POST /containers/create``: on the network ``mode``, or in the namespace of the container
    that ``container:NAME`` names. With a ``port``, it runs busybox's `server` there. The probe removes itself
    when it ends."""
    program, *arguments = command([server(port)] if port else [])
    return {
        "Image": image,
        "Entrypoint": [program],
        "Cmd": arguments,
        "Labels": {PROBE_LABEL: run},
        "HostConfig": {
            "NetworkMode": mode,
            "AutoRemove": True,
            "CapAdd": ["NET_RAW"],
            "LogConfig": OWN_LOG,
        },
    }


@contextlib.contextmanager
def running_probes(
    writers: Mapping[str, Writer],
    modes: Mapping[str, str],
    *,
    images: Mapping[str, str],
    port: int = 0,
    cancel: Cancel,
) -> Iterator[dict[str, str]]:
    """The name of a probe on every host, for the length of a block. ``modes``: see `probe_spec`. Raises if
    one can't be started."""
    # Unique per run: an endpoint of a failed start would keep the name in the store (measured).
    run = token_hex(4)
    names = {host: container_name(f"overweave-probe-{run}", host) for host in writers}

    def start(host: str) -> None:
        engine = writers[host].engine
        try:
            engine.create_container(names[host], probe_spec(images[host], modes[host], run, port))
        except EngineError as e:
            if "No such image" in e.message:
                e.hint = "`fab deploy-overlay` brings the image"
            raise
        engine.start_container(names[host])

    try:
        each(writers, start, cancel=cancel).all()
        yield names
    finally:
        # Also after Ctrl-C. The next run removes the probes of a host that can't be reached, by their label.
        with cancel.lifted():
            each(writers, lambda host: writers[host].engine.end_container(names[host]), cancel=cancel)


def find_endpoint(engine: EngineReader, host: str, name: str, network: str) -> ProbeEndpoint:
    """A running container to prove from. Raises `OverweaveError` if it is not on the network."""
    # Other hosts get the name and the address, so both must be valid.
    if not NAME.fullmatch(name):
        raise OverweaveError(f"{name!r} is not a container's name", host=host, hint="see `docker ps` there")
    container = engine.container(name)
    try:
        endpoint = ((container.get("NetworkSettings") or {}).get("Networks") or {}).get(network) or {}
        address = str(IPv4Address(text(endpoint.get("IPAddress"))))
        pid = whole((container.get("State") or {}).get("Pid"))
    except (ValueError, AttributeError):
        address, pid = "", 0
    if not pid:
        raise OverweaveError(
            f"{name} has no address on {network}, or does not run",
            host=host,
            hint="see `docker ps -a` there, then prove again",
        )
    mac, address6 = (str(endpoint.get(key) or "") for key in ("MacAddress", "GlobalIPv6Address"))
    return ProbeEndpoint(host, name, address, pid, mac, ip(address6))
