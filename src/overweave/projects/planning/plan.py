"""Plans `up` for one project. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import field

from overweave.agent.model.placement import Deployment
from overweave.agent.model.shipping import CONTROL, RECORD, find_affected
from overweave.core.errors import raise_refusals
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.model import Images
from overweave.overlay.doctor.proxies import Located
from overweave.projects.change.options import UpOptions
from overweave.projects.data.cases import Namesake
from overweave.projects.data.choices import Choices
from overweave.projects.data.plan import plan_data
from overweave.projects.data.stages import list_stopping, plan_data_stages, plan_room_checks
from overweave.projects.hosts.skipping import describe_abandonment, find_kept_hosts
from overweave.projects.images.plan import ImagePlan, ImagePlanner
from overweave.projects.reading.model import Build, Bundle
from overweave.projects.releases.stages import plan_release_stages
from overweave.projects.steps.files import CopyFiles, DeleteUnusedFiles, VerifyProject
from overweave.projects.steps.services import RemoveServices, SettleUpdates, StopServices
from overweave.projects.survey.compose_program import FIRST_WITH_STABLE_HASH, HostCompose
from overweave.projects.survey.facts import States, find_placement
from overweave.remote.steps import Plan, Stage, Step, abbreviate_names, make_plan

from .differences import describe_differences, find_broken_calls
from .obstacles import ObstacleFinder
from .outcomes import (
    HostFiles,
    Outcomes,
    describe_other_deployer,
    find_changed_variables,
    find_last_deployment,
    list_host_files,
    list_outcomes,
)
from .placement import Place, Wishes, drop_drained, place_services
from .proxies import foresee_containers
from .records import make_placement, plan_records, plan_settlement
from .shipment import Shipment, pack_services, select_held
from .starts import ADOPTED, StartPlanner, Starts
from .strategy import Strategy


@frozen
class Surroundings:
    """What a project meets on the hosts. ``neighbours`` are the run's other projects."""

    compose: Mapping[str, HostCompose] = field(default_factory=dict)
    archives: Images = field(default_factory=Images)
    neighbours: Collection[str] = ()
    namesake: Namesake | None = None

    def can_build(self, host: str, builds: Iterable[Build]) -> bool:
        return host not in self.compose or not self.compose[host].find_builder_problem(builds)

    def has_old_compose(self, host: str) -> bool:
        """Return whether a host's Compose recreates a service when ``--no-deps`` comes or goes."""
        return host in self.compose and self.compose[host].is_before(FIRST_WITH_STABLE_HASH)


@frozen
class FileChanges:
    """What a host would do with its shipment, by path, and how many of its files that no longer includes."""

    actions: Mapping[str, str] = field(default_factory=dict)
    unused: int = 0
    removable: int = 0
    """Those of the unused files that no container has mounted."""


@frozen
class ProjectPlan:
    """``preparation`` touches nothing that runs, so that of all projects comes first.

    ``moving`` has the source and the target of each service that stops for a move. ``warnings`` say why the
    application may not answer. ``strategies`` has that of each running service that is updated.
    """

    bundle: Bundle = field(repr=False)
    places: Mapping[str, Place]
    preparation: Plan
    changes: Plan
    notes: Sequence[str]
    containers: Sequence[Located] = field(repr=False)
    moving: Mapping[str, tuple[str, str]]
    files: Sequence[HostFiles]
    variables: Sequence[str]
    last_deployed: Deployment | None
    images: ImagePlan = field(repr=False)
    warnings: Sequence[Finding]
    states: States = field(repr=False)
    strategies: Mapping[str, Strategy]
    changes_data: bool
    abandoned: Mapping[str, Sequence[str]]
    outcomes: Outcomes

    @property
    def name(self) -> str:
        return self.bundle.name

    @property
    def hosts(self) -> dict[str, tuple[str, ...]]:
        return {name: place.hosts for name, place in self.places.items()}


