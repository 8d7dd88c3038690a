"""Gives the networks of a project that was read the names that they have on the hosts."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from overweave.checks.gather import gather_facts
from overweave.deploy.declared.substitutes import choose_substitutes, list_substitutes, rename_networks
from overweave.fleet.session import Session
from overweave.projects.reading.model import Bundle


def fit_network_names(session: Session, bundle: Bundle) -> Bundle:
    """Return a project with the substitutes that the fleet needs. Most have no such name, and ask no host."""
    if not list_substitutes(bundle.summary):
        return bundle
    facts = gather_facts(session)
    names = choose_substitutes(facts, bundle.summary)
    notes = [
        f"network {name} is called {other} on the hosts, since a swarm can't take that name"
        for name, other in names.items()
        if not any(host.network(other) for host in facts.hosts.values())
    ]
    return replace(rename_in_bundle(bundle, names), notes=[*bundle.notes, *notes])


def rename_in_bundle(bundle: Bundle, names: Mapping[str, str]) -> Bundle:
    services = {
        name: replace(service, networks=tuple(names.get(network, network) for network in service.networks))
        for name, service in bundle.services.items()
    }
    return replace(
        bundle,
        summary=rename_networks(bundle.summary, names),
        services=services,
        parts=tuple(rename_in_bundle(part, names) for part in bundle.parts),
    )
