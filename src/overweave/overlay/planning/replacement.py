"""Moves the users' containers from a network that is replaced to its successor."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import ip_address, ip_network

from overweave.core.errors import Refused
from overweave.core.protocols import call_ignoring_404
from overweave.overlay.planning.network_in_use import list_network_user_containers
from overweave.overlay.session import Session
from overweave.remote.facts.base.parsing import get_nested
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.migration import extract_endpoint_settings
from overweave.remote.steps import CreateNetwork, Plan, RemoveNetwork, Step
from overweave.remote.steps.endpoints import DetachContainer, ReattachContainer

REPLACEMENT_REASON = "its network is replaced"


def add_reconnections(session: Session, facts: FleetFacts, plan: Plan) -> Plan:
    """Return the plan with steps that detach containers from a replaced network and reattach them. Raises
    `Refused` if a container could not be reattached."""
    replaced = {step.host for step in plan.steps if isinstance(step, RemoveNetwork)}
    created = {s.host: s for s in plan.steps if isinstance(s, CreateNetwork) and s.host in replaced}
    detached = session.each(created, lambda host: plan_detaching(session, facts, created[host])).all()

    def expand_step(step: Step) -> list[Step]:
        """Return ``step`` in a list, adding steps that detach the host's containers before a
        `RemoveNetwork`, or reattach them after a `CreateNetwork`."""
        containers = detached.get(step.host, [])
        if isinstance(step, RemoveNetwork):
            return [*containers, step]
        if isinstance(step, CreateNetwork):
            return [
                step,
                *(
                    ReattachContainer(step.host, REPLACEMENT_REASON, substep)
                    for substep in reversed(containers)
                ),
            ]
        return [step]

    return Plan(
        tuple(
            replace(stage, steps=tuple(substep for s in stage.steps for substep in expand_step(s)))
            for stage in plan.stages
        )
    )


def plan_detaching(session: Session, facts: FleetFacts, creation: CreateNetwork) -> list[DetachContainer]:
    """Return the steps that detach a host's user containers from the network that ``creation`` replaces.
    Raises `Refused` if one could not be reattached.

    Containers with fixed addresses come last. Reattachment and rollback run in reverse order, so they get
    their addresses back before Docker can give them to other containers.
    """
    subnets = [ip_network(pool["Subnet"]) for pool in creation.spec["IPAM"]["Config"]]
    steps = []
    for user in list_network_user_containers(facts.engines[creation.host], creation.name):
        inspected = call_ignoring_404(session.hosts[creation.host].engine.container, user.name) or {}
        if (endpoint := get_nested(inspected, "NetworkSettings", "Networks", creation.name)) is None:
            continue
        settings = extract_endpoint_settings(endpoint, user.id)
        for address in filter(None, (get_nested(settings, "IPAMConfig", f"IPv{n}Address") for n in (4, 6))):
            if not any(ip_address(address) in subnet for subnet in subnets):
                raise Refused(
                    f"{user.name} has the fixed address {address}, which the new network lacks on this host",
                    host=creation.host,
                    hint="remove that container first, and create it with another address afterwards",
                )
        if user.mode not in (*user.networks, "") and str(endpoint.get("NetworkID")).startswith(user.mode):
            raise Refused(
                f"{user.name} was created with the id of network {creation.name}, "
                "so it could not start again",
                host=creation.host,
                hint=f"create it again with `--network {creation.name}` first",
            )
        steps.append(DetachContainer(creation.host, REPLACEMENT_REASON, user.name, creation.name, settings))
    return sorted(steps, key=lambda step: "IPAMConfig" in step.settings)
