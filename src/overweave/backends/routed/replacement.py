"""Moves the users' containers from a network that is replaced to its successor."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import ip_address, ip_network

from overweave.core.errors import Refused
from overweave.core.protocols import unless_gone
from overweave.overlay.occupied import users_on
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.parsing import nested
from overweave.remote.facts.swarm.migration import kept
from overweave.remote.steps import CreateNetwork, Plan, RemoveNetwork, Step
from overweave.remote.steps.endpoints import DetachContainer, ReattachContainer

WHY = "its network is replaced"


def add_reconnections(session: Session, facts: FleetFacts, plan: Plan) -> Plan:
    """Return the plan with the steps for the containers. Raises `Refused` if one could not return."""
    replaced = {step.host for step in plan.steps if isinstance(step, RemoveNetwork)}
    created = {s.host: s for s in plan.steps if isinstance(s, CreateNetwork) and s.host in replaced}
    detached = session.each(created, lambda host: _plan_detaching(session, facts, created[host])).all()

    def expand(step: Step) -> list[Step]:
        containers = detached.get(step.host, [])
        if isinstance(step, RemoveNetwork):
            return [*containers, step]
        if isinstance(step, CreateNetwork):
            return [step, *(ReattachContainer(step.host, WHY, one) for one in reversed(containers))]
        return [step]

    return Plan(
        tuple(
            replace(stage, steps=tuple(one for s in stage.steps for one in expand(s)))
            for stage in plan.stages
        )
    )


def _plan_detaching(session: Session, facts: FleetFacts, new: CreateNetwork) -> list[DetachContainer]:
    """Containers with fixed addresses leave last. So they return first, also in a rollback, before the engine
    gives those addresses to others."""
    subnets = [ip_network(pool["Subnet"]) for pool in new.spec["IPAM"]["Config"]]
    steps = []
    for user in users_on(facts.engines[new.host], new.name):
        inspected = unless_gone(session.hosts[new.host].engine.container, user.name) or {}
        if (endpoint := nested(inspected, "NetworkSettings", "Networks", new.name)) is None:
            continue
        settings = kept(endpoint, user.id)
        for address in filter(None, (nested(settings, "IPAMConfig", f"IPv{n}Address") for n in (4, 6))):
            if not any(ip_address(address) in subnet for subnet in subnets):
                raise Refused(
                    f"{user.name} has the fixed address {address}, and the host's new slice is {subnets[0]}",
                    host=new.host,
                    hint="remove that container first, and create it with another address afterwards",
                )
        if user.mode not in (*user.networks, "") and str(endpoint.get("NetworkID")).startswith(user.mode):
            raise Refused(
                f"{user.name} was created with the id of network {new.name}, so it could not start again",
                host=new.host,
                hint=f"create it again with `--network {new.name}` first",
            )
        steps.append(DetachContainer(new.host, WHY, user.name, new.name, settings))
    return sorted(steps, key=lambda step: "IPAMConfig" in step.settings)
