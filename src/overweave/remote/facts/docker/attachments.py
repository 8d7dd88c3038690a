"""The networks to which the containers of a host are attached, as its engine lists them."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.network_names import read_aliases
from overweave.core.errors import EngineError
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.protocols import EngineReader, Json, call_ignoring_404
from overweave.remote.facts.base.parsing import (
    get_nested,
    get_text_at,
    require_text,
    require_texts,
    translate_parse_errors,
)

from .containers import pick_primary_name

SWARM_SERVICE = "com.docker.swarm.service.name"


@frozen
class Attachment:
    """The connection of one container to one network, from the engine's list of containers.

    - ``created``: when the container was created, in seconds since 1970.
    - ``network``: the network's ID.
    - ``endpoint``: the endpoint's ID; empty while the container does not run.
    - ``fixed``: whether the engine was told the container's address: by the user, or by a swarm.
    - ``project``, ``service``: the container's Compose project and service; empty for containers that are not
      from Compose.
    - ``swarm_service``: the swarm service of which the container is a task; empty if there is none.
    """

    container: str
    running: bool
    created: int
    network: str
    network_name: str
    endpoint: str
    address: str
    mac: str
    fixed: bool = False
    project: str = ""
    service: str = ""
    swarm_service: str = ""
    address6: str = ""

    @property
    def has_dns(self) -> bool:
        """Whether the engine resolves names on this network."""
        return self.network_name not in ("bridge", "host", "none")

    def names(self, aliases: Mapping[str, frozenset[str]]) -> frozenset[str]:
        """Return the container's DNS names on this network, in lower case.

        If ``aliases`` has no entry for its endpoint, the name of its Compose service is the only known alias.
        """
        known = aliases.get(self.endpoint, (self.service,))
        return frozenset(name.lower() for name in (self.container, *known) if name)


class EndpointNames(NamedTuple):
    """The names that are ``resolved`` to an endpoint, and the ``aliases`` and ``hostname`` among them."""

    resolved: frozenset[str]
    aliases: Sequence[str]
    hostname: str = ""


def parse_attachments(containers: Iterable[Json]) -> tuple[Attachment, ...]:
    """Read the answer to ``GET /containers/json?all=1``. It has everything but aliases.

    Raises `ValueError` if the answer is not as the engine's API documents it.
    """
    attachments = []
    for raw in containers:
        name = pick_primary_name(raw.get("Names"))
        labels = raw.get("Labels") or {}
        created = raw.get("Created")
        networks = get_nested(raw, "NetworkSettings", "Networks") or {}
        for network, endpoint in networks.items():
            if not isinstance(endpoint, dict):
                continue
            attachments.append(
                Attachment(
                    container=name,
                    running=raw.get("State") in ("running", "paused"),
                    created=created if isinstance(created, int) else 0,
                    network=get_text_at(endpoint, "NetworkID"),
                    network_name=require_text(network),
                    endpoint=get_text_at(endpoint, "EndpointID"),
                    address=get_text_at(endpoint, "IPAddress"),
                    mac=get_text_at(endpoint, "MacAddress").lower(),
                    fixed=bool(get_nested(endpoint, "IPAMConfig", "IPv4Address")),
                    project=to_safe_line(labels.get(PROJECT_LABEL) or "", 100),
                    service=to_safe_line(labels.get(SERVICE_LABEL) or "", 100),
                    swarm_service=to_safe_line(labels.get(SWARM_SERVICE) or "", 100),
                    address6=get_text_at(endpoint, "GlobalIPv6Address"),
                )
            )
    return tuple(attachments)


def list_attachments(engine: EngineReader) -> tuple[Attachment, ...]:
    """List the network attachments of all containers of an engine. Raises `EngineError`."""
    with translate_parse_errors("the engine's containers can't be read", "`docker ps -a`"):
        return parse_attachments(engine.containers())


def inspect_aliases(engine: EngineReader, attachments: Collection[Attachment]) -> dict[str, frozenset[str]]:
    """Fetch all further names of these containers, by endpoint ID."""
    return {endpoint: found.resolved for endpoint, found in inspect_names(engine, attachments).items()}


def inspect_names(engine: EngineReader, attachments: Collection[Attachment]) -> dict[str, EndpointNames]:
    """Fetch the names of these containers, by endpoint ID.

    Each container takes a call, and the first failure stops the rest: an engine that hangs would let all of
    them time out.
    """
    aliases = {}
    with (
        contextlib.suppress(EngineError),
        translate_parse_errors("a container can't be read", "`docker inspect`"),
    ):
        for name in sorted({attachment.container for attachment in attachments}):
            raw = call_ignoring_404(engine.container, name) or {}
            for endpoint in (get_nested(raw, "NetworkSettings", "Networks") or {}).values():
                # Since Docker 25, only DNSNames has the host name.
                names = (*require_texts(endpoint.get("Aliases")), *require_texts(endpoint.get("DNSNames")))
                found = EndpointNames(frozenset(names), *read_aliases(raw, endpoint))
                aliases[get_text_at(endpoint, "EndpointID")] = found
    return aliases
