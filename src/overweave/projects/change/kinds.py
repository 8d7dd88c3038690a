"""Makes the `Change` of each task. Apart from reading the user's files, this is pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from overweave.agent.model.drain_mark import Drain
from overweave.agent.model.host_health import name_service
from overweave.agent.model.releases import DRAIN, FAIL_OVER, ROLLBACK, UNDRAIN, UP, compare_versions
from overweave.core.compose import ComposeSource
from overweave.core.errors import Refused, UsageError
from overweave.core.grouping import group_by_key
from overweave.core.model import Fleet
from overweave.core.wording import split_comma_list
from overweave.inventory.compose.read import require_distinct_projects
from overweave.projects.backups.check import require_backup, warn_of_backup, warn_of_command
from overweave.projects.hosts import drain
from overweave.projects.hosts.placement import Wishes
from overweave.projects.hosts.staying import Staying, find_staying_members
from overweave.projects.hosts.unvisited import find_unvisited
from overweave.projects.planning.intent import Cause, Restore
from overweave.projects.reading.kept_data import list_present_keepers
from overweave.projects.reading.read import Reading, read_bundle
from overweave.projects.releases.history import (
    Target,
    choose_images,
    choose_target,
    find_history,
    get_attempt,
)
from overweave.projects.releases.moves import find_former_hosts
from overweave.projects.survey.facts import States, find_placement, require_readable

from .answers import find_host_name, find_service, parse_socket_users, read_choices, read_typed_places
from .lost_services import find_lost_service
from .model import Change, Checkout, Destination, HostMark, Instructions, Kept, Networks

NO_MIGRATION = "a rollback undoes no migration, and runs no job: the data stays as it is"
FORMER_SETTINGS = "former settings return, too; `--keep-settings` takes only the images"


class UpRequest(NamedTuple):
    """The options that only `up` has."""

    service: Sequence[str] = ()
    no_deps: bool = False
    force_recreate: bool = False
    fleet_socket: Sequence[str] = ()
    pull: bool = False
    build: bool = False
    no_build: bool = False
    build_on: Sequence[str] = ()
    keep_releases: int = 0
    drop_settings: bool = False
    any_commit: bool = False
    spread: bool = False


class Survey(NamedTuple):
    """What a change from kept releases goes by: the wanted ``fleet``, the ``projects`` that it may be about,
    the user's ``sources`` of these, the marks of the ``drained`` hosts, and the hosts that are ``away``."""

    fleet: Fleet
    projects: Mapping[str, States]
    sources: Mapping[str, ComposeSource] = {}
    drained: Mapping[str, Drain] = {}
    away: Collection[str] = ()


def for_up(
    fleet: Fleet,
    sources: Sequence[ComposeSource],
    request: UpRequest,
    instructions: Instructions,
    *,
    replaces_network: bool = False,
) -> Change:
    """Return the change to what the user's files have. Raises `UsageError`, before any host is asked."""
    if request.build and request.no_build:
        raise UsageError("--build and --no-build contradict each other", hint="leave one out")
    if instructions.drain < 0 or request.keep_releases < 0:
        raise UsageError("--drain and --keep-releases take no negative number", hint="as in --drain 30")
    projects = _read_checkouts(fleet, sources, request)
    change = Change(
        Cause(UP),
        projects,
        instructions,
        networks=Networks.DEPLOY,
        replaces_network=replaces_network,
        pull=request.pull,
        builders=_read_builders(request.build_on, fleet),
        kept_releases=request.keep_releases,
    )
    typed = read_typed_places(change, fleet)
    read_choices(change, [project.bundle for project in projects], typed)
    notes = [
        f"the inventory places {name} elsewhere, and the next run goes by that"
        for project in projects
        for name, hosts in typed[project.name].items()
        if {*project.places.get(name, hosts)} != {*hosts}
    ]
    return replace(change, notes=notes)


def _read_builders(words: Sequence[str], fleet: Fleet) -> list[str] | None:
    """Return the hosts of --build-on; None without that option. Raises `UsageError`."""
    names = split_comma_list(*words)
    if names == ["any"] and "any" not in fleet.names:
        return []
    return [find_host_name("--build-on", name, fleet) for name in names] or None


