"""`overweave up`, step by step."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from overweave.agent.model.placement import make_empty_record
from overweave.agent.model.releases import collect_image_contents, make_release_tag
from overweave.agent.model.shipping import DATABASE, READ_ONLY, WRITABLE, WRITE
from overweave.agent.project.files import compare_files
from overweave.agent.project.inspection import inspect_project
from overweave.core.errors import (
    ConnectionProblem,
    FleetError,
    Interrupted,
    OverweaveError,
    Refused,
    raise_refusals,
)
from overweave.core.findings import Finding, Severity, findings_to_refusals
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.model import Host
from overweave.core.protocols import Activity
from overweave.core.wording import join_first_items
from overweave.hosts.deployment import are_networks_settled, deploy_all_networks
from overweave.hosts.membership import plan_remove_dead_host, remove_dead_host
from overweave.overlay.changes import apply_plan
from overweave.overlay.deploy import run_preflight
from overweave.overlay.engines.images import require_step_archives
from overweave.overlay.gather import begin_gathering, gather_after_election
from overweave.overlay.interface.lookup import describe_control_plane
from overweave.overlay.planning.abandoned import RemoveOldCopy
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.session import Session
from overweave.projects.data.cases import Namesake
from overweave.projects.data.choices import Choices
from overweave.projects.data.namesakes import find_namesake
from overweave.projects.data.stranded import Stranded, find_stranded
from overweave.projects.images.steps import BuildImages, CopyImage, PullServiceImage, UploadServiceImage
from overweave.projects.planning.obstacles import (
    check_gateway_ports,
    describe_needs,
    find_double_claims,
    find_missing_networks,
    find_name_clashes,
    list_claims,
)
from overweave.projects.planning.placement import Wishes
from overweave.projects.planning.plan import FileChanges, ProjectPlan, ProjectPlanner, Surroundings
from overweave.projects.planning.proxies import check_planned_proxies, give_fleet_socket, require_fleet_socket
from overweave.projects.planning.shipment import choose_folder
from overweave.projects.reading.model import RENAMED, Bundle
from overweave.projects.releases.history import Target
from overweave.projects.survey.compose_program import (
    MIN_VERSION,
    HostCompose,
    InstallBuildx,
    InstallCompose,
    check_builders,
    check_compose,
    gather_compose,
)
from overweave.projects.survey.facts import HostState, States, find_placement, group_by_project, survey_host
from overweave.projects.survey.remote import NoPython, drop_started_program, start_programs
from overweave.remote.apply.fleet_context import Done
from overweave.remote.clients.image_archive import verify_archive
from overweave.remote.facts.base.parsing import translate_parse_errors
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage, Step, make_plan

from .options import UpOptions


@frozen
class UpPlan:
    """The plans of all projects.

    - ``adopts``: some project has containers, and no record.
    - ``is_complete``: every host could say what it has. One without Docker or Python gets them first.
    - ``unheard_of``: the services with a place for data, of projects that these hosts don't know. The user
      has not said that they may start empty.
    - ``lost_hosts``: the skipped hosts from which a service with data has failed over.
    """

    projects: Sequence[ProjectPlan]
    plan: Plan
    adopts: bool
    is_complete: bool
    unheard_of: Sequence[str]
    lost_hosts: Sequence[Host] = ()

    @property
    def needs_room(self) -> bool:
        """Whether hosts get packages, images or data, so that a full disk is worth a warning beforehand."""
        kinds = InstallCompose, InstallBuildx, BuildImages, CopyImage, PullServiceImage, UploadServiceImage
        brings_files = any(isinstance(step, kinds) for step in self.plan.steps)
        return brings_files or not self.is_complete or any(project.moving for project in self.projects)

    def plan_shutting_out(self, session: Session) -> Plan:
        """Plan that the other hosts forget the lost ones. Raises `Refused` for one that they still reach."""
        plans = (plan_remove_dead_host(session, host.name, host)[0] for host in self.lost_hosts)
        return make_plan(*(stage for plan in plans for stage in plan.stages))

    def require_fitting_fleet(self, facts: FleetFacts) -> None:
        """Raise `Refused` for what only the facts about the networks can show."""
        self._require_whole_fleet(facts)
        created = {
            facts.fleet.network.name,
            *(network.name for network in facts.fleet.networks or () if network.is_fleet_wide),
            *(network.name for project in self.projects for network in project.bundle.summary.networks),
        }
        raise_refusals(
            [e for p in self.projects for e in find_missing_networks(p.bundle, p.hosts, facts, created)]
            + [e for p in self.projects for e in find_name_clashes(p.bundle, p.hosts, facts)]
            + findings_to_refusals(self._check_gateway_ports(facts))
        )

    def _check_gateway_ports(self, facts: FleetFacts) -> list[Finding]:
        return [found for p in self.projects for found in check_gateway_ports(p.bundle, p.hosts, facts)]

    def _require_whole_fleet(self, facts: FleetFacts) -> None:
        """Raise `Refused` if a project that seems new may run on hosts that the user has not named."""
        if self.unheard_of and self.is_complete and (others := describe_control_plane(facts).unnamed_engines):
            options = " ".join(f"--start-empty {name}" for name in self.unheard_of)
            raise Refused(
                f"{', '.join(self.unheard_of)} would start anew, and may have data on the fleet's other "
                f"hosts: "
                f"{join_first_items(others, 5)}",
                hint=f"name all hosts; or `{options}` if the project is new",
            )

    def list_stranded(self, done: Done) -> list[Stranded]:
        return [
            stranded
            for project in self.projects
            for stranded in find_stranded(project.name, project.moving.items(), self.plan.steps, done.steps)
        ]

    def list_warnings(self, facts: FleetFacts) -> list[Finding]:
        """Return the reasons for which the application may not answer."""
        containers = [located for project in self.projects for located in project.containers]
        own = (finding for project in self.projects for finding in project.warnings)
        return [*check_planned_proxies(facts, containers), *self._check_gateway_ports(facts), *own]


def plan_up(
    session: Session, bundles: Sequence[Bundle], wishes: Mapping[str, Wishes], options: UpOptions
) -> UpPlan:
    """Plan all that follows the networks. Raises `Refused`."""
    session.progress("", Activity("comparing the projects with what the hosts run"))
    start_programs(session)
    compose = gather_compose(session, builds=any(bundle.builds for bundle in bundles))
    engines = [host for host, found in compose.items() if found.has_docker]
    for host in compose.keys() - engines:
        drop_started_program(session.hosts[host])
    projects, all_states, unheard_of = [], list[HostState](), list[str]()
    for bundle in bundles:
        states = _gather_states(
            session, bundle, engines, wishes[bundle.name], options.targets.get(bundle.name)
        )
        bundle = give_fleet_socket(bundle, find_placement(states)["fleet_socket"])
        if bundle.fleet_socket:
            session.continue_with(require_fleet_socket(session.fleet))
        namesake = None
        if not any(state.containers or state.record["placement"]["serial"] for state in states.values()):
            namesake = _find_namesake(session, bundle, states, [other.name for other in bundles])
            unheard_of += _list_unanswered(bundle, options.choices.get(bundle.name, Choices()))
        neighbours = [other.name for other in bundles if other.name != bundle.name]
        around = Surroundings(compose, session.fleet.images, neighbours, namesake)
        planner = ProjectPlanner(bundle, states, wishes[bundle.name], options, around)
        files = _compare_files(session, bundle, states, planner)
        projects.append(planner.plan_project(files))
        for image, archive in require_step_archives(projects[-1].preparation.steps).items():
            verify_archive(image, archive)
        all_states += states.values()
    raise_refusals(list(find_double_claims(c for p in projects for c in list_claims(p.bundle, p.hosts))))
    packages = _plan_packages(compose, projects, installs=session.wanted.install_docker)
    parts = [*(project.preparation for project in projects), *(project.changes for project in projects)]
    abandoned = {host for project in projects for hosts in project.abandoned.values() for host in hosts}
    return UpPlan(
        projects,
        make_plan(Stage("compose", tuple(packages)), *(stage for part in parts for stage in part.stages)),
        adopts=any(state.containers and not state.has_record for state in all_states),
        is_complete=all(state.machine for state in all_states),
        unheard_of=unheard_of,
        lost_hosts=[host for name, host in options.away.items() if name in abandoned],
    )


def _plan_packages(
    compose: Mapping[str, HostCompose], projects: Sequence[ProjectPlan], *, installs: bool
) -> list[Step]:
    """Return the steps that install Compose and buildx where they are needed. Raises `Refused` unless the run
    ``installs``."""
    used = {host: compose[host] for project in projects for hosts in project.hosts.values() for host in hosts}
    builds = group_by_key(
        (h, b) for project in projects for h, own in project.images.builds.items() for b in own
    )
    findings = check_compose(used, Severity.ERROR, installs=installs)
    findings += check_builders(compose, builds, Severity.ERROR, installs=installs)
    raise_refusals(findings_to_refusals(findings))
    steps: list[Step] = []
    for host, found in used.items():
        if found.has_docker and found.is_before(MIN_VERSION):
            steps.append(InstallCompose(host, "it starts the services", found.package_manager, ()))
        if found.find_builder_problem(builds.get(host, [])) and host in builds:
            steps.append(InstallBuildx(host, "it builds the images", found.package_manager, ()))
    return steps


def _list_unanswered(bundle: Bundle, choices: Choices) -> list[str]:
    writers = {storage.users[0] for storage in bundle.storage.values() if storage.is_writable}
    return [choices.qualify(name) for name in sorted(writers) if not choices.gives_up_host(name)]


def _find_namesake(
    session: Session, bundle: Bundle, states: States, known: Collection[str]
) -> Namesake | None:
    """Look for a new project among the others on the hosts, except for the ``known`` ones."""
    able = [host for host, state in states.items() if state.machine]
    surveys = session.each(able, lambda host: survey_host(session, host)).all()
    others = {name: found for name, found in group_by_project(surveys).items() if name not in known}
    return find_namesake(bundle, others)


def _describe_storage(bundle: Bundle) -> dict[str, str]:
    """Return the kind of scope of each place that may have data."""
    kinds = {key: WRITABLE if storage.is_writable else READ_ONLY for key, storage in bundle.storage.items()}
    mounts = (mount for service in bundle.services.values() for mount in service.mounts.values())
    return kinds | {mount.key: DATABASE for mount in mounts if mount.scope == DATABASE and mount.key in kinds}


def _list_mounted_signatures(bundle: Bundle) -> dict[str, str]:
    """Return what a host needs to tell data from the files that `up` ships."""
    local = dict.fromkeys((*RENAMED, *RENAMED.values()), "")
    for mount in (mount for service in bundle.services.values() for mount in service.mounts.values()):
        local |= {os.path.normpath(f"{mount.path}/{name}"): f.signature for name, f in mount.tree.items()}
    return local


def _gather_states(
    session: Session, bundle: Bundle, engines: Sequence[str], wishes: Wishes, target: Target | None
) -> dict[str, HostState]:
    services, folder = bundle.services, choose_folder(bundle)
    contents = collect_image_contents(target.versions.values() if target else ())
    mounts = {
        name: {target: mount.key for target, mount in service.mounts.items()}
        for name, service in services.items()
    }
    images = [*bundle.list_images(), *(make_release_tag(bundle.name, content) for content in contents)]

    def inspect_host(host: str) -> HostState:
        with (
            contextlib.suppress(NoPython),
            translate_parse_errors("its state of the project can't be read", host=host),
        ):
            if host in engines:
                placed = {name for name, hosts in wishes.items() if host in hosts}
                expected = [key for key, storage in bundle.storage.items() if placed & {*storage.services}]
                with bundle.remote.open(
                    session,
                    host,
                    inspect_project,
                    folder=folder,
                    mounts=mounts,
                    borrowers=[name for name, service in services.items() if service.borrows_volumes],
                    data=_describe_storage(bundle),
                    expected=expected,
                    images=images,
                    inputs={name: service.input_arguments for name, service in services.items()},
                    needs=describe_needs(bundle),
                    renders=bool(bundle.unselected),
                ) as asked:
                    return HostState.decode(asked.await_answer(partial(_list_mounted_signatures, bundle)))
        return HostState(make_empty_record() | {"folder": folder})

    return session.each(session.fleet.names, inspect_host).all()


def _compare_files(
    session: Session, bundle: Bundle, states: Mapping[str, HostState], planner: ProjectPlanner
) -> dict[str, FileChanges]:
    def compare_on_host(host: str) -> FileChanges:
        shipment, state = planner.shipments[host], states[host]
        if not state.has_files and not state.record["pins"]:
            return FileChanges(dict.fromkeys(shipment.files, WRITE))
        return FileChanges(
            *bundle.remote.call(
                session, host, compare_files, shipment.wanted_files, shipment.scopes, shipment.named
            )
        )

    return session.each(planner.shipments, compare_on_host).all()


class UpOutcome(NamedTuple):
    """The projects' plan, all steps, and the networks' proof. With ``is_trusted``, the networks were
    unchanged and proven, so the machines and the paths between them were not tested."""

    planned: UpPlan
    plan: Plan
    proof: Matrix | None
    is_trusted: bool = False


def find_faults_below(session: Session) -> list[Finding]:
    """Run the tests of machines and paths that a run has left out, and return their errors."""
    with contextlib.suppress(FleetError, ConnectionProblem):
        return [found for found in run_preflight(session)[0].findings if found.severity is Severity.ERROR]
    return []


def run_up(
    session: Session,
    bundles: Sequence[Bundle],
    make_up_plan: Callable[[], UpPlan],
    confirm: Callable[[UpPlan, Plan], None],
    *,
    replace_network: bool,
    describe_stranded: Callable[[Sequence[Stranded]], Iterable[str]],
    undo: Callable[[OverweaveError, UpPlan], None],
) -> UpOutcome:
    """Deploy the networks, and start the projects.

    ``confirm`` is called with all steps before the first change, and again whenever more has become known.
    No service starts if the proof fails. An error ends with the lines of ``describe_stranded``, and ``undo``
    gets it first.
    """
    begin_gathering(session)
    planned = make_up_plan()
    shutting_out = planned.plan_shutting_out(session)

    def confirm_with_networks(plan: Plan) -> None:
        planned.require_fitting_fleet(session.found)
        confirm(planned, Plan(plan.stages + shutting_out.stages + planned.plan.stages))

    summaries, facts = tuple(bundle.summary for bundle in bundles), gather_after_election(session)
    networks, proof = Plan(), None
    is_trusted = not (shutting_out or planned.needs_room) and are_networks_settled(session, summaries)
    if is_trusted:
        confirm_with_networks(networks)
    else:
        deployed = deploy_all_networks(
            session,
            summaries,
            before=confirm_with_networks,
            replace_network=replace_network,
            adopts=planned.adopts,
            shows_all=True,
            gathered=facts,
        ).whole
        networks, proof = deployed.plan, deployed.matrix
    if proof and proof.failed:
        return UpOutcome(planned, networks, proof)
    for host in planned.lost_hosts if shutting_out else ():
        remove_dead_host(session, host.name, host, partial(confirm, planned))
    if not planned.is_complete or any(isinstance(step, RemoveOldCopy) for step in networks.steps):
        planned = make_up_plan()
    if not planned.is_complete:
        raise Refused(
            "some host has no Python 3.8 or later",
            hint="`overweave preflight` names it; install python3 there",
        )
    confirm(planned, planned.plan)
    done = Done()
    try:
        if planned.plan:
            apply_plan(session, planned.plan, done)
    except OverweaveError as e:
        e.also += describe_stranded(planned.list_stranded(done))
        undo(e, planned)
        if is_trusted and not isinstance(e, Interrupted | ConnectionProblem):
            e.also += (f"{f.where}: {f.line}".removeprefix(": ") for f in find_faults_below(session))
        raise
    return UpOutcome(
        planned, Plan(networks.stages + shutting_out.stages + planned.plan.stages), proof, is_trusted
    )