class ProjectPlanner:
    """Places the services and packs the ``shipments``. `plan_project` then needs the hosts' answers to
    them."""

    def __init__(
        self,
        bundle: Bundle,
        states: States,
        wishes: Wishes,
        options: UpOptions,
        around: Surroundings,
    ) -> None:
        self._bundle, self._states, self._options, self._around = bundle, states, options, around
        self._remote, self._target = bundle.remote, options.targets.get(bundle.name)
        self._choices = options.choices.get(bundle.name, Choices())
        self._deployed = Deployment(time=options.time, who=options.who, folder=bundle.path)
        self._last = find_last_deployment(states)
        if self._target and self._last:
            self._deployed = self._last
        known = {
            *find_placement(states)["services"],
            *(c.service for s in states.values() for c in s.containers),
        }
        orphans = known - {*bundle.services, *bundle.unselected}
        self._dropped = (
            orphans
            if options.remove_orphans
            else orphans.intersection(self._target.removed if self._target else ())
        )
        drained = [host for host, state in states.items() if state.is_drained and host != options.undrained]
        wishes = drop_drained(bundle, states, wishes, drained, options.typed.get(bundle.name, ()))
        self._places = place_services(bundle, states, wishes, self._choices, drained, options.away)
        self._kept = find_kept_hosts(bundle, find_placement(states), wishes, options.away)
        self._hosts = {name: place.hosts for name, place in self._places.items()}
        self._local = {
            host: [name for name, hosts in self._hosts.items() if host in hosts] for host in states
        }
        self._data = data = plan_data(
            bundle,
            states,
            self._hosts,
            self._choices,
            removes_orphans=options.remove_orphans,
            namesake=around.namesake,
            kept=self._kept,
        )
        self._stopping = list_stopping(data, self._local)
        self._removed = {
            *data.replaced,
            *((h, name) for h, names in self._stopping.items() for name in names),
        }
        self._images = ImagePlanner(
            bundle,
            states,
            self._hosts,
            data.moving,
            around.archives,
            around.can_build,
            options.pull,
            options.time,
            self._target.versions if self._target else {},
            options.undoes,
        ).plan_images()
        self._notes = [
            *bundle.notes,
            *describe_differences(bundle, self._hosts),
            *data.notes,
            *dict.fromkeys(self._images.notes),
        ]
        self._starter = StartPlanner(
            bundle,
            states,
            self._hosts,
            data,
            self._images,
            self._removed,
            options,
            self._deployed,
            [host for host in states if around.has_old_compose(host)],
        )
        self._held = {
            host: select_held(
                bundle, state, self._local[host], [n for h, n in self._images.changed if h == host]
            )
            for host, state in states.items()
        }
        self._refilled = {*self._stopping, *(m.target for m in data.moves), *(r.host for r in data.renewals)}
        self.shipments = {
            host: self._pack(host, names)
            for host, names in self._local.items()
            if names or states[host].has_files
        }

    def plan_project(self, files: Mapping[str, FileChanges]) -> ProjectPlan:
        """Raises `Refused` for what would keep a service from starting."""
        bundle, states, data, options = self._bundle, self._states, self._data, self._options
        affected = {
            host: find_affected(files[host].actions, shipment.scopes, shipment.users)
            for host, shipment in self.shipments.items()
        }
        starts = self._starter.find_starts(affected)
        starting = list(dict.fromkeys(host for _, host in starts))
        rewritten = [
            host
            for host, shipment in self.shipments.items()
            if host in self._refilled or files[host].actions.keys() & shipment.control_paths
        ]
        placement = make_placement(
            bundle,
            states,
            self._hosts,
            data,
            now=options.time,
            removed=self._removed,
            dropped=self._dropped,
            away=options.away,
            kept=self._kept,
            unstarted=[
                name
                for name, hosts in (self._hosts.items() if self._target else ())
                if any(
                    (name, host) not in starts and not states[host].list_containers(name) for host in hosts
                )
            ],
        )
        early, late = self._plan_removals(starting)
        stops = self._clear_obstacles(starts, early)
        begin, end = plan_release_stages(
            bundle,
            states,
            self._hosts,
            placement["services"].keys(),
            {name for name, _ in starts},
            options,
            has_changes=bool(starts or early or late or self._images.changed),
        )
        changes = make_plan(
            *plan_records(bundle, states, placement, data, self._images.tags, self._starter.started),
            *plan_data_stages(bundle, states, data, self._stopping, self._exclude_services),
            Stage("removal", (*self._settle_updates(), *early, *stops)),
            Stage("files", tuple(self._copy_control_files(host, self.shipments[host]) for host in rewritten)),
            *self._starter.plan_stages(starts, self._copy_mounted_files),
            Stage("jobs", tuple(self._copy_job_files(affected, starts))),
            Stage("clean-up", (*late, *self._plan_cleanup(files, starts, rewritten))),
            *plan_settlement(bundle, placement, data, starting, next(iter(starting or states))),
            end,
        )
        checks = (
            *map(self._verify, filter(self._local.get, rewritten)),
            *plan_room_checks(bundle, states, data),
        )
        unusual = [
            f for h, found in files.items() for f in list_host_files(h, self.shipments[h], found.actions)
        ]
        notes = [
            *describe_other_deployer(bundle.name, self._last, self._deployed),
            *self._notes,
            *self._describe_adoption(starts),
            *describe_abandonment(find_placement(states), placement, options.away),
            *(found.describe() for found in unusual),
        ]
        return ProjectPlan(
            bundle,
            self._places,
            make_plan(Stage("checks", checks), begin, *self._images.stages),
            changes,
            notes,
            foresee_containers(bundle, self._hosts),
            data.moving,
            unusual,
            find_changed_variables(bundle, states),
            self._last,
            self._images,
            list(find_broken_calls(bundle, self._hosts)),
            states,
            {
                name: found
                for name, found in self._starter.strategies.items()
                if any(name == n and states[host].runs(name) for n, host in starts)
            },
            changes_data=bool(data.moves or data.renewals or data.replaced),
            abandoned=placement["abandoned"],
            outcomes=list_outcomes(
                bundle,
                states,
                starts,
                (build.service for builds in self._images.builds.values() for build in builds),
                (name for step in (*early, *late) for name in step.services),
            ),
        )

    def _settle_updates(self) -> Iterator[Step]:
        for host, state in self._states.items():
            if names := sorted(state.record["journal"]):
                yield SettleUpdates(host, "an update was cut off", self._remote, names, self._options.drain)

    def _copy_job_files(self, affected: Mapping[str, Collection[str]], starts: Starts) -> Iterator[Step]:
        """Update what the jobs mount that a return does not run."""
        for host, names in affected.items():
            yield from self._copy_mounted_files(host, [name for name in names if (name, host) not in starts])

    def _clear_obstacles(
        self, starts: Collection[tuple[str, str]], removals: Sequence[RemoveServices]
    ) -> list[StopServices]:
        """Return the stops that free ports for other services. Raises `Refused` for all other obstacles."""
        leaving = self._removed | {(step.host, name) for step in removals for name in step.services}
        starting = [(host, name) for name, host in starts]
        finder = ObstacleFinder(self._bundle, self._states, starting, leaving, self._around.neighbours)
        raise_refusals(list(finder.list_refusals(self._data)))
        return [
            StopServices(
                host,
                "another service gets its port",
                self._remote,
                names,
                self._states[host].list_running(names),
            )
            for host, names in group_by_key(finder.list_yielding()).items()
        ]

    def _describe_adoption(self, starts: Mapping[tuple[str, str], str]) -> Iterator[str]:
        if adopted := sorted({host for (_, host), reason in starts.items() if reason == ADOPTED}):
            yield (
                f"from now on, use Compose in {self.shipments[adopted[0]].folder} on {', '.join(adopted)}. "
                "Keep the former folder: it is still mounted, but would start all services"
            )

    def _pack(self, host: str, names: Collection[str]) -> Shipment:
        record = self._states[host].record | {"kept_images": self._images.tags[host]}
        shipment = pack_services(
            self._bundle, names, record, self._data.name_volumes(host, names), self._held[host]
        )
        shipment.named = {
            "replaced": shipment.locate_named(self._choices.replaced_paths),
            "deleted": shipment.locate_named(self._choices.deleted_paths),
        }
        return shipment

    def _verify(self, host: str) -> VerifyProject:
        why = "a mistake must not reach the running project"
        return VerifyProject(
            host, why, self._remote, [*self._local[host], *self._held[host]["services"]], self.shipments[host]
        )

    def _exclude_services(self, host: str, names: Collection[str]) -> CopyFiles:
        others = [name for name in self._local[host] if name not in names]
        return self._copy_control_files(host, self._pack(host, others))

    def _copy_control_files(self, host: str, shipment: Shipment) -> CopyFiles:
        return CopyFiles(
            host,
            "Compose runs only this host's services there",
            self._remote,
            f"the Compose files to {shipment.folder}",
            shipment.control_paths,
            shipment,
        )

    def _copy_mounted_files(self, host: str, names: Collection[str]) -> Iterator[CopyFiles]:
        shipment = self.shipments[host]
        if scopes := [
            path for path, users in shipment.users.items() if path in shipment.files and {*users} & {*names}
        ]:
            paths = (path.replace(shipment.folder, ".", 1) for path in scopes)
            yield CopyFiles(
                host,
                "services mount that",
                self._remote,
                f"what has changed in {abbreviate_names(paths)}",
                scopes,
                shipment,
            )

    def _plan_removals(self, starting: Collection[str]) -> tuple[list[RemoveServices], list[RemoveServices]]:
        """Return the removals that must precede the starts, and those that follow them."""
        early: list[RemoveServices] = []
        late: list[RemoveServices] = []
        services = self._bundle.services
        for host, state in self._states.items():
            present = {c.service for c in state.containers if (host, c.service) not in self._removed}
            for name in sorted(present.difference(self._local[host], self._bundle.unselected)):
                if name not in services and name not in self._dropped:
                    self._notes.append(f"{name} on {host} is no active service: --remove-orphans removes it")
                    continue
                left = [key for key in self._data.list_keys(name) if state.get_data(key).has_data]
                holds_port = host in starting and any(
                    container.ports for container in state.list_containers(name)
                )
                is_early = name not in services or services[name].has_fixed_address or left or holds_port
                why = (
                    f"it is placed on {', '.join(self._hosts[name])}"
                    if name in services
                    else "it is no active service"
                )
                drain = 0 if is_early or name not in state.listening else self._options.drain
                (early if is_early else late).append(
                    RemoveServices(
                        host, why, self._remote, [name], state.list_running([name]), left, drain=drain
                    )
                )
        return early, late

    def _plan_cleanup(
        self,
        files: Mapping[str, FileChanges],
        starts: Collection[tuple[str, str]],
        rewritten: Collection[str],
    ) -> Iterator[Step]:
        for host, shipment in self.shipments.items():
            actions = {
                path: action
                for path, action in files[host].actions.items()
                if shipment.scopes.get(path) != CONTROL
            }
            if RECORD in actions.values():
                yield from self._copy_mounted_files(
                    host, [name for name in self._local[host] if (name, host) not in starts]
                )
            if files[host].removable or (files[host].unused and host in rewritten):
                yield DeleteUnusedFiles(
                    host, "no service here needs them", self._remote, list(shipment.scopes)
                )
