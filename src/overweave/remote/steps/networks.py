"""Steps that create and remove networks."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Mapping
from dataclasses import field
from typing import Any

from overweave.core.errors import DeadlineExceeded, EngineError, StoreError
from overweave.core.frozen import frozen
from overweave.core.model import MTU_OPTION, OWN_PREFIXES, ROUTED_LABEL
from overweave.core.printable import visible
from overweave.core.protocols import Engine, Json, unless_gone
from overweave.core.store_protocols import KeyValue
from overweave.remote.facts.networks import NONE_HERE
from overweave.remote.facts.store.record_keys import count, count_key
from overweave.remote.facts.store.records import ENDPOINTS
from overweave.remote.undo import UndoRecord, call, network_words

from .base import BaseStep, HostStep
from .context import RETRY_SECONDS, StepContext
from .swarm import InitSwarm

GATEWAY_BRIDGE = "docker_gwbridge"
"""The bridge through which containers of an overlay leave their host. Its options are always the same."""


@frozen
class CreateNetwork(HostStep):
    name: str
    spec: Mapping[str, Any] = field(repr=False)

    def __str__(self) -> str:
        subnets = ", ".join(_pool(c) for c in self.spec["IPAM"]["Config"])
        shown = {} if self.name == GATEWAY_BRIDGE else self.spec["Options"]
        if ROUTED_LABEL in (self.spec.get("Labels") or ()):
            shown = {"mtu": shown[MTU_OPTION]}
        elif self.spec["Driver"] == "overlay":
            # The usual size is no news, though it is set to override `default-network-opts`.
            shown = {key: value for key, value in shown.items() if (key, value) != (MTU_OPTION, "1500")}
        options = "".join(f", {visible(key)}={visible(value)}" for key, value in sorted(shown.items()))
        internal = ", internal" if self.spec.get("Internal") else ""
        details = f"{subnets or 'any subnet'}{internal}{options}"
        return f"create {self.spec['Driver']} network {self.name} ({details})"

    def run(self, context: StepContext) -> None:
        engine = context.engine(self.host)

        def scopes() -> list[object]:
            return [network.get("Scope") for network in engine.networks() if network["Name"] == self.name]

        listed = scopes()
        if "swarm" in listed:
            # For a moment, an engine still lists its own copy of a network that the swarm has removed.
            with contextlib.suppress(DeadlineExceeded):
                context.wait(lambda: not scopes(), RETRY_SECONDS)
            listed = scopes()
        # A store that was away comes back with its networks.
        if not listed:
            context.retry(lambda: engine.create_network(self.spec))

    def undo(self) -> UndoRecord:
        return UndoRecord("engine", call(f"remove network {shlex.quote(self.name)}"))

    def undone_by(self, earlier: BaseStep) -> bool:
        # A network of the swarm ends with it.
        return isinstance(earlier, InitSwarm) and self.spec.get("Attachable") is True


@frozen
class RemoveNetwork(HostStep):
    """``former`` is the specification of a network that is replaced: it is created again if the new one can't
    be."""

    name: str
    former: Mapping[str, Any] | None = field(default=None, repr=False)
    destructive = True

    def __str__(self) -> str:
        return f"remove network {self.name}"

    def run(self, context: StepContext) -> None:
        """Endpoints of our own containers that are gone are removed first. Raises `EngineError` if the
        network is in use."""
        engine = context.engine(self.host)

        def remove() -> None:
            try:
                unless_gone(engine.remove_network, self.name)
            except EngineError as e:
                e.hint = (
                    f"`docker network inspect {self.name}` lists its containers: "
                    "disconnect or remove them first"
                )
                raise

        try:
            # When 25 engines let go of a network at once, one may be late (2 of 25 teardowns).
            # A swarm needs a moment to release what a worker's container had.
            context.retry(remove, also=("has active endpoints", "is in use by task"))
        except EngineError as e:
            if e.status == 500:
                raise
            network = engine.network(self.name)
            leftovers = _leftover_endpoints(engine, network)
            for name in leftovers:
                with contextlib.suppress(EngineError):
                    engine.disconnect(self.name, name)
            if not (_reset_endpoint_count(network, context.store) or leftovers):
                raise
            context.retry(remove)

    def undo(self) -> UndoRecord | None:
        if not self.former:
            return None
        words = shlex.join(network_words(self.former))
        return UndoRecord("engine", f'sh "${{0%/*}}/take-back" create {words}\n')


def _pool(config: Mapping[str, Any]) -> str:
    """A subnet, and the part of it that containers get."""
    part = f", containers in {config['IPRange']}" if config.get("IPRange") else ""
    return f"{config['Subnet']}{part}"


def _reset_endpoint_count(network: Json, store: KeyValue) -> bool:
    """Set the store's count to 0 if it has no endpoint of the network. Returns whether that was done.

    An engine deletes an endpoint first and lowers the count last, and only logs it if that fails. No engine
    can remove the network afterwards.
    """
    if network.get("Scope") != "global":
        return False
    key = count_key(network["Id"])
    with contextlib.suppress(StoreError):
        # In this order: a new endpoint is either listed, or its engine's write makes the swap fail.
        old = store.get(key)
        if old and not any(store.tree(f"{ENDPOINTS}{network['Id']}/").values()):
            return store.swap(key, old, count(0))
    return False


def _leftover_endpoints(engine: Engine, network: Json) -> list[str]:
    """Names of the network's endpoints that belong to no container of this engine, and that only our own
    containers can have left.

    While an engine can't reach its store, containers that stop leave their endpoint on the gateway bridge
    (measured with 20.10.5).
    """
    containers = network.get("Containers") or {}
    if network["Name"] == GATEWAY_BRIDGE:
        alive = {c["Id"] for c in engine.containers() if c["State"] in ("running", "paused")}
        names = [str(endpoint.get("Name")) for key, endpoint in containers.items() if key not in alive]
        return [name for name in names if name.startswith("gateway_")]
    names = [
        str(endpoint.get("Name")) for key, endpoint in containers.items() if str(key).startswith(NONE_HERE)
    ]
    return [name for name in names if name.startswith(OWN_PREFIXES)]
