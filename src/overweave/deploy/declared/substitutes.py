"""Gives a project's network another name on the hosts if their backend can't take the one that Compose would
derive, as a swarm can't take one with a dot. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from hashlib import sha256

from overweave.agent.model.compose_insides import COMPOSE_KEY_LABEL
from overweave.core.compose import ComposeProject
from overweave.core.declared_networks import WantedNetwork
from overweave.core.errors import Refused
from overweave.core.names import is_valid_swarm_name
from overweave.fleet.interface.lookup import backend_of
from overweave.remote.facts.fleet import FleetFacts

HEAD_LENGTH, DIGEST_LENGTH = 56, 6
"""With a hyphen, they make the longest name of a network."""


def derive_name(network: WantedNetwork) -> str:
    """Return the name that Compose gives a project's network without `name:`."""
    return f"{network.project}_{network.labels.get(COMPOSE_KEY_LABEL)}"


def _replace_dots(name: str) -> str:
    return name.replace(".", "-")


def make_substitute(name: str) -> str:
    """Return a name that every backend takes. Its digest keeps `a.b` apart from a network `a-b`."""
    return f"{_replace_dots(name)[:HEAD_LENGTH]}-{sha256(name.encode()).hexdigest()[:DIGEST_LENGTH]}"


def list_substitutes(project: ComposeProject) -> dict[str, str]:
    """Return the substitute for each name that may need one. Others may rely on a name that the user has
    chosen, so that never gets one."""
    return {
        network.name: make_substitute(network.name)
        for network in project.networks
        if network.name == derive_name(network) and not is_valid_swarm_name(network.name)
    }


def find_used_substitutes(facts: FleetFacts, project: ComposeProject) -> dict[str, str]:
    """Return the substitutes that the hosts have already."""
    return {
        name: substitute
        for name, substitute in list_substitutes(project).items()
        if any(host.network(substitute) for host in facts.hosts.values())
    }


def choose_substitutes(facts: FleetFacts, project: ComposeProject) -> dict[str, str]:
    """Return the substitutes that the backend needs, and those in use, as after a migration."""
    backend = backend_of(facts.fleet)
    needed = {name: other for name, other in list_substitutes(project).items() if backend.name_rule(name)}
    return needed | find_used_substitutes(facts, project)


def rename_networks(project: ComposeProject, names: Mapping[str, str]) -> ComposeProject:
    """Return a project whose networks have other names."""
    return replace(
        project,
        networks=tuple(replace(n, name=names.get(n.name, n.name)) for n in project.networks),
        network_names={key: names.get(name, name) for key, name in project.network_names.items()},
        address_uses=tuple(replace(u, network=names.get(u.network, u.network)) for u in project.address_uses),
    )


def is_substitute(name: str, project: str, key: str) -> bool:
    """Return whether a name stands in for that of a project's network with this key."""
    return name == make_substitute(f"{project}_{key}")


def spare_backend_choice(project: ComposeProject) -> ComposeProject:
    """Return a project as `up` shows it to ``backend: auto``: a name that has a substitute needs no backend.

    One with a subnet still does. If the project runs, only a network of the same name can take the subnet
    over from its bridge.
    """
    with_subnet = {network.name for network in project.networks if network.subnets}
    names = {name: other for name, other in list_substitutes(project).items() if name not in with_subnet}
    return rename_networks(project, names)


def _format_override(key: str, name: str) -> str:
    valid = _replace_dots(name).rstrip("-_")
    return f'`networks: {{"{key}": {{name: {valid}}}}}` in compose.override.yaml'


def advise_on_name(network: WantedNetwork) -> str:
    """Return the remedy for a name that the backend can't take."""
    if not network.project:
        return "give it another name in the inventory"
    override = _format_override(network.labels.get(COMPOSE_KEY_LABEL, ""), network.name)
    if network.name == derive_name(network):
        return f"start the project with `overweave up`, which takes another name; or write {override}"
    return f"write {override}"


def require_valid_external_name(facts: FleetFacts, name: str, projects: Iterable[ComposeProject]) -> None:
    """Raise `Refused` if the backend can't take the name of an external network of these projects."""
    backend = backend_of(facts.fleet)
    keys = [key for project in projects for key, other in project.network_names.items() if other == name]
    if keys and (rule := backend.name_rule(name)):
        raise Refused(
            f"a {backend.traits.noun} can't have a network called {name}: {rule}",
            hint=f"write {_format_override(keys[0], name)}, and the like in each project that shares it",
        )
