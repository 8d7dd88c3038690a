"""Plans a change: asks the hosts what they have, and lets the planner decide."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import field, replace
from functools import cache, partial
from typing import TYPE_CHECKING

from overweave.agent.model.host_health import name_service
from overweave.core.errors import Refused, collect_refusals, raise_refusals
from overweave.core.findings import Severity, findings_to_refusals
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.model import Host
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.inventory.compose.read import read_project_name
from overweave.inventory.compose.text import ComposeError
from overweave.network.engines.images import require_step_archives
from overweave.projects.data.cases import Namesake
from overweave.projects.data.choices import Choices
from overweave.projects.data.namesakes import find_namesake
from overweave.projects.data.plan import Move
from overweave.projects.data.room import Landing, plan_landings
from overweave.projects.data.stages import join_data_stages
from overweave.projects.data.transfers import Convoy, plan_convoys
from overweave.projects.hosts.compose_program import (
    MIN_VERSION,
    HostCompose,
    InstallBuildx,
    InstallCompose,
    check_builders,
    check_compose,
    gather_compose,
)
from overweave.projects.hosts.drain import plan_mark
from overweave.projects.hosts.host_calls import list_call_refusals, select_binding_calls, tie_callers
from overweave.projects.images.kept import ImagesMissing
from overweave.projects.images.steps import IMAGE_STEPS
from overweave.projects.planning.chosen_names import describe_shared_names, list_name_refusals
from overweave.projects.planning.decisions import Decisions, Surroundings, decide_project
from overweave.projects.planning.lost_variables import refuse_lost_variables
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.planning.obstacles import find_double_claims, list_claims
from overweave.projects.planning.opening_ports import describe_opening_ports
from overweave.projects.planning.packing import Packer, list_guests
from overweave.projects.planning.plan import plan_project
from overweave.projects.planning.proxies import give_fleet_socket, require_fleet_socket
from overweave.projects.planning.starts import awaits_adoption
from overweave.projects.reading.kept_data import find_kept_data
from overweave.projects.reading.model import Bundle
from overweave.projects.releases.running import require_taken_over
from overweave.projects.survey.facts import (
    States,
    find_placement,
    group_by_project,
    survey_host,
)
from overweave.projects.survey.member_health import revise_health
from overweave.projects.survey.remote import drop_started_program, start_programs
from overweave.remote.clients.image_archive import verify_archive
from overweave.remote.steps import Plan, Stage, Step, make_plan

from .data_questions import find_outlook, survey_mover, survey_rooms
from .deployers import has_deployed_work
from .former_builds import plan_translations, restore_former_builds, translate_records
from .former_secrets import refuse_former_secrets
from .host_names import keep_host_names
from .missing_files import settle_missing_files
from .model import Change, Checkout
from .orders import Order, list_away
from .origins import compare_origin
from .questions import compare_shipments, inspect_hosts, resolve_guests
from .sources import leave_out_held
from .written_files import foresee_written_files, hold_back_writers

if TYPE_CHECKING:
    from overweave.projects.adoption.model import Adoption


@frozen
class ChangePlan:
    """The plans of all projects.

    - ``preparation``: the part of the ``plan`` that touches nothing that runs.
    - ``adopts``: some project has containers, and no record.
    - ``is_complete``: every host could say what it has. One without Docker or Python gets them first.
    - ``unheard_of``: the services with a place for data, of projects that these hosts don't know. The user
      has not said that they may start empty.
    - ``lost_hosts``: the skipped hosts from which a service with data has failed over.
    """

    change: Change = field(repr=False)
    projects: Sequence[ProjectPlan]
    plan: Plan
    preparation: Plan
    adopts: bool
    is_complete: bool
    unheard_of: Sequence[str]
    lost_hosts: Sequence[Host]

    @property
    def needs_room(self) -> bool:
        """Whether hosts get packages, images or data, so that a full disk is worth a warning beforehand."""
        kinds = InstallCompose, InstallBuildx, *IMAGE_STEPS
        brings_files = any(isinstance(step, kinds) for step in self.plan.steps)
        return brings_files or not self.is_complete or any(project.moving for project in self.projects)


def plan_change(session: Session, change: Change, orders: Sequence[Order]) -> ChangePlan:
    """Plan all that follows the networks. Raises `Refused`."""
    session.progress("", Activity("comparing the projects with what the hosts run"))
    start_programs(session)
    compose = gather_compose(session, builds=any(order.bundle.builds for order in orders))
    engines = [host for host, found in compose.items() if found.has_docker]
    for host in compose.keys() - engines:
        drop_started_program(session.hosts[host])
    decided, unheard_of, refusals = [], list[str](), list[Refused]()
    translations: list[Step] = []
    adoptions: dict[str, Adoption | None] = {}
    addresses = {host.name: host.access.address for host in session.wanted.hosts}
    for given in orders:
        others = [other for other in orders if other is not given]
        companions = [name_service(o.bundle.name, name) for o in others for name in o.intent.wishes]
        order, found = _inspect_without_held(session, change, given, engines, companions)
        if not change.may_adopt:
            require_taken_over(order.bundle.name, found, order.bundle.services)
        survey_others = cache(partial(_survey_others, session, found))
        if order.source:
            intent = compare_origin(session, order.source, order.bundle, found, order.intent, survey_others)
            order = replace(order, intent=intent)
        bundle = restore_former_builds(order.bundle, found, pull=order.intent.pull)
        states = translate_records(bundle, found)
        translations += plan_translations(bundle, found, states)
        neighbours = [other.bundle.name for other in others]
        outlook = find_outlook(session, order.bundle, states, order.intent)
        around = Surroundings(compose, session.fleet.images, neighbours, outlook=outlook, addresses=addresses)
        if monitor := session.fleet.monitor:
            around = replace(around, has_detours=monitor.on and monitor.detours)
        if not any(state.containers or state.record["placement"]["serial"] for state in states.values()):
            around = replace(around, namesake=_find_namesake(session, order, survey_others(), neighbours))
            unheard_of += list_unanswered(order.bundle, states, order.intent.choices)
        adoptions[bundle.name] = adoption = _examine_adoption(session, order, states)
        if adoption and not order.intent.drops_settings:
            refusals += adoption.list_refusals(order.intent.choices)
        with collect_refusals(refusals):
            decided.append(_decide_order(session, replace(order, bundle=bundle), states, around))
    raise_refusals([*refusals, *list_name_refusals(decided)])
    convoys = plan_convoys(movers := [survey_mover(session, decisions) for decisions in decided])
    landings = plan_landings(movers, convoys, survey_rooms(session, movers, convoys))
    projects = []
    for decisions in decided:
        with collect_refusals(refusals):
            name = decisions.bundle.name
            planned = _plan_steps(session, decisions, convoys[name], landings[name], adoptions[name])
            notes = [*planned.notes, *describe_shared_names(decisions, decided)]
            projects.append(replace(planned, notes=notes))
    refusals += find_double_claims(claim for d in decided for claim in list_claims(d.bundle, d.hosts))
    with collect_refusals(refusals):
        packages = _plan_packages(compose, decided, installs=session.wanted.install_docker)
    raise_refusals(refusals)
    if change.guards_secrets and (target := orders[0].intent.target):
        raise_refusals([*refuse_former_secrets(session, projects[0], target, change.cause)])
    all_states = [state for project in projects for state in project.states.values()]
    lost = {host for project in projects for host in project.lost_hosts}
    preparation, changes = _join_plans(
        change, [Stage("compose", tuple(packages)), Stage("former builds", tuple(translations))], projects
    )
    return ChangePlan(
        change=change,
        projects=projects,
        plan=Plan(preparation.stages + changes.stages),
        preparation=preparation,
        adopts=change.may_adopt and any(state.containers and not state.has_record for state in all_states),
        is_complete=all(state.machine for state in all_states),
        unheard_of=unheard_of,
        lost_hosts=[session.wanted.host(name) for name in list_away(session) if name in lost],
    )


def _inspect_without_held(
    session: Session, change: Change, order: Order, hosts: Sequence[str], companions: Sequence[str]
) -> tuple[Order, States]:
    """Return an order without its held services, and what the hosts have of it. Only their answer names
    those, and asking first would cost every run a round trip."""
    found = inspect_hosts(session, order.bundle, hosts, order.intent, companions)
    project = next(project for project in change.projects if project.name == order.bundle.name)
    if isinstance(project, Checkout):
        bundle = leave_out_held(session, project, order.bundle, order.intent.typed, found)
        if bundle is not order.bundle:
            return replace(order, bundle=bundle), inspect_hosts(
                session, bundle, hosts, order.intent, companions
            )
    return order, found


def _examine_adoption(session: Session, order: Order, states: States) -> Adoption | None:
    pairs = ((state, name) for state in states.values() for name in order.bundle.services)
    if (
        order.intent.target
        or order.intent.one_off
        or not any(awaits_adoption(state, name) for state, name in pairs)
    ):
        return None
    # Imported late: a project is adopted once.
    from .adoption import examine_adoption

    return examine_adoption(session, order.bundle, states, order.intent)


def _decide_order(session: Session, order: Order, states: States, around: Surroundings) -> Decisions:
    bundle = give_fleet_socket(order.bundle, find_placement(states)["fleet_socket"])
    if bundle.fleet_socket:
        session.continue_with(require_fleet_socket(session.fleet))
    intent = order.intent
    if not intent.target:
        intent = replace(intent, has_deployed_work=has_deployed_work(bundle.path, intent.who, states))
    # A way back is never refused, and a drain keeps a project's services together by itself.
    deciding = intent.typed if intent.target or intent.one_off else bundle.services
    calls = select_binding_calls(bundle, states, intent.wishes, deciding)
    bundle = tie_callers(bundle, states, intent.wishes, calls)
    decided = hold_back_writers(session, bundle, decide_project(bundle, states, intent, around))
    raise_refusals([*list_call_refusals(states, decided.hosts, calls, intent.choices)])
    return settle_missing_files(session, decided)


def _plan_steps(
    session: Session,
    decisions: Decisions,
    convoy: Convoy,
    landings: Mapping[Move, Landing],
    adoption: Adoption | None,
) -> ProjectPlan:
    bundle, states = decisions.bundle, decisions.states
    if decisions.intent.one_off:
        # Imported late: only `run` needs it.
        from overweave.projects.planning.one_offs import plan_one_off

        return _verify_archives(plan_one_off(decisions))
    packer = Packer(decisions, resolve_guests(session, bundle, list_guests(decisions)))
    files = compare_shipments(session, bundle, states, packer.shipments)
    if adoption:
        from .adoption import foresee_adoption

        adoption = foresee_adoption(session, adoption, packer, files)
    plan = partial(plan_project, packer, files, convoy, landings, adoption)
    try:
        project = plan()
    except ImagesMissing as e:
        # Only now is it known which services start. No registry is asked for the images of the others.
        if {*e.services} <= {*decisions.intent.restored}:
            raise
        intent = replace(decisions.intent, restored={*decisions.intent.restored, *e.services})
        return _plan_steps(
            session, decide_project(bundle, states, intent, decisions.around), convoy, landings, adoption
        )
    turning = [found.services for found in project.sets if found.takes_turns]
    if (revised := revise_health(session, bundle.name, states, turning)) is not states:
        decisions = decide_project(bundle, revised, decisions.intent, decisions.around)
        return _plan_steps(session, decisions, convoy, landings, adoption)
    raise_refusals([*refuse_lost_variables(packer, files, project.reasons)])
    if (named := keep_host_names(session, project, decisions)) is not decisions:
        return _plan_steps(session, named, convoy, landings, adoption)
    project = foresee_written_files(session, project, decisions, plan)
    opening = describe_opening_ports(bundle, states, project.started)
    return _verify_archives(replace(project, notes=[*project.notes, *opening]))


def _verify_archives(project: ProjectPlan) -> ProjectPlan:
    for image, archive in require_step_archives(project.preparation.steps).items():
        verify_archive(image, archive)
    return project


def _join_plans(
    change: Change, opening: Sequence[Stage], projects: Sequence[ProjectPlan]
) -> tuple[Plan, Plan]:
    """Return the preparation of all projects, and their changes. A host's mark has the former places, so it
    is there for as long as a service is away."""
    first = [*opening, *(stage for project in projects for stage in project.preparation.stages)]
    joint = [project for project in projects if project.is_joint]
    then = [
        *(stage for project in joint for stage in project.records.stages),
        *join_data_stages([project.data_stages for project in joint]),
        *(stage for project in joint for stage in project.rollout.stages),
        *(stage for project in projects if not project.is_joint for stage in project.changes.stages),
    ]
    if (mark := change.mark) and mark.drain != mark.former:
        stage = plan_mark(mark.host, mark.drain)
        first, then = ([stage, *first], then) if mark.drain else (first, [*then, stage])
    return make_plan(*first), make_plan(*then)


def _plan_packages(
    compose: Mapping[str, HostCompose], projects: Sequence[Decisions], *, installs: bool
) -> list[Step]:
    """Return the steps that install Compose and buildx where they are needed. Raises `Refused` unless the run
    ``installs``."""
    by_host = (found for project in projects for found in (project.images.builds, project.images.fallbacks))
    builds = group_by_key((h, b) for found in by_host for h, own in found.items() for b in own)
    placed = (host for project in projects for hosts in project.hosts.values() for host in hosts)
    used = {host: compose[host] for host in (*placed, *builds)}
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


def list_unanswered(bundle: Bundle, states: States, choices: Choices) -> list[str]:
    """Return a writer of each of a new project's data, unless an option says what it starts on."""
    kept = (data for found in find_kept_data(states, bundle).values() for data in found)
    writers = {min(names) for names in group_by_key((data.key, data.service) for data in kept).values()}
    return [choices.qualify(name) for name in sorted(writers) if not choices.gives_up_host(name)]


def _survey_others(session: Session, states: States) -> dict[str, States]:
    """Return the hosts' projects, if these states are those of a new one."""
    if any(state.containers or state.record["placement"]["serial"] for state in states.values()):
        return {}
    able = [host for host, state in states.items() if state.machine]
    return group_by_project(session.each(able, lambda host: survey_host(session, host)).all())


def _find_namesake(
    session: Session, order: Order, others: Mapping[str, States], neighbours: Collection[str]
) -> Namesake | None:
    """Look for a new project among the others on the hosts. It is meant to run beside those that the run or
    the inventory names, and beside any if the user has named it."""
    listed = {*neighbours}
    for source in session.wanted.compose:
        with contextlib.suppress(ComposeError):
            listed.add(read_project_name(source))
    return find_namesake(order.bundle, others, beside=others.keys() if order.is_second else listed)
