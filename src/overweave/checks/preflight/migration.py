"""An unfinished move from a cluster store to a swarm: some hosts are in the one, some in the other."""

from __future__ import annotations

from overweave.core.findings import Finding, error
from overweave.remote.facts.fleet import FleetFacts


def check_no_migration_running(facts: FleetFacts) -> list[Finding]:
    """Report an error if a migration from a cluster store to Swarm mode is unfinished."""
    names = [name for name, host in facts.hosts.items() if host.moving]
    seen = f"a move to a swarm is under way: {', '.join(names)}"
    fix = "`overweave migrate --to swarm` continues it, `--finish` ends it, `--to consul` rolls it back"
    return [error("move.under-way", seen, fix=fix)] if names else []
