"""Reads the output of `docker context ls --format '{{json .}}'` and `docker context inspect`: the hosts that
are reached by ssh."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

from overweave.core.errors import BadInventory, InventoryError
from overweave.core.printable import to_safe_line

TABLE_HEADER = re.compile(r"NAME\s.*\bDOCKER ENDPOINT\b")


def refuse_table_output(text: str) -> None:
    """Reject, with `InventoryError`, the table that `docker context ls` prints without an option."""
    if TABLE_HEADER.match(text.lstrip()):
        raise BadInventory(
            "is the table that `docker context ls` prints for people",
            hint="take what it prints for programs: docker context ls --format '{{json .}}'",
        )


def are_contexts(value: object) -> bool:
    """Return whether parsed JSON is one or more Docker contexts, as `docker context ls` or `docker context
    inspect` prints them."""
    items: list[Any] = value if isinstance(value, list) else [value]
    return all(isinstance(item, dict) for item in items) and any(
        "Name" in item and ("DockerEndpoint" in item or "Endpoints" in item) for item in items
    )


def parse_context_hosts(value: Any) -> dict[str, dict[str, Any]]:
    """Return the contexts that use ssh as hosts with the keys of an inventory. Raises `InventoryError`."""
    contexts: Sequence[Mapping[str, Any]] = value if isinstance(value, list) else [value]
    hosts = {}
    for number, context in enumerate(contexts, 1):
        name, endpoint = context.get("Name"), _get_engine_endpoint(context)
        if not isinstance(name, str) or not name:
            raise BadInventory(f"context {number} has no name")
        if endpoint is None:
            raise InventoryError(f"hosts.{name}", "has neither `DockerEndpoint` nor `Endpoints`")
        try:
            url = urlsplit(endpoint)
            port = url.port and str(url.port)
        except ValueError as e:
            shown = to_safe_line(endpoint, 100)
            raise InventoryError(f"hosts.{name}", f"'{shown}' is no address of an engine: {e}") from e
        if url.scheme == "ssh":
            access = {"address": url.hostname, "user": url.username, "port": port}
            hosts[name] = {key: value for key, value in access.items() if value}
    if not hosts:
        raise BadInventory(
            "no context has an engine that is reached by ssh",
            hint="`docker context ls` shows their addresses, which must begin with ssh://",
        )
    return hosts


def _get_engine_endpoint(context: Mapping[str, Any]) -> str | None:
    """Return the engine URL of a Docker context: "" if it is empty, None if the context has no endpoint
    field."""
    if "DockerEndpoint" in context:
        return str(context["DockerEndpoint"] or "")
    if "Endpoints" not in context:
        return None
    endpoints = context["Endpoints"]
    docker = endpoints.get("docker") if isinstance(endpoints, dict) else None
    return str(docker.get("Host") or "") if isinstance(docker, dict) else ""