def _read_checkouts(fleet: Fleet, sources: Sequence[ComposeSource], request: UpRequest) -> list[Checkout]:
    """Read the projects, and return those that have any of the request's services."""
    builds = True if request.build else False if request.no_build else None
    reading = Reading(builds, request.service, adds_dependencies=not request.no_deps, entries=fleet.compose)
    read = [(source, read_bundle(source, fleet.names, reading)) for source in sources]
    if len(require_distinct_projects((source, bundle.summary) for source, bundle in read)) < len(read):
        raise UsageError(
            "a project is named twice", hint="give each once, or give it another `project:` in the inventory"
        )
    known = {bundle.name: [*bundle.services, *bundle.unselected] for _, bundle in read}
    named = group_by_key(find_service("up", word, known) for word in request.service)
    socket_users = parse_socket_users(request.fleet_socket, {b.name: b.services for _, b in read})
    return [
        Checkout(
            replace(source, takes_any_commit=source.takes_any_commit or request.any_commit),
            reading,
            replace(bundle, fleet_socket=source.fleet_socket, socket_option=socket_users.get(bundle.name)),
            forced=named.get(bundle.name, [*bundle.services]) if request.force_recreate else (),
            drops_settings=request.drop_settings,
            spreads=request.spread,
        )
        for source, bundle in read
        if bundle.services
    ]


def for_rollback(
    survey: Survey,
    services: Sequence[str],
    number: int,
    instructions: Instructions,
    *,
    keeps_settings: bool = False,
    takes_secrets: bool = False,
) -> Change:
    """Return the change of a project, or of some services, to the release before, or to that with a
    ``number``. One that ``keeps_settings`` takes only the images from there. Unless it ``takes_secrets``,
    its plan is refused if one would change. Raises `UsageError` and `Refused`."""
    if keeps_settings and takes_secrets:
        raise UsageError("--keep-settings and --former-secrets contradict each other", hint="leave one out")
    name = _choose_project(survey.projects, services)
    states = survey.projects[name]
    history = find_history(states)
    is_behind = find_placement(states)["behind"] and not (services or history["unfinished"])
    if number == history["current"] and is_behind and not keeps_settings:
        # Single services that were rolled back stay so.
        catching_up = for_catching_up(survey._replace(projects={name: states}), instructions)
        return replace(catching_up, destination=Destination(name, f"release {number}"))
    target = (choose_images if keeps_settings else choose_target)(name, history, services, number)
    # An unfinished run may have removed a service, and given its data to one that is left as it is.
    removed = history["running"].keys() - find_placement(states)["services"].keys()
    halfway = {*history["unfinished"], *removed} if history["unfinished"] else set()
    left = halfway - {*services} if services else set()
    changed = {*compare_versions(history["running"], target.versions), *history["unfinished"]} - left
    stateful = list_present_keepers(states)
    notes = [
        NO_MIGRATION,
        *(
            f"{service} has data, which a newer version may have changed"
            for service in sorted(changed & stateful & target.versions.keys())
        ),
        *(
            f"{service} is not in that release, and stays because it has data"
            for service in sorted(stateful.intersection(target.removed))
        ),
    ]
    if "image, settings" in " ".join(compare_versions(history["running"], target.versions).values()):
        notes.append(FORMER_SETTINGS)
    unmoved = find_former_hosts(states, has_started=False)
    places = {service: hosts for service, hosts in unmoved.items() if service not in left}
    subject = f"{', '.join(services)} of {name}" if services else name
    goal = f"release {number or target.number}" if number or not services else "the version before"
    if keeps_settings:
        goal = f"the images of release {number}" if number else "the images before"
        goal += ", with the present settings"
    leaves_running = target.number != history["current"] or compare_versions(
        history["running"], target.versions
    )
    # That is what `check` advises for a missing container, while the user's files are not what runs.
    target = target._replace(replaces_missing=not leaves_running)
    cause = Cause(ROLLBACK, release=number if services else target.number, services=services)
    # A rollback that was cut off has had its answer.
    is_resumed = any(get_attempt(history, service)["kind"] == ROLLBACK for service in history["unfinished"])
    return Change(
        cause if leaves_running and not keeps_settings else Cause(ROLLBACK),
        [Kept(name, states, target, places, left, source=survey.sources.get(name))],
        instructions,
        question=f"This returns {subject} to {goal}.",
        destination=Destination(subject, goal),
        guards_secrets=bool(leaves_running) and not (keeps_settings or takes_secrets or is_resumed),
        notes=notes,
    )


