"""What the deployments of all backends share: the network, the anchors, and the record of each host's
first state. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.remote.facts.before import Before
from overweave.remote.facts.engine import Engine, NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import (
    CreateNetwork,
    Plan,
    RecordBefore,
    RemoveNetwork,
    RestartEngine,
    Stage,
    Step,
    make_plan,
)

from . import anchor
from .addresses import Advertise, addresses
from .images import forget_deployment
from .network import network_differences, network_spec, remove_anchors, spec_of


@frozen
class Planner:
    """What the phases of a deployment get. A backend's subclass adds what its own phases need."""

    facts: FleetFacts

    @property
    def fleet(self) -> Fleet:
        return self.facts.fleet

    @cached_property
    def advertise(self) -> dict[str, Advertise]:
        return addresses(self.facts)[0]

    @property
    def via(self) -> str:
        """The host that makes the changes which concern all hosts."""
        return self.fleet.names[0]

    @cached_property
    def engines_run(self) -> bool:
        return all(self.facts.hosts[name].running for name in self.fleet.names)

    def existing_networks(self) -> dict[str, NetworkFact]:
        """The networks that have the overlay's name, by the host that would remove each."""
        network = self.facts.hosts[self.via].network(self.fleet.network.name)
        return {self.via: network} if network else {}

    @cached_property
    def removals(self) -> list[RemoveNetwork]:
        """The steps that remove existing networks which differ from the wanted one. All engines must run
        first, because nobody knows which containers a stopped engine has on them."""
        existing = self.existing_networks() if self.engines_run else {}
        return [
            step for host, network in existing.items() for step in self.remove_if_different(host, network)
        ]

    def remove_if_different(self, host: str, network: NetworkFact) -> list[RemoveNetwork]:
        why = "; ".join(network_differences(self.facts, network))
        return [RemoveNetwork(host, why, network.name, spec_of(network))] if why else []

    @property
    def creates_network(self) -> bool:
        return self.engines_run and len(self.removals) == len(self.existing_networks())

    @property
    def anchors_are_gone(self) -> bool:
        """Whether the phases before `run_anchors` remove the existing anchors."""
        return bool(self.removals)


def record_first_state(host: HostFacts) -> list[Step]:
    """A stopped engine can't say what it has. The next plan records that, when the engine runs."""
    if host.before is not None or not isinstance(host.engine, Engine) or not host.running:
        return []
    networks = frozenset(network.name for network in host.networks)
    before = Before(networks, host.engine.images, host.drop_in_folder, host.member.there)
    return [RecordBefore(host.name, "first deployment on this host", before)]


def start_engines(facts: FleetFacts) -> Plan:
    """Start the engines that are down. The other phases are planned when all run."""
    down = [name for name, engine in facts.engines.items() if not engine.running]
    return make_plan(Stage("engines", tuple(RestartEngine(name, "the engine is down", ()) for name in down)))


def remove_old_network(planner: Planner) -> Iterator[Stage]:
    """Remove the network, with its anchors, if it differs from the wanted one."""
    if planner.removals:
        yield Stage("old anchors", tuple(remove_anchors(planner.facts, "its network is replaced")))
        yield Stage("old network", tuple(planner.removals))


def create_network(planner: Planner) -> Iterator[Stage]:
    """Create the network that containers of all hosts share."""
    if planner.creates_network:
        name, spec = planner.fleet.network.name, network_spec(planner.facts)
        yield Stage("network", (CreateNetwork(planner.via, "containers of all hosts share it", name, spec),))


def run_anchors(planner: Planner) -> Iterator[Stage]:
    """Run a small container on each host, which keeps the host in the overlay."""
    if planner.engines_run:
        steps = anchor.anchors(planner.facts, gone=planner.anchors_are_gone, anew=planner.creates_network)
        yield Stage("anchors", tuple(steps), in_turns=True)


def remove_images_and_records(facts: FleetFacts) -> Stage:
    """Remove the images that the deployment brought, and the records of the hosts' first state."""
    steps = (step for name in facts.fleet.names for step in forget_deployment(facts.fleet, facts.hosts[name]))
    return Stage("what was brought along", tuple(steps))
