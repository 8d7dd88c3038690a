"""`--install-docker`: what the hosts without an engine can get, and the plan that installs it.

The rest of a deployment depends on the engines, so it has a plan of its own, after a second preflight.
"""

from __future__ import annotations

from collections.abc import Collection

from overweave.remote.facts.absent import Absent
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.other_engine import OtherEngine
from overweave.remote.packages import DockerOffer, Packages
from overweave.remote.steps import Plan, Stage, make_plan
from overweave.remote.steps.packages import InstallDocker

from . import python
from .session import Session


def gather_offers(session: Session, facts: FleetFacts) -> dict[str, DockerOffer]:
    """Ask the package managers of the hosts that have no engine of any kind. Nothing without the option."""

    def ask(name: str) -> DockerOffer:
        session.progress(name, "looking for Docker in its package repositories")
        packages = Packages(facts.hosts[name].package_manager, session.clock, session.progress)
        return packages.find_docker(session.hosts[name])

    if not facts.fleet.install_docker:
        return {}
    return session.each([name for name in facts.fleet.names if _can_get(facts.hosts[name])], ask).all()


def _can_get(host: HostFacts) -> bool:
    has_none = isinstance(host.engine, Absent) and not isinstance(host.engine, OtherEngine)
    return has_none and bool(host.package_manager)


def plan(facts: FleetFacts, names: Collection[str]) -> Plan:
    """Empty if none of these hosts is to get Docker. Python comes with it, so that the second preflight
    measures all paths."""
    why = "the host has no engine; it stays after a rollback and after destroy-overlay"
    steps = tuple(
        InstallDocker(name, why, facts.hosts[name].package_manager, offer.packages)
        for name, offer in facts.docker_offers.items()
        if name in names
    )
    if not steps:
        return Plan()
    of_python = Stage("python", python.install(facts, names).steps, guarded=True)
    return make_plan(Stage("docker", steps), of_python)