def _choose_project(projects: Mapping[str, States], services: Collection[str]) -> str:
    having = [name for name in projects if {*services} <= find_history(projects[name])["running"].keys()]
    if len(owners := having or list(projects)) != 1:
        hint = f"--project takes one of {', '.join(owners)}" if owners else "`overweave up` starts one"
        raise UsageError("a rollback takes exactly one project that the hosts have", hint=hint)
    return owners[0]


def _keep_running(survey: Survey, name: str, places: Wishes, moved: Collection[str] = ()) -> Kept:
    """Return a project at the versions that run. Unfinished services stay as they are, unless they are
    ``moved``."""
    require_readable(name, states := survey.projects[name])
    history, placement = find_history(states), find_placement(states)
    versions = {n: version for n, version in history["running"].items() if n in placement["services"]}
    # These were removed while a host of theirs was away.
    removed = placement["abandoned"].keys() - placement["services"].keys()
    target = Target(history["current"], versions, removed) if versions else None
    left = {*history["unfinished"]} - {*moved}
    return Kept(name, states, target, places, left, source=survey.sources.get(name))


def for_catching_up(survey: Survey, instructions: Instructions) -> Change:
    """Return the change that gives the hosts which have missed a run the versions that the others have."""
    placements = {name: find_placement(states) for name, states in survey.projects.items()}
    names = [
        name
        for name, found in placements.items()
        if (found["behind"] or found["abandoned"]) and not found["is_down"]
    ]
    return Change(Cause(ROLLBACK), [_keep_running(survey, name, {}) for name in names], instructions)


def for_drain(survey: Survey, host: str, to: str, staying: Staying, instructions: Instructions) -> Change:
    """Return the change that moves services off a host. Those that are ``staying`` may be named as the user
    has. Raises `UsageError` and `Refused`."""
    name = find_present_host(survey, host)
    placements = {project: find_placement(states) for project, states in survey.projects.items()}
    known = {project: placement["services"] for project, placement in placements.items()}
    named_services = (find_service("--stay", word, known) for word in split_comma_list(*staying.named))
    staying = staying._replace(named=[name_service(*found) for found in named_services])
    named = [find_host_name("--to", to, survey.fleet)] if to else survey.fleet.names
    targets = [other for other in named if other not in (name, *survey.drained, *survey.away)]
    if to and not targets:
        raise UsageError(f"--to: {to} is drained, or does not answer", hint="take another host")
    wishes, mark = drain.choose_places(survey.projects, name, targets, survey.drained.get(name), staying)
    members = find_staying_members(survey.projects, wishes, name, keeps_all=staying.keeps_members)
    unvisited = find_unvisited(survey.projects, name) if staying.keeps_unvisited else []
    change = _move_services(survey, Cause(DRAIN, name), wishes, instructions)
    return replace(
        change,
        mark=HostMark(name, mark, survey.drained.get(name)),
        question=f"This moves services off {name}.",
        staying=staying._replace(members=members, unvisited=unvisited),
        notes=[
            f"{project} is down, and keeps its place and its data on {name}; `up` won't start it there"
            for project, placement in placements.items()
            if placement["is_down"] and any(name in hosts for hosts in placement["services"].values())
        ],
    )


def for_undrain(survey: Survey, host: str, instructions: Instructions) -> Change:
    """Return the change that brings the services of a drained host back."""
    name = find_present_host(survey, host)
    mark = survey.drained.get(name)
    wishes = drain.choose_former_places(survey.projects, mark, survey.away) if mark else {}
    change = _move_services(survey, Cause(UNDRAIN, name), wishes, instructions)
    return replace(
        change,
        mark=HostMark(name, None, mark),
        reopened=[name],
        question=f"This moves services back to {name}.",
    )


