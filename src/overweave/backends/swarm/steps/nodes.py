"""Steps that change a swarm through its managers: the roles and labels of nodes, and the ingress."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from overweave.core.errors import EngineError
from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED, MANAGER_PORT, MTU_OPTION
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Engine, call_ignoring_404
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.facts.swarm.records import INGRESS
from overweave.remote.steps.base import (
    MoveStep,
    QuorumChange,
    SwarmChange,
    abbreviate_names,
)
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.swarm import SWARM_WAIT_SECONDS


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

    @property
    def adds_manager(self) -> bool:
        return self.manager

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


@frozen
class ResizeIngress(SwarmChange):
    """Recreate the swarm's ingress network with the right MTU, because engines assume 1500 by default.

    - ``host``: the only manager of a new swarm.
    - ``mtu``: the MTU of the underlying network between the hosts.
    - ``encrypted``: whether it gets IPsec.
    """

    mtu: int
    encrypted: bool = False

    def __str__(self) -> str:
        return f"recreate the swarm's network for published ports, with MTU {self.mtu}" + (
            " and IPsec" if self.encrypted else ""
        )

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
            "Options": {MTU_OPTION: str(self.mtu)} | ({ENCRYPTED: ""} if self.encrypted else {}),
        }
        context.retry(lambda: engine.create_network(spec), also=("already present", "already exists"))
