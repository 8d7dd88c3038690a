"""Steps that make the store and the gossip forget what is gone."""

from __future__ import annotations

from dataclasses import field

from overweave.agent.gossip.serf import SerfEndpoint
from overweave.agent.model.docker_insides import GOSSIP_PORT
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.protocols import call_ignoring_404
from overweave.remote.facts.store.records import ENDPOINTS_PREFIX
from overweave.remote.gossip.exchange import announce_departed_endpoints
from overweave.remote.steps.base import (
    Removal,
    Repair,
    abbreviate_names,
)
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.remedy import Phase, Remedy


@frozen
class DisconnectEndpoint(Repair):
    """Remove the cluster store's record of a stale network endpoint, and release its address.

    - ``host``: the host that sends the request. It must have no container with the endpoint's name.
    - ``endpoint``, ``name``: the endpoint's ID and name.
    - ``network``: the network's ID.
    - ``gone``: the address of the endpoint's host if that host is presumed lost, because it could not be
      asked and no other engine knows it; otherwise "". The user must confirm the loss.
    """

    endpoint: str
    name: str
    network: str
    network_name: str
    gone: str = ""

    @property
    def asks(self) -> str:
        """The statement that the user must confirm if the endpoint's own host is gone, or ""."""
        return f"the host at {self.gone} does not come back" if self.gone else ""

    def __str__(self) -> str:
        return f"disconnect {self.name} (endpoint {self.endpoint[:10]}) from network {self.network_name}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.ENDPOINTS, self.endpoint, gone=self.gone)

    def run(self, context: StepContext) -> None:
        """Disconnect the stale endpoint by name, if the cluster store still has it.

        Raises `Refused` if that name matches the name or ID prefix of a container on this host, because
        Docker would disconnect that container instead.
        """
        engine = context.engine(self.host)
        if context.store.get(f"{ENDPOINTS_PREFIX}{self.network}/{self.endpoint}/") is None:
            return
        container = call_ignoring_404(engine.container, self.name)
        if container is not None:
            label = f"{str(container['Name']).lstrip('/')} ({str(container['Id'])[:12]})"
            raise Refused(
                f"endpoint {self.name} of network {self.network_name} can't be disconnected here: the engine "
                f"takes that name for its container {label}",
                hint=f"`docker network disconnect -f {self.network_name} {self.name}` on a host that has no "
                "container of that name, and none whose id begins with it",
            )
        call_ignoring_404(engine.disconnect, self.network, self.name)


@frozen
class AnnounceLeft(Removal):
    """Tell a host's Docker engine by gossip that a lost host's containers have left the overlay, since the
    lost host can't announce that itself.

    - ``address``: the gossip address of the engine to notify.
    - ``gone``: the endpoints of the lost containers.
    """

    address: str
    gone: tuple[SerfEndpoint, ...] = field(repr=False)

    def __str__(self) -> str:
        who = abbreviate_names(left.address for left in self.gone)
        return f"tell the engine that {who} at {self.gone[0].vtep} {'are' if self.gone[1:] else 'is'} gone"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.ENTRIES, self, first=True)

    def run(self, context: StepContext) -> None:
        """Send the host's engine gossip "leave" events for the containers of an engine that is gone."""
        announce_departed_endpoints(
            lambda: context.writers[self.host].stream(self.address, GOSSIP_PORT), self.gone
        )
