"""Steps on a swarm: who is in it, and who manages it."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping

from overweave.core.errors import DeadlineExceeded, EngineError
from overweave.core.frozen import frozen
from overweave.core.ip import with_port
from overweave.core.model import MANAGER_PORT, MTU_OPTION
from overweave.core.printable import one_line
from overweave.core.protocols import Engine, unless_gone
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.facts.swarm.records import INGRESS
from overweave.remote.undo import UndoRecord, call

from .base import HostStep, MoveStep, QuorumChange, Removal, SwarmChange, some
from .context import StepContext

SECONDS = 30.0
"""An engine answers that a join has timed out after 20 s, and goes on joining in the background."""
LEAVE_SECONDS = 60.0
"""Enough for four tries: a busy engine gives each of them up after 15 s."""


@frozen
class InitSwarm(HostStep):
    """Other hosts reach the manager and its containers at ``address``. ``port`` is that of VXLAN (UDP)."""

    address: str
    port: int
    pool: str = ""

    def __str__(self) -> str:
        pool = f", networks from {self.pool}" if self.pool else ""
        return f"create a swarm at {self.address} (VXLAN on UDP {self.port}{pool})"

    def run(self, context: StepContext) -> None:
        context.engine(self.host).init_swarm(self.address, port=self.port, pool=self.pool)

    def undo(self) -> UndoRecord:
        return UndoRecord("engine", call("leave"))


@frozen
class ResizeIngress(SwarmChange):
    """``host`` is the only manager of a new swarm. ``mtu`` is the underlay's: engines take 1500 by
    themselves."""

    mtu: int

    def __str__(self) -> str:
        return f"recreate the swarm's network for published ports, with MTU {self.mtu}"

    def run(self, context: StepContext) -> None:
        engine = context.engine(self.host)

        def is_there() -> bool:
            return any(network["Name"] == INGRESS for network in engine.networks())

        # Both happen in the background.
        context.wait(is_there, SECONDS, "ingress network")
        context.retry(lambda: unless_gone(engine.remove_network, INGRESS))
        context.wait(lambda: not is_there(), SECONDS, "end of ingress network")
        spec = {
            "Name": INGRESS,
            "Driver": "overlay",
            "Ingress": True,
            "IPAM": {"Driver": "default", "Config": []},
            "Options": {MTU_OPTION: str(self.mtu)},
        }
        context.retry(lambda: engine.create_network(spec), also=("already present", "already exists"))


@frozen
class JoinSwarm(HostStep):
    """``via`` is a manager's host: it is asked for the join token only when this step runs. ``remotes`` are
    the managers' addresses with their ports. For the three after ``manager``, see `Engine.join_swarm`.

    ``new``: the swarm has no users yet, so nobody waits until a manager has caught up with the leader. That
    often takes until the leader's next heartbeat, a second."""

    address: str
    via: str
    remotes: tuple[str, ...]
    manager: bool
    port: int = MANAGER_PORT
    data_path: str = ""
    availability: str = ""
    new: bool = False

    def __str__(self) -> str:
        at = self.address if self.port == MANAGER_PORT else with_port(self.address, self.port)
        apart = f" (VXLAN at {self.data_path})" if self.data_path not in ("", self.address) else ""
        return f"join the swarm at {at}{apart} as a {'manager' if self.manager else 'worker'}"

    def run(self, context: StepContext) -> None:
        engine = context.engine(self.host)
        token = context.engine(self.via).join_token(manager=self.manager)
        late: EngineError | None = None
        try:
            engine.join_swarm(
                self.address,
                self.remotes,
                token,
                port=self.port,
                data_path=self.data_path,
                availability=self.availability,
            )
        except EngineError as e:
            if e.status != 503 or "background" not in e.message:
                raise
            late = e
        if self.new and not late:
            return
        try:
            context.wait(
                lambda: swarm.member(engine).active,
                SECONDS,
                "the engine has not joined the swarm",
                hint=f"see `journalctl -u docker` on the host: can it reach TCP {self.port} of a manager?",
            )
        except DeadlineExceeded as e:
            raise late or e from None

    def undo(self) -> UndoRecord:
        return UndoRecord("engine", call("leave", "wait"))

    def undo_elsewhere(self) -> tuple[str, UndoRecord]:
        """The host on which a swarm was created leaves last. Engines that leave at the same time may not hear
        each other, and then keep listening on the gossip port ("timeout waiting for leave broadcast", 26.1).
        """
        return self.via, UndoRecord("engine", call(f"forget {shlex.quote(self.address)}"))


