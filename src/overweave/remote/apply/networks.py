"""Creates and removes networks, and connects containers to them."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Mapping
from ipaddress import IPv4Network
from typing import Any

from overweave.core.errors import (
    DeadlineExceeded,
    EngineError,
    Interrupted,
    OverweaveError,
    Refused,
    StoreError,
)
from overweave.core.protocols import Engine, unless_gone
from overweave.core.waiting import wait_until
from overweave.remote.facts.networks import NONE_HERE
from overweave.remote.facts.store import address_mask
from overweave.remote.facts.store.records import ENDPOINTS
from overweave.remote.facts.swarm.migration import kept
from overweave.remote.steps import (
    ConnectContainer,
    CreateNetwork,
    DisconnectEndpoint,
    HoldAddresses,
    LeaveNetwork,
    ReconnectContainer,
    RejoinNetwork,
    RemoveNetwork,
)
from overweave.remote.steps.networks import GATEWAY_BRIDGE

from .engine_retry import RETRY_SECONDS, retry
from .world import World

MASK_SECONDS = 5.0
"""How long to try to change a subnet's address mask while engines write to it."""
NOT_CONNECTED = "is not connected to"
"""The engine's error if there is nothing to disconnect. Its status is 500, as of an internal error."""


def create_network(step: CreateNetwork, world: World) -> None:
    engine = world.engine(step.host)

    def scopes() -> list[object]:
        return [network.get("Scope") for network in engine.networks() if network["Name"] == step.name]

    listed = scopes()
    if "swarm" in listed:
        # For a moment, an engine still lists its own copy of a network that the swarm has removed.
        with contextlib.suppress(DeadlineExceeded):
            wait_until(lambda: not scopes(), what="", seconds=RETRY_SECONDS, clock=world.clock)
        listed = scopes()
    # A store that was away comes back with its networks.
    if not listed:
        retry(lambda: engine.create_network(step.spec), world)


def remove_network(step: RemoveNetwork, world: World) -> None:
    """Endpoints of our own containers that are gone are removed first. Raises `EngineError` if the network is
    in use."""
    engine = world.engine(step.host)

    def remove() -> None:
        try:
            unless_gone(engine.remove_network, step.name)
        except EngineError as e:
            e.hint = (
                f"`docker network inspect {step.name}` lists its containers: disconnect or remove them first"
            )
            raise

    try:
        # When 25 engines let go of a network at once, one may be late (2 of 25 teardowns).
        # A swarm needs a moment to release what a worker's container had.
        retry(remove, world, also=("has active endpoints", "is in use by task"))
    except EngineError as e:
        leftovers = [] if e.status == 500 else _leftover_endpoints(engine, step.name)
        if not leftovers:
            raise
        for name in leftovers:
            with contextlib.suppress(EngineError):
                engine.disconnect(step.name, name)
        retry(remove, world)


def _leftover_endpoints(engine: Engine, network: str) -> list[str]:
    """Names of the network's endpoints that belong to no container of this engine, and that only our own
    containers can have left.

    While an engine can't reach its store, containers that stop leave their way out behind on the bridge
    (measured with 20.10.5).
    """
    containers = engine.network(network).get("Containers") or {}
    if network == GATEWAY_BRIDGE:
        alive = {c["Id"] for c in engine.containers() if c["State"] in ("running", "paused")}
        names = [str(endpoint.get("Name")) for key, endpoint in containers.items() if key not in alive]
        return [name for name in names if name.startswith("gateway_")]
    names = [
        str(endpoint.get("Name")) for key, endpoint in containers.items() if str(key).startswith(NONE_HERE)
    ]
    return [name for name in names if name.startswith(("overweave-anchor-", "overweave-probe-"))]


def leave_network(step: LeaveNetwork, world: World) -> None:
    engine = world.engine(step.host)
    retry(lambda: _disconnect(engine, step.network, step.container), world)


def disconnect_endpoint(step: DisconnectEndpoint, world: World) -> None:
    """The engine first looks for a container of that name, then for one whose id begins with it, and would
    disconnect that one. Raises `Refused` if it has such a container."""
    engine = world.engine(step.host)
    if world.store.get(f"{ENDPOINTS}{step.network}/{step.endpoint}/") is None:
        return
    container = unless_gone(engine.container, step.name)
    if container is not None:
        label = f"{str(container['Name']).lstrip('/')} ({str(container['Id'])[:12]})"
        raise Refused(
            f"endpoint {step.name} of network {step.network_name} can't be disconnected here: the engine "
            f"takes that name for its container {label}",
            hint=f"`docker network disconnect -f {step.network_name} {step.name}` on a host that has no "
            "container of that name, and none whose id begins with it",
        )
    unless_gone(engine.disconnect, step.network, step.name)


