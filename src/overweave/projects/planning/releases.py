"""Plans the stages around a run that keep its release. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from overweave.agent.model.releases import Attempt, collect_image_contents, compare_versions
from overweave.projects.data.rules import Answer
from overweave.projects.reading.model import Bundle
from overweave.projects.releases.adopted import AdoptedRelease
from overweave.projects.releases.history import Author, Target, find_history, is_whole
from overweave.projects.releases.moves import list_former_hosts
from overweave.projects.releases.steps import AddRelease, BeginRelease, EndRelease, RecordReturn, Subjects
from overweave.projects.shipping.shipment import Shipment
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps import Stage

from .decisions import Decisions
from .outcomes import find_last_deployment
from .packing import pack_part

WHY = "a rollback needs it"


def _make_beginning(
    project: RemoteProject,
    states: States,
    attempts: Mapping[str, Attempt],
    adopted: AdoptedRelease | None = None,
) -> BeginRelease:
    unrecorded = None
    if not find_history(states)["running"] and is_whole(states):
        built = {name for state in states.values() for name in state.record["built"]}
        unrecorded = Subjects(find_placement(states)["services"], names=sorted(built))
    last = find_last_deployment(states)
    deployer = Author(last["time"], last["who"]) if last else Author(0, "")
    holders = [name for name, state in states.items() if state.has_record or state.containers]
    return BeginRelease(
        next(iter(holders or states)), WHY, project, holders, attempts, unrecorded, deployer, adopted
    )


def plan_first_release(project: RemoteProject, states: States) -> Stage:
    """Return the stage that makes a release of what runs, if the project has none."""
    begin = _make_beginning(project, states, {})
    return Stage("former release", (begin,) if begin.unrecorded else ())


def plan_release_stages(
    decided: Decisions,
    placed: Collection[str],
    starting: Collection[str],
    adopted: AdoptedRelease | None,
    *,
    has_changes: bool,
) -> tuple[Stage, Stage]:
    """Return the stages before a run's first change and after its last. The run starts the ``starting``
    services, and afterwards the ``placed`` ones exist. ``adopted`` is what plain Compose has run."""
    history, former = find_history(decided.states), find_placement(decided.states)["services"]
    moving = {
        name
        for name, hosts in decided.hosts.items()
        if name in former and {*hosts} != {*former[name]}.difference(decided.intent.away)
    }
    has_changes = has_changes or bool(moving)
    if not (has_changes or _is_history_outdated(decided, placed)):
        return Stage("former release", ()), Stage("release", ())
    attempts = {name: _make_attempt(decided, name) for name in sorted({*starting, *moving})}
    begin = _make_beginning(decided.bundle.remote, decided.states, attempts, adopted)
    has_former = has_changes and (history["running"] or begin.unrecorded or adopted)
    return Stage("former release", (begin,) if has_former else ()), Stage(
        "release", (_make_end(decided, placed),)
    )


def _is_history_outdated(decided: Decisions, placed: Collection[str]) -> bool:
    """Return whether the history must be written even if no service changes."""
    history, intent = find_history(decided.states), decided.intent
    if decided.hosts.keys() & history["unfinished"] or history["running"].keys() - {*placed}:
        return True
    if not (target := intent.target):
        # Earlier builds gave all images that the engine describes as empty one content, without architecture.
        versions = (version for name, version in history["running"].items() if name in decided.hosts)
        if any(content.startswith(":") for content in collect_image_contents(versions)):
            return True
        has_other_limit = intent.kept_releases not in (0, history["limit"])
        return bool(history["serial"]) and (has_other_limit or intent.has_other_inputs)
    running = {name: version for name, version in history["running"].items() if name in target.versions}
    return target.number != history["current"] or bool(compare_versions(running, target.versions))


def _make_attempt(decided: Decisions, service: str) -> Attempt:
    given, data = decided.intent.choices.list_answers([service]), decided.data
    is_moved = service in data.moving or any(name == service for _, name in data.replaced)
    relevant = (Answer.MOVE, Answer.USE, Answer.EMPTY) if is_moved else (Answer.USE, Answer.EMPTY)
    cause = decided.intent.cause
    return Attempt(
        kind=cause.kind,
        host=cause.host,
        release=cause.release,
        services=list(cause.services),
        answers=[answer.value for answer in relevant if answer in given],
        former=list_former_hosts(decided.states).get(service, []),
    )


def _make_end(decided: Decisions, placed: Collection[str]) -> EndRelease:
    bundle, intent, holders = decided.bundle, decided.intent, list(decided.states)
    host = next(iter(decided.hosts.values()), holders)[0]
    if intent.target:
        return RecordReturn(
            host,
            WHY,
            bundle.remote,
            holders,
            finished={*decided.hosts, *intent.target.removed},
            placed=sorted(placed),
            target=intent.target,
            moved=list(_list_moved_parts(decided, intent.target)),
            refetched=intent.refetched,
        )
    return AddRelease(
        host,
        WHY,
        bundle.remote,
        holders,
        finished={*decided.hosts},
        placed=sorted(placed),
        subjects=_describe_subjects(decided, bundle, {}),
        author=Author(intent.time, intent.who),
        folder=bundle.path,
        inputs=intent.inputs,
        limit=intent.kept_releases,
    )


def _list_moved_parts(decided: Decisions, target: Target) -> Iterator[Subjects]:
    """Yield the parts that have a service on a host which lacks its snapshot."""
    for part in decided.bundle.list_parts(decided.hosts.keys()):
        if any({*decided.hosts[name]} - {*target.versions[name]["hosts"]} for name in part.services):
            hosts = {host for name in part.services for host in decided.hosts[name]}
            yield _describe_subjects(decided, part, {host: pack_part(decided, part, host) for host in hosts})


def _describe_subjects(decided: Decisions, part: Bundle, shipments: Mapping[str, Shipment]) -> Subjects:
    return Subjects(
        hosts={name: decided.hosts[name] for name in part.services},
        mounted={name: list(service.volume_images.values()) for name, service in part.services.items()},
        names=part.list_images(),
        sources={name: part.digest_sources(name) for name in part.services},
        volumes={name: part.digest_volumes(name) for name in part.services},
        image_names={name: service.image for name, service in part.services.items()},
        shipments=shipments,
    )
