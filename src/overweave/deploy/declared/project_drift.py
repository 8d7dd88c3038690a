"""Compares Compose files with the deployed networks. Compose itself ignores an edit of such a network."""

from __future__ import annotations

from overweave.core.compose import ComposeProject
from overweave.core.findings import Finding, error, warning
from overweave.fleet.interface.lookup import describe_control_plane
from overweave.fleet.networks import list_networks
from overweave.fleet.session import Session

from .plan import reconcile_networks
from .run import gather_network_state
from .selection import NetworkSelection, add_selected_networks

REDEPLOY_HINT = "run `overweave deploy-overlay --replace-network` with the same Compose files"


def compare_projects(session: Session, projects: tuple[ComposeProject, ...]) -> list[Finding]:
    """Return a finding for each network that was edited, added, renamed or dropped since the deployment."""
    selection = NetworkSelection(projects, listed=False)
    observed = gather_network_state(session, selection)
    if describe_control_plane(observed.facts).down:
        return []
    deployed = {network.name: network for network in list_networks(observed.facts)}
    wanted = {network.name: network for project in projects for network in project.networks}
    findings = [
        error(
            "network.undeployed",
            f"project {network.project} uses network {name}, which the fleet does not have",
            matters="Compose creates a local bridge in its place",
            fix=REDEPLOY_HINT,
        )
        for name, network in wanted.items()
        if name not in deployed
    ]
    findings += (
        warning(
            "network.unused",
            f"the files of project {network.project} no longer use network {name}",
            fix=f"`overweave apply-networks --remove {name}`, once no container is on it",
        )
        for name, network in deployed.items()
        if name not in wanted and any(project.name == network.project for project in projects)
    )
    facts, _ = add_selected_networks(observed.facts, selection)
    reconciliation = reconcile_networks(facts, observed.hosts, selection=selection)
    drifts = {
        drift.network: drift for drift in reconciliation.drift if drift.ours and drift.network in wanted
    }
    matters = "what the Compose file says now has no effect"
    return findings + [
        error("network.edited", str(drift), matters=matters, fix=REDEPLOY_HINT) for drift in drifts.values()
    ]