def rejoin_network(step: RejoinNetwork, world: World) -> None:
    """Disconnect a container and connect it again with the same names and options. One that is already
    disconnected is only connected.

    Whatever fails, the container is connected again, even after an interruption.
    """
    engine = world.engine(step.host)
    container = unless_gone(engine.container, step.container)
    if container is None:
        return
    networks = container["NetworkSettings"]["Networks"]
    endpoint = networks.get(step.network_name)
    if endpoint and step.endpoint and endpoint.get("EndpointID") != step.endpoint:
        return
    settings = kept(endpoint or {}, str(container["Id"]))

    def connect() -> None:
        retry(lambda: _connect(engine, step.network, step.container, settings), world)

    failed: OverweaveError | None = None
    try:
        if step.network_name in networks:
            retry(lambda: _disconnect(engine, step.network, step.container), world)
        try:
            if step.keep:
                hold_addresses(step.keep, world)
        except Interrupted:
            raise
        except OverweaveError as e:
            failed = e
        connect()
    except (OverweaveError, KeyboardInterrupt) as e:
        engine.hang_up()
        try:
            with world.cancel.lifted():
                connect()
        except OverweaveError as final:
            raise _left_disconnected(step, settings, world, e, final) from final
        raise
    if failed:
        raise failed


def connect_container(step: ConnectContainer, world: World) -> None:
    """An overlay that another engine has just created is known here a moment later. A worker that has just
    left a swarm's network of that name still sees the old one for a moment."""
    engine = world.engine(step.host)
    settings: dict[str, Any] = {"Aliases": list(step.aliases)} if step.aliases else {}
    if step.address:
        settings["IPAMConfig"] = {"IPv4Address": step.address}
    retry(
        lambda: _connect(engine, step.network, step.container, settings),
        world,
        also=("not found",),
    )


def reconnect_container(step: ReconnectContainer, world: World) -> None:
    """No error for a container that was removed in the meantime."""
    engine = world.engine(step.host)
    if unless_gone(engine.container, step.container) is None:
        return
    try:
        retry(
            lambda: _connect(engine, step.network, step.container, step.settings), world, also=("not found",)
        )
    except EngineError as e:
        anywhere = {key: value for key, value in step.settings.items() if key != "IPAMConfig"}
        command = _connect_command(step.network, step.container, anywhere)
        e.hint = f"if its address is taken by now, {command} on the host gives it another"
        raise


def _connect(engine: Engine, network: str, container: str, settings: Mapping[str, Any]) -> None:
    """No error if the container is connected already: an earlier call that failed, or was cut off, may have
    done it. Then the engine answers 409 on a network of a swarm, and 403 on any other. It also answers 403 if
    another container has left an endpoint with this name."""
    try:
        engine.connect(network, container, settings)
    except EngineError as e:
        if e.status not in (403, 409) or not _is_connected(engine, network, container):
            raise


def _is_connected(engine: Engine, network: str, container: str) -> bool:
    """Whether a running container has an endpoint on a network."""
    inspected = unless_gone(engine.container, container)
    endpoints = (unless_gone(engine.network, network) or {}).get("Containers") or {}
    return inspected is not None and inspected["Id"] in endpoints


def _disconnect(engine: Engine, network: str, container: str) -> None:
    """No error if the container is not connected, or does not exist."""
    try:
        unless_gone(engine.disconnect, network, container)
    except EngineError as e:
        if NOT_CONNECTED not in e.message:
            raise


def _connect_command(network: str, container: str, settings: Mapping[str, Any]) -> str:
    options = [("--alias", alias) for alias in settings.get("Aliases", ())]
    options += [("--link", link) for link in settings.get("Links", ())]
    options += [("--driver-opt", f"{key}={value}") for key, value in settings.get("DriverOpts", {}).items()]
    if address := settings.get("IPAMConfig", {}).get("IPv4Address"):
        options.append(("--ip", address))
    words = [str(word) for option in options for word in option]
    return f"`{shlex.join(['docker', 'network', 'connect', *words, network, container])}`"


def _left_disconnected(
    step: RejoinNetwork,
    settings: Mapping[str, Any],
    world: World,
    cause: BaseException,
    final: OverweaveError,
) -> OverweaveError:
    """The error that says how to connect the container by hand. An interrupted run prints little more than
    "interrupted", so then it is shown as progress, too."""
    problem = f"{step.container} is disconnected from {step.network_name}"
    command = _connect_command(step.network_name, step.container, settings)
    if isinstance(cause, Interrupted | KeyboardInterrupt):
        world.progress(step.host, f"{problem}: {command}")
        return Interrupted(f"interrupted: {problem}", host=step.host, hint=f"run {command} on the host")
    return OverweaveError(f"{problem}: {final.message}", host=step.host, hint=f"run {command} on the host")


def hold_addresses(step: HoldAddresses, world: World) -> None:
    """Engines change the mask, too: it is read again if another one wrote to it in the meantime."""

    def held() -> bool:
        old = world.store.get(step.key)
        try:
            if old is None:
                raise ValueError("it is gone")
            mask = address_mask.parse_mask(old)
            subnet = IPv4Network(step.subnet)
            new = address_mask.with_taken(mask, (address_mask.number_of(a, subnet) for a in step.addresses))
        except ValueError as e:
            raise StoreError(
                f"the store can't mark addresses of {step.subnet} as taken: {e}",
                hint="run `fab doctor`: containers have these addresses, and others may get them too",
            ) from e
        return new == mask or world.store.swap(step.key, old, address_mask.value_of(new))

    wait_until(
        held, what=f"marking addresses of {step.subnet} as taken", seconds=MASK_SECONDS, clock=world.clock
    )
