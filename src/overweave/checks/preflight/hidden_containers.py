"""An engine that has lost sight of its containers and images, because its storage driver was changed."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, Severity
from overweave.core.printable import to_safe_line
from overweave.network.engines.restarts import RESTART_BY_HAND
from overweave.remote.facts.fleet import FleetFacts

CONTAINERD_DRIVER = "overlayfs"


def check_hidden_containers(facts: FleetFacts, severity: Severity = Severity.WARNING) -> Iterator[Finding]:
    """Report the engines whose storage driver has changed since the last deployment. That may be meant, so
    it is no reason to refuse the next one."""
    for name, machine in facts.machines.items():
        if not (machine.former_drivers and (engine := facts.engines.get(name))):
            continue
        former, present = min(machine.former_drivers), to_safe_line(engine.storage, 40)
        if former == CONTAINERD_DRIVER:
            settings = '`"features": {"containerd-snapshotter": true}` and no `storage-driver`'
        else:
            settings = f'`"storage-driver": "{former}"`'
            settings += ' and `"features": {"containerd-snapshotter": false}`' if engine.in_containerd else ""
        yield severity.finding(
            "engine.hidden",
            f"the storage driver is {present} now, which hides the containers and images of {former}",
            matters="new containers would lack the anonymous volumes and own files of those (moby#34112)",
            fix=f"to get them back, set {settings} in /etc/docker/daemon.json there, then "
            f"{RESTART_BY_HAND}; to go on with {present}, run `overweave deploy-overlay`",
            host=name,
        )
