"""Steps that create and remove networks."""

from __future__ import annotations

import contextlib
import secrets
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field
from typing import Any

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE, GATEWAY_ENDPOINT_PREFIX
from overweave.agent.model.former_subnets import FORMER_SUBNETS_FILE, format_former_subnets
from overweave.agent.model.labels import ROUTED_LABEL
from overweave.core.command import change_script
from overweave.core.declared_networks import DECLARED_NETWORK_LABEL
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.errors import DeadlineExceeded, EngineError, StoreError
from overweave.core.frozen import frozen
from overweave.core.model import MTU_OPTION, OWN_PREFIXES, VNIS_OPTION
from overweave.core.printable import quote_if_invisible
from overweave.core.protocols import Engine, Json, call_ignoring_404
from overweave.core.store_protocols import KeyValue
from overweave.remote.facts.docker.networks import NO_SANDBOX_PREFIX
from overweave.remote.facts.store.records import (
    ENDPOINTS_PREFIX,
    encode_endpoint_count,
    format_endpoint_count_key,
)
from overweave.remote.facts.swarm.nodes import fetch_membership
from overweave.remote.facts.swarm.stale_attachments import find_stale_attachment_nodes
from overweave.remote.undo import UndoRecord, build_network_create_args, render_undo_call

from .base import BaseStep, HostStep, abbreviate_names
from .context import RETRY_SECONDS, StepContext
from .remedy import Phase, Remedy
from .swarm import InitSwarm

_APPEND_SCRIPT = 'umask 077; mkdir -p "${1%/*}" && printf %s "$2" >> "$1"'
IN_USE_BY_TASK = "is in use by task"
RELEASE_SECONDS = 65.0
"""How late an engine may release an attachment: it may hang twice for 30 s in joining the gossip."""
FURTHER_VNIS = range(1_000_000, 16_000_000)
"""Above those that a swarm counts up from 4096, and below those of preflight's probes."""


@frozen
class CreateNetwork(HostStep):
    """Create a Docker network, unless one with its name exists. ``spec`` is the body of ``POST
    /networks/create``."""

    name: str
    spec: Mapping[str, Any] = field(repr=False)
    affects = ()

    def __str__(self) -> str:
        subnets = ", ".join(map(_format_ipam_pool, self.pools))
        shown = {} if self.name == GATEWAY_BRIDGE else self.spec["Options"]
        if ROUTED_LABEL in (self.spec.get("Labels") or ()):
            shown = {"mtu": shown[MTU_OPTION]}
        elif self.spec["Driver"] == "overlay":
            # The usual size is no news, though it is set to override `default-network-opts`.
            shown = {key: value for key, value in shown.items() if (key, value) != (MTU_OPTION, "1500")}
        options = "".join(
            f", {quote_if_invisible(key)}={quote_if_invisible(value)}" for key, value in sorted(shown.items())
        )
        internal = ", internal" if self.spec.get("Internal") else ""
        details = f"{subnets or 'any subnet'}{internal}{options}"
        return f"create {self.spec['Driver']} network {self.name} ({details})"

    @property
    def pools(self) -> Sequence[Mapping[str, Any]]:
        """The requested subnets, with their ranges. If there are none, the engine chooses."""
        return tuple(self.spec["IPAM"]["Config"])

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.NETWORKS, (self.host, self.name))

    def run(self, context: StepContext) -> None:
        engine = context.engine(self.host)

        def list_existing_scopes() -> list[object]:
            """Return the scope of each existing network with this name."""
            return [network.get("Scope") for network in engine.networks() if network["Name"] == self.name]

        existing = list_existing_scopes()
        if "swarm" in existing:
            # For a moment, an engine still lists its own copy of a network that the swarm has removed.
            with contextlib.suppress(DeadlineExceeded):
                context.wait(lambda: not list_existing_scopes(), RETRY_SECONDS)
            existing = list_existing_scopes()
        # A store that was away comes back with its networks.
        if not existing:
            spec = _add_unique_vnis(self.spec)
            context.retry(lambda: engine.create_network(spec), done="already exists")

    def undo(self) -> UndoRecord:
        """Return the rollback script that removes the network again."""
        return UndoRecord("engine", render_undo_call(f"remove network {shlex.quote(self.name)}"))

    def undone_by(self, earlier: BaseStep) -> bool:
        """Return whether ``earlier`` created the swarm that holds this network, so that its rollback removes
        the network, too."""
        # A network of the swarm ends with it.
        return isinstance(earlier, InitSwarm) and self.spec.get("Attachable") is True


