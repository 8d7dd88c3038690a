"""Steps around the first containers of a swarm's network or node. Each avoids a long wait in the engines."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from overweave.agent.model.docker_insides import INGRESS_SANDBOX
from overweave.agent.model.labels import PROBE_LABEL
from overweave.backends.swarm.overlay_state import fetch_gossiped_names, is_address_free
from overweave.core.frozen import frozen
from overweave.core.protocols import Activity, EngineReader, call_ignoring_404
from overweave.core.waiting import holds_within
from overweave.remote.facts.base.parsing import get_nested
from overweave.remote.facts.swarm.records import INGRESS
from overweave.remote.steps.base import (
    HostStep,
    MeshStep,
    SwarmChange,
)
from overweave.remote.steps.containers import start_container
from overweave.remote.steps.context import RETRY_SECONDS, StepContext
from overweave.remote.steps.endpoints import ReconnectContainer
from overweave.remote.undo import UndoRecord, render_undo_call

RESERVATION_SERVICE = "overweave-reservation"
GOSSIP_SECONDS = 2.0
"""An engine repeats news eight times, 0.2 s apart. What has not arrived by then is lost."""
FULL_SYNC_SECONDS = 65.0
"""An engine's first full exchange with another one is due 30 to 60 s after its start (memberlist)."""
JOIN_SECONDS = 15.0
"""A join that ends later than this has given up on an engine."""
MAX_REJOIN_ROUNDS = 3


@frozen
class ReserveAddresses(HostStep):
    """Have the swarm's leader give each node its load balancer address on a network in advance.

    A node gets that address after its first task there, and the task may arrive first if the leader has other
    tasks to store. The engine then rejects a standalone container's task ("failed to find a load balancer
    IP"), and its start hangs for 20 s (swarmkit#2725). This step creates a global placeholder service, whose
    tasks cause the same allocation. They never run, because no node has their platform.

    - ``host``: a manager's host, through which the request is sent.
    - ``image``: the image that the placeholder service names.
    - ``nodes``: the number of nodes in the swarm.
    """

    network: str
    image: str
    nodes: int
    affects = ()

    def __str__(self) -> str:
        return f"reserve an address on {self.network} for each node, with service {RESERVATION_SERVICE}"

    def run(self, context: StepContext) -> None:
        """Create a global service whose tasks never run, so that the swarm allocates each node's load
        balancer address on the network."""
        engine = context.engine(self.host)
        spec = {
            "Name": RESERVATION_SERVICE,
            "Labels": {PROBE_LABEL: RESERVATION_SERVICE},
            "TaskTemplate": {
                "ContainerSpec": {"Image": self.image},
                "Placement": {"Platforms": [{"OS": "none"}]},
                "Networks": [{"Target": self.network}],
            },
            "Mode": {"Global": {}},
            "EndpointSpec": {"Mode": "dnsrr", "Ports": []},
        }
        context.outlast_election(lambda: engine.create_service(spec), done="name conflicts")

        def are_tasks_allocated() -> bool:
            """Return whether the placeholder service has a task past the state "new" for every node."""
            tasks = context.outlast_election(lambda: engine.tasks(RESERVATION_SERVICE)) or ()
            states = [get_nested(task, "Status", "State") for task in tasks]
            return len(states) - states.count("new") >= self.nodes

        # The leader allocates in order, so the nodes now come before any container. It only saves time.
        holds_within(RETRY_SECONDS, are_tasks_allocated, context.clock, interval=0.01)

    def undo(self) -> UndoRecord:
        """Return the rollback script that removes the placeholder service. Left in place, it would keep the
        rollback from dissolving a new swarm."""
        return UndoRecord("engine", render_undo_call(f"remove service {RESERVATION_SERVICE}"))


@frozen
class EndReservation(SwarmChange):
    """Remove the placeholder service by which `ReserveAddresses` got each swarm node an address on a network.

    Nodes that have a container on the network keep their address.
    """

    affects = ()

    def __str__(self) -> str:
        return f"remove service {RESERVATION_SERVICE}"

    def run(self, context: StepContext) -> None:
        """Remove the placeholder service that reserved the nodes' overlay addresses."""
        context.outlast_election(lambda: context.engine(self.host).remove_service(RESERVATION_SERVICE))


