"""Steps on a swarm: who is in it, and who manages it."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping

from overweave.core.errors import DeadlineExceeded, EngineError
from overweave.core.frozen import frozen
from overweave.core.ip import join_address_port
from overweave.core.model import MANAGER_PORT, MTU_OPTION
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Engine, call_ignoring_404
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.facts.swarm.records import INGRESS
from overweave.remote.undo import UndoRecord, render_undo_call

from .base import HostStep, MoveStep, QuorumChange, Removal, SwarmChange, abbreviate_names
from .context import StepContext
from .election import ELECTION_SECONDS
from .ingress_setup import await_ingress_setup

SWARM_WAIT_SECONDS = 30.0
"""How long to wait for a change of the swarm to take effect."""
LEAVE_SECONDS = 60.0
"""Enough for four tries: a busy engine gives each of them up after 15 s."""


@frozen
class InitSwarm(HostStep):
    """Create a swarm whose first manager is ``host``.

    - ``address``: the address at which other hosts reach the manager and its containers.
    - ``port``: the UDP port for VXLAN.
    - ``pool``: the address range for overlay subnets; "" for Docker's default.
    """

    address: str
    port: int
    pool: str = ""

    def __str__(self) -> str:
        pool = f", networks from {self.pool}" if self.pool else ""
        return f"create a swarm at {self.address} (VXLAN on UDP {self.port}{pool})"

    def run(self, context: StepContext) -> None:
        context.engine(self.host).init_swarm(self.address, port=self.port, pool=self.pool)

    def undo(self) -> UndoRecord:
        """Return the rollback script that makes the engine leave the new swarm."""
        return UndoRecord("engine", render_undo_call("leave"))


@frozen
class ResizeIngress(SwarmChange):
    """Recreate the swarm's ingress network with the right MTU, because engines assume 1500 by default.

    - ``host``: the only manager of a new swarm.
    - ``mtu``: the MTU of the underlying network between the hosts.
    """

    mtu: int

    def __str__(self) -> str:
        return f"recreate the swarm's network for published ports, with MTU {self.mtu}"

    def run(self, context: StepContext) -> None:
        """Remove the swarm's ingress network, wait until it is gone, and create it again with the wanted
        MTU."""
        engine = context.engine(self.host)

        def has_ingress() -> bool:
            return any(network["Name"] == INGRESS for network in engine.networks())

        # Both happen in the background.
        context.wait(has_ingress, SWARM_WAIT_SECONDS, "ingress network")
        context.retry(lambda: call_ignoring_404(engine.remove_network, INGRESS))
        context.wait(lambda: not has_ingress(), SWARM_WAIT_SECONDS, "end of ingress network")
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
    """Make a host's engine join a swarm, as a manager or a worker. See also `Engine.join_swarm`.

    - ``address``: the address that the joining node advertises.
    - ``via``: a manager's host, which is asked for the join token only when this step runs.
    - ``remotes``: the managers' addresses with their ports.
    - ``port``: the port on which the node listens for swarm management traffic.
    - ``data_path``: the node's address for VXLAN; "" to use ``address``.
    - ``availability``: the node's availability for tasks; "" for Docker's default.
    - ``new``: whether the swarm has no users yet. If so, the step does not wait for a joining manager to
      catch up with the leader, which often takes until the leader's next heartbeat, a second.
    """

    address: str
    via: str
    remotes: tuple[str, ...]
    manager: bool
    port: int = MANAGER_PORT
    data_path: str = ""
    availability: str = ""
    new: bool = False

    def __str__(self) -> str:
        at = self.address if self.port == MANAGER_PORT else join_address_port(self.address, self.port)
        apart = f" (VXLAN at {self.data_path})" if self.data_path not in ("", self.address) else ""
        return f"join the swarm at {at}{apart} as a {'manager' if self.manager else 'worker'}"

    def run(self, context: StepContext) -> None:
        context.outlast_election(lambda: self._join_and_wait(context))

    def _join_and_wait(self, context: StepContext) -> None:
        """Ask for the join token, join, and wait for the result.

        After 20 s, an engine answers that the join has timed out, and goes on with it in the background.
        """
        engine = context.engine(self.host)
        token = context.engine(self.via).join_token(manager=self.manager)
        timeout_error: EngineError | None = None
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
            timeout_error = e
        if self.new and not timeout_error:
            return
        hint = f"see `journalctl -u docker` on the host: can it reach TCP {self.port} of a manager?"

        def has_joined() -> bool:
            member = swarm.fetch_membership(engine)
            if timeout_error and member.state == "error":
                # The engine has given up, and refuses another join until it has left.
                engine.leave_swarm()
                raise EngineError(f"joining the swarm: {member.error}", host=self.host, hint=hint)
            return member.active

        try:
            context.wait(has_joined, ELECTION_SECONDS, "the engine has not joined the swarm", hint=hint)
        except DeadlineExceeded as e:
            raise timeout_error or e from None

    def undo(self) -> UndoRecord:
        """Return the rollback script that makes the engine leave the swarm again."""
        return UndoRecord("engine", render_undo_call("leave", "wait"))

    def undo_elsewhere(self) -> tuple[str, UndoRecord]:
        """Return the manager's host ``via``, and the rollback script by which that manager removes this
        node from the swarm.

        The script waits for the node to leave, so that a new swarm's first manager leaves last in a
        rollback. Engines that leave at the same time may miss each other's messages, and then keep
        listening on the gossip port ("timeout waiting for leave broadcast", Docker 26.1).
        """
        return self.via, UndoRecord("engine", render_undo_call(f"forget {shlex.quote(self.address)}"))


@frozen
class ChangeRole(SwarmChange):
    """Promote a swarm node to a manager, or demote it to a worker.

    - ``host``: a manager's host, through which the request is sent.
    - ``node``, ``name``: the ID and the name of the node to change.
    - ``manager``: True to promote the node, False to demote it.
    """

    node: str
    name: str
    manager: bool

    def __str__(self) -> str:
        return f"make {self.name} a {'manager' if self.manager else 'worker'} of the swarm"

    def run(self, context: StepContext) -> None:
        """Change the node's role, and wait until that has taken effect.

        The node is read again if somebody else has changed it in the meantime. A manager that was just
        promoted does not answer for a moment ("Manager is being prepared", measured).
        """
        engine = context.engine(self.host)
        role = "manager" if self.manager else "worker"

        def try_change_role() -> bool:
            """Request the node's new role if necessary, and return whether it has taken effect or the node is
            gone."""
            node = swarm.gather_nodes(engine).nodes.get(self.node)
            if node is None:
                return True
            if node.role == role:
                return bool(node.manager) == self.manager
            try_versioned_update(
                lambda: engine.change_node(node.id, node.version, {**node.spec, "Role": role})
            )
            return False

        timeout_message, hint = f"{self.name} is not a {role} yet", "see `docker node ls` on a manager"
        context.outlast_election(
            lambda: context.wait_despite(
                lambda e: e.status == 503, try_change_role, SWARM_WAIT_SECONDS, timeout_message, hint
            )
        )


@frozen
class LabelNode(MoveStep):
    """Set the labels of a swarm node.

    - ``host``: the host whose node gets the labels.
    - ``via``: a manager's host, through which the request is sent.
    """

    via: str
    labels: Mapping[str, str]

    def __str__(self) -> str:
        return f"label its node: {abbreviate_names(to_safe_line(key, 60) for key in self.labels)}"

    def run(self, context: StepContext) -> None:
        manager, node_id = context.engine(self.via), swarm.fetch_membership(context.engine(self.host)).node

        def set_labels() -> None:
            node = swarm.gather_nodes(manager).nodes.get(node_id)
            if node is None:
                raise EngineError(f"{self.via} does not list its node", hint="run the same command again")
            manager.change_node(node_id, node.version, {**node.spec, "Labels": dict(self.labels)})

        context.retry(set_labels, also=("out of sequence", "does not list"))


@frozen
class LeaveSwarm(Removal):
    """A plan step that makes a host's Docker engine leave its swarm."""

    destructive = True

    def __str__(self) -> str:
        return "leave the swarm"

    def run(self, context: StepContext) -> None:
        """Make the engine leave its swarm, retrying after a timeout.

        A busy engine answers "context deadline exceeded", goes on stopping its part of the swarm in the
        background, and is out after another call (moby#35337). If it is out already, the call does
        nothing.
        """

        def try_leave_swarm() -> bool:
            context.engine(self.host).leave_swarm()
            return True

        await_ingress_setup(context, self.host)
        context.wait_despite(
            lambda e: "deadline exceeded" in e.message, try_leave_swarm, LEAVE_SECONDS, interval=1.0
        )


