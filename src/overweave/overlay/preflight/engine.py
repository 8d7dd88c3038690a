"""What every backend reports of an engine that it can't use."""

from __future__ import annotations

from overweave.core.findings import Finding, error
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.host import HostFacts


def missing(host: HostFacts) -> list[Finding]:
    """Docker is not installed, or something other than docker.service runs it."""
    if isinstance(host.engine, Absent):
        fix = "install Docker; on Debian: `apt-get install docker.io`"
        return [error("engine.installed", host.engine.why, fix=fix, host=host.name)]
    if isinstance(host.unit, Absent):
        seen = f"docker.service does not run Docker: {host.unit.why}"
        fix = "install Docker from a package that has that unit; the one of snap has none"
        return [error("engine.unit", seen, fix=fix, host=host.name)]
    return []


def how_to_leave(host: HostFacts) -> str:
    """How to take an engine out of its swarm by hand, and what that costs: Docker lets a manager go by force
    alone."""
    if host.member.manager or (host.node_certificate and host.node_certificate.manager):
        return (
            "if nobody needs that swarm, `docker swarm leave --force` there. It is a manager: the last one "
            "takes all services, networks, secrets and configs with it"
        )
    return "if nobody needs that swarm, `docker swarm leave` there"
