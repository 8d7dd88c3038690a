"""`--install-docker`: what the hosts without an engine can get, and the plan that installs it.

The rest of a deployment depends on the engines, so it has a plan of its own, after a second preflight.
"""

from __future__ import annotations

from collections.abc import Collection

from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.other_engine import OtherEngine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.packages import DockerOffer, PackageManager
from overweave.remote.steps import Plan, Stage, make_plan
from overweave.remote.steps.packages import InstallDocker

from . import python


def gather_offers(session: Session, facts: FleetFacts) -> dict[str, DockerOffer]:
    """Ask the package manager of each host without any engine which Docker packages it offers.

    The result is empty without `--install-docker`.
    """

    def find_docker_packages(name: str) -> DockerOffer:
        session.progress(name, Activity("looking for Docker in its package repositories"))
        packages = PackageManager(facts.hosts[name].package_manager, session.clock, session.progress)
        return packages.find_docker(session.hosts[name])

    if not facts.fleet.install_docker:
        return {}
    return session.each(
        [name for name in facts.fleet.names if _can_install_docker(facts.hosts[name])], find_docker_packages
    ).all()


def _can_install_docker(host: HostFacts) -> bool:
    has_no_engine = isinstance(host.engine, Absent) and not isinstance(host.engine, OtherEngine)
    return has_no_engine and bool(host.package_manager)


def plan_docker_install(facts: FleetFacts, names: Collection[str]) -> Plan:
    """Plan to install Docker on the hosts in ``names`` that have an entry in ``facts.docker_offers``. The
    plan is empty if none has.

    Python is installed too, because the preflight checks that follow need it to measure all network paths.
    """
    why = "the host has no engine; it stays after a rollback and after destroy-overlay"
    steps = tuple(
        InstallDocker(name, why, facts.hosts[name].package_manager, offer.packages)
        for name, offer in facts.docker_offers.items()
        if name in names
    )
    if not steps:
        return Plan()
    python_stage = Stage("python", python.plan_python_install(facts, names).steps, guarded=True)
    return make_plan(Stage("docker", steps), python_stage)