def _add_unique_vnis(spec: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a creation request with random VNIs, if it is for a further overlay of a swarm.

    After an election, a swarm gives the VNI and the subnet of a removed network to the next one. A host that
    was away would then send the old network's packets to the new one's containers. The main network keeps the
    swarm's choice, because only its own replacement follows it.
    """
    if "Attachable" not in spec or DECLARED_NETWORK_LABEL not in (spec.get("Labels") or ()):
        return spec
    count = sum(":" not in pool["Subnet"] for pool in spec["IPAM"]["Config"]) or 1
    vnis = ",".join(str(secrets.choice(FURTHER_VNIS)) for _ in range(count))
    return {**spec, "Options": {VNIS_OPTION: vnis, **spec["Options"]}}


@frozen
class RemoveNetwork(HostStep):
    """Remove a Docker network.

    If the network is being replaced, ``former`` is its old specification, from which a rollback recreates
    it, and its hosts note its subnets for `check`. With None, the removal is final. ``swarm_ends`` says that
    the same plan dissolves the swarm, which removes its networks in any case.
    """

    name: str
    former: Mapping[str, Any] | None = field(default=None, repr=False)
    swarm_ends: bool = field(default=False, repr=False)
    destructive = True

    def __str__(self) -> str:
        return f"remove network {self.name}"

    def run(self, context: StepContext) -> None:
        """Remove the network, clearing endpoints that Overweave's own containers have left if they prevent
        that. Raises `EngineError` if the network is in use."""
        engine = context.engine(self.host)
        if self.former:
            # The pools of a routed network are only this host's slice.
            whole = self.former.get("Labels", {}).get(ROUTED_LABEL)
            subnets = filter(None, (whole, *(pool["Subnet"] for pool in self.former["IPAM"]["Config"])))
            note = format_former_subnets(self.name, subnets)
            append = change_script(_APPEND_SCRIPT, FORMER_SUBNETS_FILE, note)
            # One host removes an overlay for all.
            hosts = [*context.writers] if self.former["Driver"] == "overlay" else [self.host]
            context.each(hosts, lambda host: context.do(host, append))

        def try_remove_network() -> None:
            try:
                call_ignoring_404(engine.remove_network, self.name)
            except EngineError as e:
                e.hint = (
                    f"`docker network inspect {self.name}` lists its containers: "
                    "disconnect or remove them first"
                )
                raise

        try:
            # When 25 engines let go of a network at once, one may be late (2 of 25 teardowns).
            # A swarm needs a moment to release what a worker's container had.
            context.retry(try_remove_network, also=("has active endpoints", IN_USE_BY_TASK))
        except EngineError as e:
            if e.status == 500:
                raise
            if _is_in_use_by_task(e):
                self._remove_despite_tasks(context, try_remove_network)
                return
            network = engine.network(self.name)
            leftovers = _find_leftover_endpoints(engine, network)
            for name in leftovers:
                with contextlib.suppress(EngineError):
                    engine.disconnect(self.name, name)
            if not (_reset_endpoint_count(network, context.store) or leftovers):
                raise
            context.retry(try_remove_network)

    def _remove_despite_tasks(self, context: StepContext, remove: Callable[[], None]) -> None:
        """Try again to remove a network that the swarm has called in use. If only stale attachments hold it,
        leave it to the end of the swarm, or else wait for their release."""
        nodes = context.each(context.writers, lambda host: fetch_membership(context.engine(host)).node)
        engines = {node: context.engine(host) for host, node in nodes.items()}
        stale = find_stale_attachment_nodes(context.engine(self.host), engines, self.name)
        if not stale:
            context.outlast_election(remove)
            return
        hosts = abbreviate_names([host for host, node in nodes.items() if node in stale])
        held = f"Docker on {hosts} holds network {self.name} for a container that has left"
        if self.swarm_ends:
            context.progress("", f"{held}: the network ends with the swarm")
            return

        def try_remove() -> bool:
            context.outlast_election(remove)
            return True

        context.progress("", f"{held}: waiting up to {RELEASE_SECONDS:g} s for its release")
        try:
            context.wait_despite(_is_in_use_by_task, try_remove, RELEASE_SECONDS, interval=1.0)
        except EngineError as e:
            if not _is_in_use_by_task(e):
                raise
            raise EngineError(
                f"{held}, so it can't be removed",
                hint=f"`{RESTART_COMMAND}` on {hosts} releases it, and restarts the containers there; "
                "then run the same command again",
            ) from e

    def undo(self) -> UndoRecord | None:
        """Return the rollback script that recreates a replaced network; None for a plain removal."""
        if not self.former:
            return None
        words = shlex.join(build_network_create_args(self.former))
        return UndoRecord("engine", f'sh "${{0%/*}}/take-back" create {words}\n')


def _is_in_use_by_task(error: EngineError) -> bool:
    return IN_USE_BY_TASK in error.message


def _format_ipam_pool(config: Mapping[str, Any]) -> str:
    """Describe a subnet, and the range in it that containers get."""
    part = f", containers in {config['IPRange']}" if config.get("IPRange") else ""
    return f"{config['Subnet']}{part}"


def _reset_endpoint_count(network: Json, store: KeyValue) -> bool:
    """Reset a network's endpoint counter in the cluster store to 0 if the store has none of its endpoints.
    Return whether that was done.

    The counter can be stale: an engine deletes an endpoint first, and only logs a failure to lower the count.
    No engine can remove the network afterwards.
    """
    if network.get("Scope") != "global":
        return False
    key = format_endpoint_count_key(network["Id"])
    with contextlib.suppress(StoreError):
        # In this order: a new endpoint is either listed, or its engine's write makes the swap fail.
        old = store.get(key)
        if old and not any(store.tree(f"{ENDPOINTS_PREFIX}{network['Id']}/").values()):
            return store.swap(key, old, encode_endpoint_count(0))
    return False


def _find_leftover_endpoints(engine: Engine, network: Json) -> list[str]:
    """Return the names of a network's stale endpoints, which can be disconnected to allow its removal.

    On docker_gwbridge, these are the gateway endpoints of containers that no longer run. Docker leaves
    them behind while it can't reach its cluster store (measured with 20.10.5). On other networks, they are
    the endpoints that have no local container and are named like Overweave's own containers.
    """
    containers = network.get("Containers") or {}
    if network["Name"] == GATEWAY_BRIDGE:
        alive = {c["Id"] for c in engine.containers() if c["State"] in ("running", "paused")}
        names = [str(endpoint.get("Name")) for key, endpoint in containers.items() if key not in alive]
        return [name for name in names if name.startswith(GATEWAY_ENDPOINT_PREFIX)]
    names = [
        str(endpoint.get("Name"))
        for key, endpoint in containers.items()
        if str(key).startswith(NO_SANDBOX_PREFIX)
    ]
    return [name for name in names if name.startswith(OWN_PREFIXES)]
