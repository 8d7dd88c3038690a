"""The range from which a swarm takes the subnets of its networks."""

from __future__ import annotations

from ipaddress import IPv4Network

from overweave.core.findings import Finding, error, note, warning
from overweave.overlay.free_subnets import (
    FIRST_OF_POOL,
    engines_pool_is_taken,
    free_swarm_pool,
)
from overweave.overlay.preflight.covered import covered_by, covered_by_pools
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.known import Known


def pools(facts: FleetFacts) -> list[Finding]:
    """Whether new networks of a swarm would cover something that a host reaches."""
    engines = [host.engine for host in facts.hosts.values() if isinstance(host.engine, Engine)]
    if any(engine.member.there for engine in engines):
        return [
            note(
                "covered.by-the-pool",
                f"the swarm takes new subnets from {pool}, and {covered.why}",
                matters="containers of a network that gets that range would not reach it",
                fix="create networks with `--subnet`; `fab apply-networks` chooses free ones",
            )
            for pool, covered in covered_by_pools(facts)
        ]
    if pool := facts.fleet.swarm.pool:
        return [_given_pool(pool, covered) for _, covered in covered_by(facts, [pool])]
    if not engines_pool_is_taken(facts) or free_swarm_pool(facts):
        return []
    return [
        error(
            "covered.no-pool",
            "no private range is free for the swarm's own networks",
            fix=f"name a range that no host needs in the inventory: `swarm: {{pool: {FIRST_OF_POOL}}}`",
        )
    ]


def _given_pool(pool: IPv4Network, covered: Known) -> Finding:
    """The swarm's ingress gets the first /24 at once. Other networks get the rest when they are created."""
    at_once = covered.subnet.overlaps(next(pool.subnets(new_prefix=max(pool.prefixlen, 24))))
    return (error if at_once else warning)(
        "covered.by-the-pool",
        f"`swarm: pool:` is {pool}, and {covered.why}",
        matters="containers of the swarm's own networks would not reach it",
        fix="remove it: Overweave then chooses a free range",
    )
