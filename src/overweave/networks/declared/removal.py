"""Removes the networks of an inventory, from all hosts or from one that leaves. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from overweave.core.declared_networks import LABEL
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.networks import HostNetworks

from .connections import UNLISTED
from .plan import Reconciliation, plan_for


def removal(
    facts: FleetFacts, on_hosts: Mapping[str, HostNetworks], *, why: str = UNLISTED
) -> Reconciliation:
    """Remove everything that was ever made for an inventory's networks, whatever it lists now."""
    return plan_for({}, facts, on_hosts, why=why)


def departing(facts: FleetFacts, answer: HostNetworks, why: str) -> Reconciliation:
    """The same on one host that leaves the fleet. Overlays stay, with their containers on that host."""
    name = answer.host
    alone = replace(facts.fleet, hosts=(facts.fleet.host(name),))
    local = tuple(network for network in answer.networks or () if network.fact.scope == "local")
    own = {key for network in local for key in (network.fact.id, network.fact.name)}
    if answer.networks is not None and answer.containers is not None:
        containers = tuple(
            replace(c, endpoints=tuple(e for e in c.endpoints if (e.network_id or e.network) in own))
            for c in answer.containers
        )
        answer = replace(answer, networks=local, containers=containers)
    return removal(replace(facts, hosts={name: facts.hosts[name]}, fleet=alone), {name: answer}, why=why)


def has_declared_networks(host: HostFacts) -> bool:
    """Whether anything on a host was made because an inventory lists a network."""
    return bool(host.notes.text or host.notes.shims) or any(LABEL in n.labels for n in host.networks)


def without_listed(facts: FleetFacts) -> FleetFacts:
    """The facts without the networks that were made for an inventory."""

    def bare(host: HostFacts) -> HostFacts:
        if not isinstance(host.engine, Engine):
            return host
        others = tuple(n for n in host.engine.networks if LABEL not in n.labels)
        return replace(host, engine=replace(host.engine, networks=others))

    return replace(facts, hosts={name: bare(host) for name, host in facts.hosts.items()})