@frozen
class RemoveNode(Removal):
    """Remove a node from the swarm by its id. The step runs on a manager's ``host``."""

    node: str
    name: str
    destructive = True

    def __str__(self) -> str:
        return f"remove the node {self.name} ({self.node[:12]}) from the swarm"

    def run(self, context: StepContext) -> None:
        context.outlast_election(lambda: context.engine(self.host).remove_node(self.node))


@frozen
class TakeOverSwarm(QuorumChange):
    """Make the manager on ``host`` the only manager of a swarm that has lost its leader. It keeps its
    addresses and its port."""

    address: str
    port: int = MANAGER_PORT
    data_path: str = ""
    destructive = True

    def __str__(self) -> str:
        return "make its engine the only manager of the swarm (--force-new-cluster)"

    def run(self, context: StepContext) -> None:
        """Force a new single-manager cluster from this manager's state, and wait until it leads. Raises if
        the engine is in no swarm."""
        engine = context.engine(self.host)
        if not swarm.fetch_membership(engine).there:
            raise EngineError(
                "the engine is no longer in a swarm: it would start a new one",
                host=self.host,
                hint="name a manager that is still in the swarm: --from HOST",
            )
        engine.take_over_swarm(self.address, port=self.port, data_path=self.data_path)

        def has_ready_leader() -> bool:
            facts = try_gather_nodes(engine)
            return facts is not None and any(node.leader and node.ready for node in facts.nodes.values())

        context.wait(
            has_ready_leader,
            SWARM_WAIT_SECONDS,
            "the engine has not become the leader of its swarm",
            hint="see `journalctl -u docker` on the host, then run the same command again to go on",
        )


def try_gather_nodes(engine: Engine) -> swarm.SwarmFacts | None:
    """Gather the swarm's nodes and settings, or return None while the managers elect a leader."""
    try:
        return swarm.gather_nodes(engine)
    except EngineError as e:
        if e.status not in (500, 503):
            raise
        return None


def try_versioned_update(update: Callable[[], object]) -> bool:
    """Run an update of a swarm object. Return False if the swarm refuses it because somebody else has changed
    the object since it was read."""
    try:
        update()
    except EngineError as e:
        if "out of sequence" not in e.message:
            raise
        return False
    return True
