"""What the deployments of all backends share: the network, the anchors, and the record of each host's
first state. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.fleet.interface.advertise import Advertise
from overweave.network.engines.images import forget_deployment
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.docker.engine import Engine, NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.system.before import Before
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
from .network import build_existing_network_spec, build_network_spec, list_network_differences, remove_anchors


@frozen
class Planner:
    """The facts and derived values that are passed to each phase of a deployment. A backend's subclass adds
    what its own phases need."""

    facts: FleetFacts

    @property
    def fleet(self) -> Fleet:
        return self.facts.fleet

    @cached_property
    def advertise(self) -> dict[str, Advertise]:
        """The address and interface that each host advertises to the others."""
        return choose_advertise_addresses(self.facts)[0]

    @property
    def via(self) -> str:
        """The name of the host through which fleet-wide changes, such as creating the network, are made."""
        return self.fleet.names[0]

    @cached_property
    def engines_run(self) -> bool:
        """Whether the engines of all hosts are running."""
        return all(self.facts.hosts[name].running for name in self.fleet.names)

    def existing_networks(self) -> dict[str, NetworkFact]:
        """Return the networks that have the overlay's name, keyed by the host that would remove each."""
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
        """Return the step that removes a network, if it differs from the wanted one."""
        why = "; ".join(list_network_differences(self.facts, network))
        return [RemoveNetwork(host, why, network.name, build_existing_network_spec(network))] if why else []

    @property
    def creates_network(self) -> bool:
        """Whether this deployment creates the network, because it is missing or is being replaced."""
        return self.engines_run and len(self.removals) == len(self.existing_networks())

    @property
    def anchors_are_gone(self) -> bool:
        """Whether earlier stages of the plan remove the existing idle anchor containers, so that new ones are
        needed."""
        return bool(self.removals)


def record_first_state(host: HostFacts) -> list[Step]:
    """Return the step that records what a host had before its first deployment.

    A stopped engine can't say what it has. The next plan records that, when the engine runs.
    """
    if host.before is not None or not isinstance(host.engine, Engine) or not host.running:
        return []
    networks = frozenset(network.name for network in host.networks)
    before = Before(networks, host.engine.images, host.drop_in_folder, host.member.there)
    return [RecordBefore(host.name, "first deployment on this host", before)]


def start_engines(facts: FleetFacts) -> Plan:
    """Plan to start the Docker engines that are down. The rest of a deployment is planned once all run."""
    down = [name for name, engine in facts.engines.items() if not engine.running]
    return make_plan(Stage("engines", tuple(RestartEngine(name, "the engine is down", ()) for name in down)))


def remove_old_network(planner: Planner) -> Iterator[Stage]:
    """Plan to remove the network and its idle anchor containers, if it differs from the wanted one."""
    if planner.removals:
        # The containers of a routed network move to its successor, and its holders with them.
        moves = all(network.scope == "local" for network in planner.existing_networks().values())
        removals = remove_anchors(planner.facts, "its network is replaced", keeps_holders=moves)
        # Each host has a routed network of its own, and perhaps only one that was away differs.
        hosts = {step.host for step in planner.removals} if moves else planner.facts.hosts.keys()
        yield Stage("old anchors", tuple(step for step in removals if step.host in hosts))
        yield Stage("old network", tuple(planner.removals))


def create_network(planner: Planner) -> Iterator[Stage]:
    """Plan to create the network that containers of all hosts share."""
    if planner.creates_network:
        name, spec = planner.fleet.network.name, build_network_spec(planner.facts)
        yield Stage("network", (CreateNetwork(planner.via, "containers of all hosts share it", name, spec),))


def run_anchors(planner: Planner) -> Iterator[Stage]:
    """Plan to run a small idle container on each host, which keeps the host in the overlay."""
    if planner.engines_run:
        steps = anchor.plan_anchors(
            planner.facts, already_removed=planner.anchors_are_gone, network_recreated=planner.creates_network
        )
        yield Stage("anchors", tuple(steps), in_turns=True)


def remove_images_and_records(facts: FleetFacts) -> Stage:
    """Plan to remove the images that the deployment added, and each host's saved original state."""
    steps = (step for name in facts.fleet.names for step in forget_deployment(facts.fleet, facts.hosts[name]))
    return Stage("what was brought along", tuple(steps))