def find_present_host(survey: Survey, word: str) -> str:
    """Return the name of a host that answers. Raises `UsageError` and `Refused`."""
    if (name := find_host_name("", word, survey.fleet)) in survey.away:
        raise Refused(
            "it does not answer, so nothing can move from it or to it",
            host=name,
            hint="`overweave up --skip-unreachable --place SERVICE=HOST` starts a service elsewhere; for one "
            "with data, see `overweave help runbook.fail-over`",
        )
    return name


def _move_services(
    survey: Survey, cause: Cause, wishes: Mapping[str, Wishes], instructions: Instructions
) -> Change:
    for name, places in wishes.items():
        drain.require_whole_release(name, survey.projects[name], places, survey.drained.get(cause.host))
    projects = [
        replace(
            _keep_running(survey, name, places, moved=find_history(survey.projects[name])["unfinished"]),
            stopped=drain.list_stopped(name, survey.projects[name], places, survey.drained.get(cause.host)),
        )
        for name, places in wishes.items()
    ]
    bystanders = {
        name: find_placement(states)["services"].keys()
        for name, states in survey.projects.items()
        if name not in wishes
    }
    return Change(cause, projects, instructions, bystanders=bystanders)


def for_fail_over(survey: Survey, host: str, to: str, restore: Restore, instructions: Instructions) -> Change:
    """Return the change that starts a service of a lost host elsewhere, on a restored backup. The service may
    be written as PROJECT/SERVICE. Raises `UsageError` and `Refused`."""
    backup = str(restore.backup)
    found = require_backup(backup, restore.command, skip_check=restore.skips_check)
    source, target = (find_host_name("", word, survey.fleet) for word in (host, to))
    lost = find_lost_service(survey.projects, source, restore.service, survey.away)
    service, word, survivor = lost.name, f"{lost.project}/{lost.name}", lost.find_survivor()
    is_replacing = bool(survivor and lost.is_given_up(survivor, restore.consent))
    is_finishing = bool(survivor and lost.is_failing_over and lost.placed == [survivor.host] == [target])
    if survivor and not (is_replacing or is_finishing):
        raise lost.make_refusal(survivor)
    if target in survey.away:
        raise Refused("it does not answer, either", host=target, hint="take another host")
    places = dict.fromkeys((service, *lost.list_companions()), (target,))
    placing = instructions._replace(place=[*instructions.place, f"{word}={target}"])
    change = Change(
        Cause(FAIL_OVER, source),
        [_keep_running(survey, lost.project, places, moved=[*places, *lost.list_pending_jobs()])],
        placing,
        # Ending its drain would first want the lost host's data back.
        reopened=[target],
        undoes_failure=False,
    )
    if survivor and not is_replacing:
        # Clients may have written since, and a second restore would set their rows aside.
        return replace(
            change,
            notes=[
                f"an earlier run has restored {service} on {target}, so {backup} is not read. `--set-aside "
                f"{survivor.consent}` restores it all the same, {lost.describe_replacement(survivor)}"
            ],
            result=f"{service} runs on {target}, with the data that the earlier run has restored",
        )
    notes = [
        *warn_of_backup(backup, found, skip_check=restore.skips_check),
        "what was written since the backup is not in it, and no job runs",
        *warn_of_command(restore.command),
    ]
    question = f"This gives up the data of {service} on {source}, and restores {backup} on {target}."
    if survivor:
        notes.append(f"{service} goes on {lost.describe_replacement(survivor)}; the data there is kept")
        question = (
            f"This sets the data of {service} on {survivor.host} aside, and restores {backup} on {target}."
        )
    return replace(
        change,
        instructions=placing._replace(start_empty=[*instructions.start_empty, word]),
        restore=restore._replace(service=service, clears_target=is_replacing or lost.is_failing_over),
        question=question,
        result=f"{service} runs on {target}, with the data of {backup}",
        notes=notes,
    )