@frozen
class ChangeRole(SwarmChange):
    """``host`` is a manager's, and ``node`` the id of the node that it promotes or demotes."""

    node: str
    name: str
    manager: bool

    def __str__(self) -> str:
        return f"make {self.name} a {'manager' if self.manager else 'worker'} of the swarm"

    def run(self, context: StepContext) -> None:
        """The node is read again if somebody else has changed it in the meantime. A manager that was just
        promoted does not answer for a moment ("Manager is being prepared", measured)."""
        engine = context.engine(self.host)
        role = "manager" if self.manager else "worker"

        def changed() -> bool:
            node = swarm.gather_nodes(engine).nodes.get(self.node)
            if node is None:
                return True
            if node.role == role:
                return bool(node.manager) == self.manager
            unless_outdated(lambda: engine.change_node(node.id, node.version, {**node.spec, "Role": role}))
            return False

        what, hint = f"{self.name} is not a {role} yet", "see `docker node ls` on a manager"
        context.wait_despite(lambda e: e.status == 503, changed, SECONDS, what, hint)


@frozen
class LabelNode(MoveStep):
    """Give the node of ``host`` these labels. ``via`` is a manager's host."""

    via: str
    labels: Mapping[str, str]

    def __str__(self) -> str:
        return f"label its node: {some(one_line(key, 60) for key in self.labels)}"

    def run(self, context: StepContext) -> None:
        manager, id_ = context.engine(self.via), swarm.member(context.engine(self.host)).node

        def label() -> None:
            node = swarm.gather_nodes(manager).nodes.get(id_)
            if node is None:
                raise EngineError(f"{self.via} does not list its node", hint="run the same command again")
            manager.change_node(id_, node.version, {**node.spec, "Labels": dict(self.labels)})

        context.retry(label, also=("out of sequence", "does not list"))


@frozen
class LeaveSwarm(Removal):
    destructive = True

    def __str__(self) -> str:
        return "leave the swarm"

    def run(self, context: StepContext) -> None:
        """A busy engine answers "context deadline exceeded", goes on stopping its part of the swarm in the
        background, and is out after another call (moby#35337). If it is out already, the call does
        nothing."""

        def leave() -> bool:
            context.engine(self.host).leave_swarm()
            return True

        context.wait_despite(lambda e: "deadline exceeded" in e.message, leave, LEAVE_SECONDS, interval=1.0)


@frozen
class RemoveNode(Removal):
    """``host`` is a manager's."""

    node: str
    name: str
    destructive = True

    def __str__(self) -> str:
        return f"remove the node {self.name} ({self.node[:12]}) from the swarm"

    def run(self, context: StepContext) -> None:
        context.engine(self.host).remove_node(self.node)


@frozen
class TakeOverSwarm(QuorumChange):
    """``host`` is a manager's whose swarm has lost its leader. It keeps its addresses and its port."""

    address: str
    port: int = MANAGER_PORT
    data_path: str = ""
    destructive = True

    def __str__(self) -> str:
        return "make its engine the only manager of the swarm (--force-new-cluster)"

    def run(self, context: StepContext) -> None:
        engine = context.engine(self.host)
        if not swarm.member(engine).there:
            raise EngineError(
                "the engine is no longer in a swarm: it would start a new one",
                host=self.host,
                hint="name a manager that is still in the swarm: --from HOST",
            )
        engine.take_over_swarm(self.address, port=self.port, data_path=self.data_path)

        def leads() -> bool:
            facts = gather_if_led(engine)
            return facts is not None and any(node.leader and node.ready for node in facts.nodes.values())

        context.wait(
            leads,
            SECONDS,
            "the engine has not become the leader of its swarm",
            hint="see `journalctl -u docker` on the host, then run the same command again to go on",
        )


def gather_if_led(engine: Engine) -> swarm.SwarmFacts | None:
    """None while the managers elect a leader."""
    try:
        return swarm.gather_nodes(engine)
    except EngineError as e:
        if e.status not in (500, 503):
            raise
        return None


def unless_outdated(update: Callable[[], object]) -> bool:
    """False if the swarm refuses an update because somebody else has changed the object since it was read."""
    try:
        update()
    except EngineError as e:
        if "out of sequence" not in e.message:
            raise
        return False
    return True
