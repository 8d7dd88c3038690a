"""What every backend has to say of an engine that it can't use."""

from __future__ import annotations

from overweave.core.findings import Finding, error
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.host import HostFacts


def missing(host: HostFacts) -> list[Finding]:
    """Docker is not installed, or something other than docker.service runs it."""
    if isinstance(host.engine, Absent):
        return [
            error(
                "engine.installed",
                host.engine.why,
                host=host.name,
                fix="install Docker; on Debian: `apt-get install docker.io`",
            )
        ]
    if isinstance(host.unit, Absent):
        return [
            error(
                "engine.unit",
                f"docker.service does not run Docker: {host.unit.why}",
                host=host.name,
                fix="install Docker from a package that has that unit; the one of snap has none",
            )
        ]
    return []


def how_to_leave(host: HostFacts) -> str:
    """How to take an engine out of its swarm by hand, and what that costs: Docker lets a manager go by force
    alone."""
    member = host.engine.member if isinstance(host.engine, Engine) else None
    kept = host.node_certificate
    if (member and member.manager) or (kept and kept.manager):
        return (
            "if nobody needs that swarm, `docker swarm leave --force` there. It is a manager: the last one "
            "takes all services, networks, secrets and configs with it"
        )
    return "if nobody needs that swarm, `docker swarm leave` there"
