"""An in-memory fleet with networks and containers, which yields facts and executes plans."""

from __future__ import annotations

import json
from dataclasses import replace

from tests.golden.site import Site, format_plan_lines, inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.core.command import CommandResult, query
from overweave.deploy.declared.parents import ParentFacts, ParentInterface
from overweave.deploy.declared.plan import (
    plan_declared_removal,
    plan_departing_host_cleanup,
    reconcile_networks,
)
from overweave.inventory import hosts_option, load
from overweave.remote.facts.docker.containers import ContainerEndpoint, ContainerFact
from overweave.remote.facts.docker.engine import Container, parse_network
from overweave.remote.facts.docker.networks import HostNetworks, InspectedNetwork, NetworkEndpoint
from overweave.remote.facts.installed import declared_networks
from overweave.remote.facts.installed.declared_networks import DeclaredState
from overweave.remote.steps import (
    ConnectContainer,
    CreateNetwork,
    InstallUnit,
    LeaveNetwork,
    RemoveContainer,
    RemoveFile,
    RemoveNetwork,
    RemoveUnit,
    RunContainer,
    WriteFile,
)


class SimulatedFleet:
    """Simulated hosts on which plans for declared networks run.

    ``networks`` holds raw networks as engines report them. Like ``containers``, it is keyed by host and name.
    """

    def __init__(self, networks, *, hosts=2, overlay=False, site=None):
        self.site = site or (
            make_deployed_site(inventory_of(hosts)) if overlay else Site(inventory_of(hosts))
        )
        self.names = list(self.site.boxes)
        self.wanted = networks
        self.networks = {name: {} for name in self.names}
        self.containers = {name: {} for name in self.names}
        self.anchors = {name: {} for name in self.names}
        self.notes = dict.fromkeys(self.names, DeclaredState())
        self.parents = {
            name: ParentFacts(
                {"lo": ParentInterface("lo", True, 65536), "eth0": ParentInterface("eth0", True, 1500)}
            )
            for name in self.names
        }
        self.only = None

    def run(self, host, name, *networks, mode="bridge", running=True, aliases=(), fixed=""):
        """Add a user's container, already connected to ``networks``."""
        id_ = f"{len(self.containers[host]):x}".rjust(12, name[0] if name[0] in "abcdef" else "0") * 5
        container = ContainerFact(host, name, id_, "app", running, 7 if running else 0, mode, ())
        self.containers[host][name] = container
        for network in networks:
            self.plug(host, name, network, aliases, fixed)

    def plug(self, host, name, network, aliases=(), fixed=""):
        """Connect a container to a network."""
        container = self.containers[host][name]
        all_aliases = (*aliases, container.id[:12])
        id_ = self.networks[host][network]["Id"]
        endpoint = ContainerEndpoint(
            network, id_, f"e-{name}-{network}", fixed, 24, "", "", all_aliases, fixed
        )
        assert all(e.network != network for e in container.endpoints), f"{name} is on {network} already"
        self.containers[host][name] = replace(container, endpoints=(*container.endpoints, endpoint))

    def make(self, host, name, driver="bridge", **fields):
        """Add an unmanaged network, as a user would create it."""
        self.networks[host][name] = {
            "Id": f"{host}-{name}",
            "Name": name,
            "Driver": driver,
            "Scope": "local",
            **fields,
        }

    @property
    def fleet(self):
        text = json.dumps(self.site.wanted | {"networks": self.wanted})
        return hosts_option.choose_hosts(self.only or (), load.parse_fleet(text))

    def facts(self):
        fleet, facts = self.fleet, self.site.facts()
        hosts = {}
        for name in fleet.names:
            host_facts = facts.hosts[name]
            parsed_networks = tuple(parse_network(raw) for raw in self.networks[name].values())
            containers = (*host_facts.containers, *self.anchors[name].values())
            engine = replace(
                host_facts.engine,
                networks=(*host_facts.engine.networks, *parsed_networks),
                containers=containers,
            )
            hosts[name] = replace(host_facts, notes=self.notes[name], engine=engine)
        return replace(facts, hosts=hosts)

    def seen(self):
        """Return the networks and containers of each selected host."""
        return {
            name: HostNetworks(
                name,
                tuple(
                    InspectedNetwork(parse_network(raw), self.plugs(raw))
                    for raw in self.networks[name].values()
                ),
                tuple(self.containers[name].values()),
            )
            for name in self.fleet.names
        }

    def plugs(self, network):
        """Return the endpoints on a network, across all hosts."""
        return tuple(
            NetworkEndpoint(e.id, container.name, "", e.fixed, "")
            for containers in self.containers.values()
            for container in containers.values()
            for e in container.endpoints
            if e.network_id == network["Id"]
        )

    def settled_fleet(self):
        return replace(self.site.fleet, networks=self.fleet.networks, hosts=self.fleet.hosts)

    def decide(self, *, replace=False):
        """Reconcile the declared networks with the simulated state, without executing the plan."""
        return reconcile_networks(
            self.facts().with_fleet(self.settled_fleet()), self.seen(), replace_networks=replace
        )

    def removal(self):
        """Plan the teardown of all declared networks."""
        return plan_declared_removal(self.facts().with_fleet(self.settled_fleet()), self.seen())

    def departing(self, name):
        """Plan the cleanup of a host that leaves the fleet."""
        return plan_departing_host_cleanup(
            self.facts().with_fleet(self.settled_fleet()), self.seen()[name], "it leaves"
        )

    def plan(self, **options):
        decision = self.decide(**options)
        assert not decision.refused, decision.refused
        return list(format_plan_lines(decision.plan))

    def refused(self, **more):
        """Return the messages of the errors that block the plan."""
        return [str(e) for e in self.decide(**more).refused]

    def apply(self, **options):
        """Execute the plan, assert that nothing is left to do, and return the plan's lines."""
        decision = self.decide(**options)
        assert not decision.refused, decision.refused
        self.carry_out(decision.plan)
        assert self.plan() == []
        return list(format_plan_lines(decision.plan))

    def carry_out(self, plan):
        for step in plan.steps:
            self.do(step, step.host)

    def do(self, step, host):
        """Apply a step's effect to the simulated state."""
        match step:
            case CreateNetwork():
                assert step.name not in self.networks[host], f"{step.name} is on {host} already"
                scope = "local"
                if step.spec["Driver"] == "overlay":
                    scope = "swarm" if "Attachable" in step.spec else "global"
                for name in [host] if scope == "local" else self.names:
                    id_ = f"{host if scope == 'local' else 'all'}-{step.name}"
                    self.networks[name][step.name] = {**step.spec, "Id": id_, "Scope": scope}
            case RemoveNetwork():
                wide = self.networks[host][step.name]["Scope"] != "local"
                for name in self.names if wide else [host]:
                    raw = self.networks[name].pop(step.name, None)
                    for its in self.containers[name].values():
                        assert all(e.network_id != (raw or {}).get("Id") for e in its.endpoints)
            case RunContainer():
                ((network, endpoint),) = step.spec["NetworkingConfig"]["EndpointsConfig"].items()
                assert step.replace == (step.name in self.anchors[host])
                self.run(
                    host, step.name, network, fixed=endpoint.get("IPAMConfig", {}).get("IPv4Address", "")
                )
                self.anchors[host][step.name] = Container(
                    step.name, "", True, step.spec["Labels"], (network,)
                )
            case RemoveContainer():
                del self.containers[host][step.name], self.anchors[host][step.name]
            case ConnectContainer():
                self.plug(host, step.container, step.network, step.aliases, step.address)
            case LeaveNetwork():
                its = self.containers[host][step.container]
                left = tuple(e for e in its.endpoints if e.network != step.network_name)
                assert len(left) < len(its.endpoints), f"{its.name} is not on {step.network_name}"
                self.containers[host][step.container] = replace(its, endpoints=left)
            case WriteFile():
                assert step.previous == self.notes[host].text
                self._note(host, step.content)
            case RemoveFile():
                self._note(host, "")
            case InstallUnit():
                (text,) = step.files.values()
                name = declared_networks.parse_shim_network_name(step.unit)
                its = self.notes[host]
                shims = {**its.shims, name: text}
                self.notes[host] = replace(its, shims=shims, run=its.run | {name})
            case RemoveUnit():
                name = declared_networks.parse_shim_network_name(step.unit)
                its = self.notes[host]
                shims = {n: text for n, text in its.shims.items() if n != name}
                self.notes[host] = replace(its, shims=shims, run=its.run - {name})
            case _:
                raise AssertionError(f"nobody knows how to do {step!r}")

    def _note(self, host, text):
        """Set the host's record of connected containers to ``text``."""
        connected = declared_networks.question.parse(
            [_make_result(text), _make_result(""), _make_result("")]
        ).connected
        self.notes[host] = replace(self.notes[host], connected=connected, text=text)


def _make_result(text):
    return CommandResult(query("x"), 0, text, "")