@frozen
class AwaitGossip(MeshStep):
    """Wait until the swarm's Docker engines, on the hosts ``engines``, have heard of each other by gossip.

    Until then, containers may fail to start. An engine that joins a network syncs with every engine on it,
    and gets no answer from those that have not heard of it. The join then hangs for 30 s, while a
    container's start times out after 20 s (networkdb, ``bulkSyncNode``).

    The step watches the ingress network, which every engine joins first. It ends when all engines list
    each other as peers there, or all have joined within `JOIN_SECONDS`. A quick join is enough because a
    lost later message can keep a known engine off the peer list. The step can only wait, since an engine
    repeats its announcement only after leaving the swarm.
    """

    engines: tuple[str, ...]
    affects = ()

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts whose engines must hear of each other by gossip."""
        return self.engines

    def __str__(self) -> str:
        return f"wait until all {len(self.engines)} engines have heard of each other"

    def run(self, context: StepContext) -> None:
        """Poll the ingress network until the gossip has converged. A timeout is left to the next steps, which
        report their own errors."""
        unaware, joining = set(self.engines), set(self.engines)
        join_deadline = context.clock.monotonic() + JOIN_SECONDS

        def poll_ingress(host: str) -> None:
            """Inspect a host's ingress network, and note whether it lists all peers and whether it has joined
            in time."""
            inspect = partial(call_ignoring_404, context.engine(host).network, INGRESS)
            ingress = context.outlast_election(inspect) or {}
            if len(ingress.get("Peers") or ()) >= len(self.engines):
                unaware.discard(host)
            if (
                INGRESS_SANDBOX in (ingress.get("Containers") or ())
                and context.clock.monotonic() < join_deadline
            ):
                joining.discard(host)

        def has_converged() -> bool:
            """Return whether all engines list each other on the ingress network, or all have joined it in
            time."""
            context.each(sorted(unaware | joining), poll_ingress)
            return not (unaware and joining)

        holds_within(FULL_SYNC_SECONDS, has_converged, context.clock, interval=0.2)

    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        """Return no rollback scripts, because this step only waits."""
        return ()


@frozen
class SpreadNames(MeshStep):
    """Wait until every engine has learned by gossip of every host's anchor, the idle container that keeps the
    host on the overlay. Restart each anchor that an engine has missed.

    An engine announces by gossip that it has joined a network, and by chance another may not hear it. That
    engine ignores all the newcomer's containers until two full exchanges have passed, each due every 30 s
    (networkdb, ``handleTableEvent``). Leaving the network and joining again repeats the announcement.

    - ``anchors``: by host, the name of its anchor, which is the host's only container on ``network``.
    """

    network: str
    anchors: Mapping[str, str]
    affects = ()

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts that have an idle anchor container on the overlay."""
        return tuple(self.anchors)

    def __str__(self) -> str:
        return f"wait until all {len(self.anchors)} engines know the anchors, and restart any that one misses"

    def run(self, context: StepContext) -> None:
        """Restart, for a few rounds, each host's idle anchor container that another engine has not heard of
        by gossip.

        Containers that stay unknown are left to the later connectivity test, which finds the cause.
        """
        for _ in range(MAX_REJOIN_ROUNDS):
            missed = set().union(
                *context.each(self.anchors, partial(self._find_missed_hosts, context)).values()
            )
            # So many are no chance.
            if not missed or len(missed) > len(self.anchors) // 2:
                return
            context.each(sorted(missed), partial(self._restart_anchor, context))

    def _find_missed_hosts(self, context: StepContext, host: str) -> set[str]:
        """Return the hosts whose idle anchor containers the engine on ``host`` has not heard of by gossip
        after a short wait."""
        missed = set(self.anchors) - {host}

        def knows_all_anchors() -> bool:
            """Return whether this engine has by now heard of every other host's idle anchor container."""
            fetch = partial(fetch_gossiped_names, context.engine(host), self.network)
            known = context.outlast_election(fetch) or ()
            missed.difference_update(other for other, name in self.anchors.items() if name in known)
            return not missed

        holds_within(GOSSIP_SECONDS, knows_all_anchors, context.clock, interval=0.2)
        return missed

    def _restart_anchor(self, context: StepContext, host: str) -> None:
        """Stop and start the idle container that keeps a host on the overlay, so that its engine announces
        its join by gossip again."""
        engine, anchor = context.engine(host), self.anchors[host]
        context.progress(host, Activity(f"restart {anchor}: another engine has missed it in the gossip"))
        engine.stop_container(anchor)
        holds_within(RETRY_SECONDS, lambda: _has_left_network(engine, self.network), context.clock)
        context.retry(lambda: start_container(engine, anchor))

    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        """Return no rollback scripts, because this step changes nothing that lasts."""
        return ()


@frozen
class ReadmitContainer(ReconnectContainer):
    """Reconnect a container of a node that the swarm had removed, which freed the container's address.

    If the address is taken by now, the container gets another. To ask for it would hang for 20 s, and fail.
    """

    def run(self, context: StepContext) -> None:
        settings, address = dict(self.settings), get_nested(self.settings, "IPAMConfig", "IPv4Address")
        if address and not is_address_free(context.engine(self.host), self.network, address, self.container):
            lost = f"{self.container} can't have {address} on {self.network} any more"
            context.progress(self.host, f"warning: {lost}, and gets another address")
            del settings["IPAMConfig"]
        ReconnectContainer(self.host, self.why, self.container, self.network, settings).run(context)


def _has_left_network(engine: EngineReader, network: str) -> bool:
    """Return whether an engine has left the gossip of a network.

    A worker forgets the network. A manager still shows the swarm's record, which has no peers.
    """
    return not (call_ignoring_404(engine.network, network) or {}).get("Peers")
