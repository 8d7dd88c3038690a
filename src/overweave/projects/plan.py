"""Plans `up` for one project. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import field

from overweave.agent.model.needs import AWAITED, JOB, SERVER
from overweave.agent.model.placement import Deployment, is_replaced
from overweave.agent.model.shipping import CONTROL, RECORD, find_affected
from overweave.core.errors import raise_refusals
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.model import Images
from overweave.overlay.doctor.proxies import Located
from overweave.remote.steps import Plan, Stage, Step, abbreviate_names, make_plan

from .changes import (
    HostFiles,
    describe_other_deployer,
    find_changed_variables,
    find_last_deployment,
    list_host_files,
)
from .compose_program import FIRST_WITH_STABLE_HASH, HostCompose
from .data.cases import Namesake
from .data.choices import Choices
from .data.plan import plan_data
from .data.stages import list_stopping, plan_data_stages, plan_room_checks
from .differences import describe_differences, find_broken_calls
from .facts import States
from .images.plan import ImagePlan, ImagePlanner
from .model import HEALTH_CONDITION, JOB_CONDITION, Build, Bundle
from .obstacles import ObstacleFinder
from .placement import Place, Wishes, place_services
from .proxies import foresee_containers
from .records import complete_started, make_placement, plan_records, plan_settlement
from .shipment import Shipment, pack_services
from .steps import (
    AwaitServices,
    CopyFiles,
    DeleteUnusedFiles,
    RemoveServices,
    StartServices,
    StopServices,
    VerifyProject,
    list_container_ids,
)

ADOPTED = "is adopted"


@frozen
class UpOptions:
    """``choices`` are by project. The run begins at ``time``, and is that of ``who``."""

    choices: Mapping[str, Choices] = field(default_factory=dict)
    pull: bool = False
    remove_orphans: bool = False
    seconds: float = 600
    who: str = ""
    time: float = 0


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
    application may not answer.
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
        self._remote, self._jobs = bundle.remote, bundle.find_awaited(JOB_CONDITION)
        self._choices = options.choices.get(bundle.name, Choices())
        self._deployed = Deployment(time=options.time, who=options.who, folder=f"/{'/'.join(bundle.folder)}")
        self._places = place_services(bundle, states, wishes, self._choices)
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
        ).plan_images()
        self._notes = [
            *bundle.notes,
            *describe_differences(bundle, self._hosts),
            *data.notes,
            *dict.fromkeys(self._images.notes),
        ]
        self._started = {
            host: complete_started(
                bundle, state, {n: self._list_followed_ids(n, host) for n in self._local[host]}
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
        starts = self._find_starts(files)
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
            removes_orphans=options.remove_orphans,
        )
        early, late = self._plan_removals(starting)
        stops = self._clear_obstacles(starts, early)
        changes = make_plan(
            *plan_records(bundle, states, placement, data, self._images.tags, self._started),
            *plan_data_stages(bundle, states, data, self._stopping, self._exclude_services),
            Stage("removal", (*early, *stops)),
            Stage("files", tuple(self._copy_control_files(host, self.shipments[host]) for host in rewritten)),
            *self._plan_starts(starts),
            Stage("clean-up", (*late, *self._plan_cleanup(files, starts, rewritten))),
            *plan_settlement(bundle, placement, data, starting, next(iter(starting or states))),
        )
        checks = (
            *map(self._verify, filter(self._local.get, rewritten)),
            *plan_room_checks(bundle, states, data),
        )
        unusual = [
            f for h, found in files.items() for f in list_host_files(h, self.shipments[h], found.actions)
        ]
        last = find_last_deployment(states)
        notes = [
            *describe_other_deployer(bundle.name, last, self._deployed),
            *self._notes,
            *self._describe_adoption(starts),
            *(found.describe() for found in unusual),
        ]
        return ProjectPlan(
            bundle,
            self._places,
            make_plan(Stage("checks", checks), *self._images.stages),
            changes,
            notes,
            foresee_containers(bundle, self._hosts),
            data.moving,
            unusual,
            find_changed_variables(bundle, states),
            last,
            self._images,
            list(find_broken_calls(bundle, self._hosts)),
        )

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
        shipment = pack_services(self._bundle, names, record, self._name_volumes(host, names))
        shipment.named = {
            "replaced": shipment.locate_named(self._choices.replaced_paths),
            "deleted": shipment.locate_named(self._choices.deleted_paths),
        }
        return shipment

    def _name_volumes(self, host: str, names: Collection[str]) -> dict[str, str]:
        named = self._data.named.get(host, {})
        return {key: named[key] for key in self._data.list_keys(*names) if key in named}

    def _verify(self, host: str) -> VerifyProject:
        why = "a mistake must not reach the running project"
        return VerifyProject(host, why, self._remote, self._local[host], self.shipments[host])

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
            for name in sorted(present.difference(self._local[host])):
                if name not in services and not self._options.remove_orphans:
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
                (early if is_early else late).append(
                    RemoveServices(host, why, self._remote, [name], state.list_running([name]), left)
                )
        return early, late

    def _list_followed(self, name: str, host: str) -> list[tuple[str, str]]:
        followed = (
            other for other, needed in self._bundle.services[name].dependencies.items() if needed.restart
        )
        return [
            (at, other)
            for other in followed
            for at in ([host] if host in self._hosts[other] else self._hosts[other])
        ]

    def _list_followed_ids(self, name: str, host: str) -> list[str]:
        return list_container_ids(self._states, self._list_followed(name, host))

    def _find_starts(self, files: Mapping[str, FileChanges]) -> dict[tuple[str, str], str]:
        """Return the reason for each service and host on which Compose has to run."""
        affected = {
            host: find_affected(files[host].actions, shipment.scopes, shipment.users)
            for host, shipment in self.shipments.items()
        }
        starts: dict[tuple[str, str], str] = {}
        for name, host in ((name, host) for name, hosts in self._hosts.items() for host in hosts):
            service, state, followed = (
                self._bundle.services[name],
                self._states[host],
                self._list_followed(name, host),
            )
            containers = state.list_containers(name)
            if not (last := self._started[host].get(name)):
                starts[name, host] = ADOPTED if containers else "is new here"
                continue
            image = self._images.get_image(self._bundle, host, name)
            reasons = {
                "has other data": (host, name) in self._removed or (host, name) in self._data.restarted,
                "has other settings": (last["settings"], last["content"], last["inputs"])
                != (service.settings, service.content, state.inputs.get(name, "")),
                "has other files": name in affected[host] or name in state.record["outdated"],
                "may have another image": any(
                    (host, used) in self._images.changed for used in (image, *service.volume_images.values())
                ),
                "has another image": any(c.image_id != state.get_image(image).id for c in containers),
                "restarts with a dependency": any((other, at) in starts for at, other in followed)
                or is_replaced(last["follows"], self._list_followed_ids(name, host)),
                "is not ready": not last["is_ready"]
                or (name not in self._jobs and sum(c.is_ready for c in containers) < service.replicas),
            }
            if reason := next((reason for reason, holds in reasons.items() if holds), ""):
                starts[name, host] = reason
        for name in sorted(self._jobs) if starts else ():
            for host in self._hosts[name]:
                starts.setdefault((name, host), "runs with each update")
        return starts

    def _plan_starts(self, starts: Mapping[tuple[str, str], str]) -> Iterator[Stage]:
        """Yield the waves of `depends_on`. A service that runs is updated host by host, the broken ones
        first.

        A new service is awaited at the end, unless others wait for it: it may need a later one to be healthy.
        """
        updated = {name for name in self._hosts if any(state.runs(name) for state in self._states.values())}
        awaited = updated | self._bundle.find_awaited(JOB_CONDITION, HEALTH_CONDITION)
        for wave in self._bundle.waves:
            turns: dict[int, list[tuple[str, str]]] = {}
            for name in wave:
                ranked = sorted(
                    (self._is_serving(name, host), index, host)
                    for index, host in enumerate(self._hosts[name])
                    if (name, host) in starts
                )
                for turn, (_, _, host) in enumerate(ranked):
                    turns.setdefault(turn if name in updated else 0, []).append((host, name))
            for turn, pairs in turns.items():
                # A failure must not spread to the replicas that still serve.
                later = {name for host, name in turns.get(turn + 1, ()) if self._is_serving(name, host)}
                steps: list[Step] = []
                for host, names in group_by_key(pairs).items():
                    why = "; ".join(f"{name} {starts[name, host]}" for name in names)
                    steps += (*self._copy_mounted_files(host, names), self._start(host, names, why))
                steps += self._await([pair for pair in pairs if pair[1] in awaited], later)
                yield Stage(" + ".join(dict.fromkeys(name for _, name in pairs)), tuple(steps))
        yield Stage(
            "health", tuple(self._await([(host, name) for name, host in starts if name not in awaited]))
        )

    def _is_serving(self, name: str, host: str) -> bool:
        last = self._states[host].record["started"].get(name)
        return (not last or last["is_ready"]) and any(
            c.is_ready for c in self._states[host].list_containers(name)
        )

    def _start(self, host: str, names: list[str], why: str) -> StartServices:
        services, reached = self._bundle.services, set(names)
        for name in reversed(self._local[host]):
            reached |= services[name].dependencies.keys() & self._local[host] if name in reached else set()
        return StartServices(
            host,
            why,
            self._remote,
            names,
            self._states[host].list_running(name for name in names if (host, name) not in self._removed),
            {n: (services[n].settings, services[n].content, self._bundle.digest_variables(n)) for n in names},
            {name: self._list_followed(name, host) for name in names},
            {name: services[name].input_arguments for name in names},
            self._data.list_keys(*names),
            list(self._name_volumes(host, names)),
            self._deployed,
            # Without the option, Compose would run a finished job again.
            no_deps=not self._around.has_old_compose(host) or bool(self._jobs & reached.difference(names)),
        )

    def _find_role(self, name: str) -> str:
        if name in self._jobs:
            return JOB
        if name in self._bundle.find_awaited(HEALTH_CONDITION):
            return AWAITED
        has_run = any(state.runs(name) for state in self._states.values())
        return SERVER if has_run or self._bundle.services[name].ports else ""

    def _await(self, pairs: Iterable[tuple[str, str]], required: Collection[str] = ()) -> Iterator[Step]:
        for host, names in group_by_key(pairs).items():
            yield AwaitServices(
                host,
                "a failure stops the run",
                self._remote,
                {name: self._find_role(name) for name in names},
                sorted(self._bundle.find_optional().intersection(names).difference(required)),
                self._options.seconds,
            )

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
