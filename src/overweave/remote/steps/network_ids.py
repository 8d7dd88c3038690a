"""Keeps an engine from taking the name of a swarm's network for the beginning of another network's ID."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from overweave.core.errors import EngineError
from overweave.core.names import may_begin_an_id
from overweave.core.protocols import Engine
from overweave.remote.facts.swarm.nodes import fetch_membership

from .context import StepContext


def add_network_ids(context: StepContext, host: str, spec: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the request for a new container on a host, with the ID of each network that has a short name.

    A worker knows a network only while it has a container there. Until then, `db` stands for any of its own
    networks whose ID begins like that.
    """
    endpoints = (spec.get("NetworkingConfig") or {}).get("EndpointsConfig") or {}
    ids = {name: _find_network_id(context, host, name) for name in endpoints if may_begin_an_id(name)}
    known = {name: {**endpoints[name], "NetworkID": found} for name, found in ids.items() if found}
    return {**spec, "NetworkingConfig": {"EndpointsConfig": {**endpoints, **known}}} if known else spec


def _find_network_id(context: StepContext, host: str, name: str) -> str:
    """Return the ID that the swarm's managers have for a network; "" outside a swarm."""
    if not fetch_membership(context.engine(host)).active:
        return ""
    engines = (context.engine(other) for other in context.writers)
    manager = next((engine for engine in engines if _is_manager(engine)), None)
    networks = manager.networks() if manager else ()
    return next((str(n["Id"]) for n in networks if (n["Name"], n.get("Scope")) == (name, "swarm")), "")


def _is_manager(engine: Engine) -> bool:
    with contextlib.suppress(EngineError):
        member = fetch_membership(engine)
        return member.active and member.manager and not member.error
    return False
