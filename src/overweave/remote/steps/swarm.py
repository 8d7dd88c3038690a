"""Steps on a swarm: who is in it, and who manages it."""

from __future__ import annotations

import shlex

from overweave.core.command import change_script
from overweave.core.declared_networks import PREDEFINED_NETWORKS
from overweave.core.errors import DeadlineExceeded, EngineError
from overweave.core.frozen import frozen
from overweave.core.ip import join_address_port
from overweave.core.model import MANAGER_PORT
from overweave.core.protocols import Json
from overweave.core.render import read_bundled_script
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.undo import UndoRecord, render_undo_call

from .base import HostStep, Removal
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
    affects = ("node_certificate",)
    is_announced = True

    def __str__(self) -> str:
        pool = f", networks from {self.pool}" if self.pool else ""
        return f"create a swarm at {self.address} (VXLAN on UDP {self.port}{pool})"

    def run(self, context: StepContext) -> None:
        context.engine(self.host).init_swarm(self.address, port=self.port, pool=self.pool)

    def undo(self) -> UndoRecord:
        """Return the rollback script that makes the engine leave the new swarm."""
        return UndoRecord("engine", render_undo_call("leave"))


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
    affects = ("node_certificate",)
    is_announced = True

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
class LeaveSwarm(Removal):
    """Make a host's Docker engine leave its swarm, and give its other containers their names back."""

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
        if any(map(_has_network_names, context.engine(self.host).containers())):
            script = read_bundled_script("remote/restore-names.sh")
            context.do(self.host, change_script(f"{script}restore_names"))


def _has_network_names(container: Json) -> bool:
    """Return whether a listed container is up on a network on which Docker resolves names."""
    networks = (container.get("NetworkSettings") or {}).get("Networks") or ()
    return container.get("State") in ("running", "paused") and bool({*networks} - {*PREDEFINED_NETWORKS})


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
