"""Changes who is in a swarm, and who manages it."""

from __future__ import annotations

from overweave.core.errors import DeadlineExceeded, EngineError
from overweave.core.model import MTU_OPTION
from overweave.core.protocols import unless_gone
from overweave.core.waiting import wait_until
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.facts.swarm.records import INGRESS
from overweave.remote.steps import (
    ChangeRole,
    InitSwarm,
    JoinSwarm,
    LabelNode,
    LeaveSwarm,
    RemoveNode,
    ResizeIngress,
    TakeOverSwarm,
)

from .engine_retry import retry
from .world import World

SECONDS = 30.0
"""An engine answers that a join has timed out after 20 s, and goes on joining in the background."""
LEAVE_SECONDS = 60.0
"""Enough for four tries: a busy engine gives each of them up after 15 s."""


def init_swarm(step: InitSwarm, world: World) -> None:
    world.engine(step.host).init_swarm(step.address, port=step.port, pool=step.pool)


def resize_ingress(step: ResizeIngress, world: World) -> None:
    engine = world.engine(step.host)

    def is_there() -> bool:
        return any(network["Name"] == INGRESS for network in engine.networks())

    # Both happen in the background.
    wait_until(is_there, what="ingress network", seconds=SECONDS, clock=world.clock)
    retry(lambda: unless_gone(engine.remove_network, INGRESS), world)
    wait_until(lambda: not is_there(), what="end of ingress network", seconds=SECONDS, clock=world.clock)
    spec = {
        "Name": INGRESS,
        "Driver": "overlay",
        "Ingress": True,
        "IPAM": {"Driver": "default", "Config": []},
        "Options": {MTU_OPTION: str(step.mtu)},
    }
    retry(lambda: engine.create_network(spec), world, also=("already present", "already exists"))


def leave_swarm(step: LeaveSwarm, world: World) -> None:
    """A busy engine answers "context deadline exceeded", goes on stopping its part of the swarm in the
    background, and is out after another call (moby#35337). If it is out already, the call does nothing."""
    engine = world.engine(step.host)
    late: list[EngineError] = []

    def left() -> bool:
        try:
            engine.leave_swarm()
        except EngineError as e:
            if "deadline exceeded" not in e.message:
                raise
            late[:] = [e]
            return False
        return True

    try:
        wait_until(left, what="", seconds=LEAVE_SECONDS, clock=world.clock, interval=1.0)
    except DeadlineExceeded:
        raise late[0] from None


def remove_node(step: RemoveNode, world: World) -> None:
    world.engine(step.host).remove_node(step.node)


def label_node(step: LabelNode, world: World) -> None:
    manager, id_ = world.engine(step.via), swarm.member(world.engine(step.host)).node

    def label() -> None:
        node = swarm.gather_nodes(manager).nodes.get(id_)
        if node is None:
            raise EngineError(f"{step.via} does not list its node", hint="run the same command again")
        manager.change_node(id_, node.version, {**node.spec, "Labels": dict(step.labels)})

    retry(label, world, also=("out of sequence", "does not list"))


def join_swarm(step: JoinSwarm, world: World) -> None:
    engine = world.engine(step.host)
    token = world.engine(step.via).join_token(manager=step.manager)
    late: list[EngineError] = []
    try:
        engine.join_swarm(
            step.address,
            step.remotes,
            token,
            port=step.port,
            data_path=step.data_path,
            availability=step.availability,
        )
    except EngineError as e:
        if e.status != 503 or "background" not in e.message:
            raise
        late.append(e)
    try:
        wait_until(
            lambda: swarm.member(engine).active,
            what="the engine has not joined the swarm",
            seconds=SECONDS,
            clock=world.clock,
            hint=f"see `journalctl -u docker` on the host: can it reach TCP {step.port} of a manager?",
        )
    except DeadlineExceeded as e:
        raise late[0] if late else e from None


def take_over_swarm(step: TakeOverSwarm, world: World) -> None:
    engine = world.engine(step.host)
    if not swarm.member(engine).there:
        raise EngineError(
            "the engine is no longer in a swarm: it would start a new one",
            host=step.host,
            hint="name a manager that is still in the swarm: --from HOST",
        )
    engine.take_over_swarm(step.address, port=step.port, data_path=step.data_path)

    def leads() -> bool:
        try:
            return any(node.leader and node.ready for node in swarm.gather_nodes(engine).nodes.values())
        except EngineError as e:
            if e.status not in (500, 503):
                raise
            return False

    wait_until(
        leads,
        what="the engine has not become the leader of its swarm",
        seconds=SECONDS,
        clock=world.clock,
        host=step.host,
        hint="see `journalctl -u docker` on the host, then run the same command again to go on",
    )


def change_role(step: ChangeRole, world: World) -> None:
    """The node is read again if somebody else has changed it in the meantime. A manager that was just
    promoted does not answer for a moment ("Manager is being prepared", measured)."""
    engine = world.engine(step.host)
    role = "manager" if step.manager else "worker"
    late: list[EngineError] = []

    def changed() -> bool:
        try:
            node = swarm.gather_nodes(engine).nodes.get(step.node)
        except EngineError as e:
            if e.status != 503:
                raise
            late[:] = [e]
            return False
        late.clear()
        if node is None:
            return True
        if node.role == role:
            return bool(node.manager) == step.manager
        try:
            engine.change_node(node.id, node.version, {**node.spec, "Role": role})
        except EngineError as e:
            if "out of sequence" not in e.message:
                raise
        return False

    try:
        wait_until(
            changed,
            what=f"{step.name} is not a {role} yet",
            seconds=SECONDS,
            clock=world.clock,
            hint="see `docker node ls` on a manager",
        )
    except DeadlineExceeded as e:
        raise late[0] if late else e from None
