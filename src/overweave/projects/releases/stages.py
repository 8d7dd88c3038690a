"""Plans the stages around a run that keep its release. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from overweave.projects.change.options import UpOptions
from overweave.projects.planning.outcomes import find_last_deployment
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps import Stage

from .history import Author, find_history, is_whole
from .steps import BeginRelease, EndRelease, Subjects

WHY = "a rollback needs it"


def _make_beginning(project: RemoteProject, states: States, changing: Collection[str]) -> BeginRelease:
    unrecorded = None
    if not find_history(states)["running"] and is_whole(states):
        built = {name for state in states.values() for name in state.record["built"]}
        unrecorded = Subjects(find_placement(states)["services"], {}, sorted(built))
    last = find_last_deployment(states)
    deployer = Author(last["time"], last["who"]) if last else Author(0, "")
    holders = [name for name, state in states.items() if state.has_record]
    return BeginRelease(
        next(iter(holders or states)), WHY, project, holders, sorted(changing), unrecorded, deployer
    )


def plan_first_release(project: RemoteProject, states: States) -> Stage:
    """Return the stage that makes a release of what runs, if the project has none."""
    begin = _make_beginning(project, states, ())
    return Stage("former release", (begin,) if begin.unrecorded else ())


def plan_release_stages(
    bundle: Bundle,
    states: States,
    hosts: Mapping[str, Sequence[str]],
    placed: Collection[str],
    changing: Collection[str],
    options: UpOptions,
    *,
    has_changes: bool,
) -> tuple[Stage, Stage]:
    """Return the stages before a run's first change and after its last. The run starts the ``changing``
    services, and afterwards the ``placed`` ones exist."""
    history, target = find_history(states), options.targets.get(bundle.name)
    is_open = hosts.keys() & history["unfinished"] or history["running"].keys() - {*placed}
    has_other_limit = history["serial"] and options.kept_releases not in (0, history["limit"])
    if not (has_changes or is_open or has_other_limit or (target and target.number != history["current"])):
        return Stage("former release", ()), Stage("release", ())
    host = next(iter(hosts.values()), list(states))[0]
    begin = _make_beginning(bundle.remote, states, changing)
    mounted = {name: list(service.volume_images.values()) for name, service in bundle.services.items()}
    end = EndRelease(
        host,
        WHY,
        bundle.remote,
        list(states),
        Subjects(hosts, mounted, bundle.list_images()),
        sorted(placed),
        target,
        Author(options.time, options.who),
        bundle.path,
        options.kept_releases,
    )
    has_former = has_changes and (history["running"] or begin.unrecorded)
    return Stage("former release", (begin,) if has_former else ()), Stage("release", (end,))
