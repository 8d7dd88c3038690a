"""Plans `up` for one project. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import field

from overweave.agent.model.placement import OWN, PARTIAL, Placement
from overweave.agent.model.shipping import (
    CONTROL,
    KEEP,
    LEFT_OVER,
    RECORD,
    find_affected,
)
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.model import Images
from overweave.overlay.doctor.proxies import Located
from overweave.remote.steps import Plan, Stage, Step, abbreviate_names, make_plan

from .facts import States, find_placement
from .images import plan_images
from .model import HEALTH_CONDITION, JOB_CONDITION, Bundle
from .moves import plan_data
from .placement import Place, Wishes, place_services
from .proxies import foresee_containers
from .shipment import Shipment, pack_services
from .steps import (
    AwaitServices,
    CheckRoom,
    CopyData,
    CopyFiles,
    DeleteUnusedFiles,
    RecordPlacement,
    RemoveServices,
    SetDataAside,
    StartServices,
    StopServices,
    VerifyProject,
    list_container_ids,
)

ADOPTED = "is adopted"


@frozen
class UpOptions:
    move_data: bool = False
    leave_data: bool = False
    pull: bool = False
    remove_orphans: bool = False
    seconds: float = 600


@frozen
class FileChanges:
    """What a host would do with its shipment, by path, and how many of its files that no longer includes."""

    actions: Mapping[str, str] = field(default_factory=dict)
    unused: int = 0
    removable: int = 0
    """Those of the unused files that no container has mounted."""


@frozen
class ProjectPlan:
    """``preparation`` touches nothing that runs, so that of all projects comes first."""

    name: str
    places: Mapping[str, Place]
    preparation: Plan
    changes: Plan
    notes: Sequence[str]
    containers: Sequence[Located] = field(repr=False)


class ProjectPlanner:
    """Places the services and packs the ``shipments``. `plan_project` then needs the hosts' answers to them.

    ``old_compose`` are the hosts whose Compose recreates a service when ``--no-deps`` comes or goes.
    """

    def __init__(
        self,
        bundle: Bundle,
        states: States,
        wishes: Wishes,
        options: UpOptions,
        old_compose: Collection[str] = (),
    ) -> None:
        self._bundle, self._states, self._options, self._old_compose = bundle, states, options, old_compose
        self._remote, self._jobs = bundle.remote, bundle.find_awaited(JOB_CONDITION)
        self._places = place_services(bundle, states, wishes, leaves_data=options.leave_data)
        self._hosts = {name: place.hosts for name, place in self._places.items()}
        self._local = {
            host: [name for name, hosts in self._hosts.items() if host in hosts] for host in states
        }
        self._data = plan_data(
            bundle, states, self._hosts, moves=options.move_data, leaves=options.leave_data
        )
        self._notes = [*bundle.notes, *self._data.notes]
        owners = {name for move in self._data.moves for name in self._data.storage[move.key].services}
        self._moving = {
            name for group in bundle.summary.groups if owners & {*group.services} for name in group.services
        }
        self._refilled = {move.target for move in self._data.moves} | {host for host, _ in self._data.cleared}
        self.shipments = {
            host: self._pack(host, names)
            for host, names in self._local.items()
            if names or states[host].has_files
        }

    def plan_project(self, files: Mapping[str, FileChanges], sources: Images) -> ProjectPlan:
        images, new_images = plan_images(
            self._bundle, self._states, self._hosts, sources, pull=self._options.pull
        )
        starts = self._find_starts(files, new_images)
        rewritten = [
            host
            for host, shipment in self.shipments.items()
            if host in self._refilled or files[host].actions.keys() & shipment.control_paths
        ]
        checks = (
            VerifyProject(
                host,
                "a mistake must not reach the running project",
                self._remote,
                self._local[host],
                self.shipments[host],
            )
            for host in rewritten
            if self._local[host]
        )
        if adopted := sorted({host for (_, host), reason in starts.items() if reason == ADOPTED}):
            self._notes.append(
                f"from now on, use Compose in {self.shipments[adopted[0]].folder} on {', '.join(adopted)}. "
                "Keep the former folder: it is still mounted, but would start all services"
            )
        early, late = self._plan_removals({host for _, host in starts})
        changes = make_plan(
            Stage("placement", tuple(self._plan_records())),
            *self._plan_moves(),
            Stage("removal", tuple(early)),
            Stage("files", tuple(self._copy_control_files(host, self.shipments[host]) for host in rewritten)),
            *self._plan_starts(starts),
            Stage("clean-up", (*late, *self._plan_cleanup(files, starts, rewritten))),
        )
        preparation = make_plan(Stage("checks", (*checks, *self._plan_room_checks())), *images)
        return ProjectPlan(
            self._bundle.name,
            self._places,
            preparation,
            changes,
            self._notes,
            foresee_containers(self._bundle, self._hosts),
        )

    def _pack(self, host: str, names: Collection[str]) -> Shipment:
        anonymous = [
            key for key in self._list_data(self._data.used, host, names) if key not in self._bundle.storage
        ]
        return pack_services(self._bundle, names, self._states[host].record, anonymous)

    def _list_data(self, copies: Iterable[tuple[str, str]], host: str, names: Collection[str]) -> list[str]:
        return [key for at, key in copies if at == host and {*names} & {*self._data.storage[key].services}]

    def _list_running(self, host: str, names: Iterable[str]) -> tuple[str, ...]:
        return tuple(c.name for c in self._states[host].list_containers(*names) if c.is_running)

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

    def _plan_records(self) -> Iterator[Step]:
        last, services = find_placement(self._states), self._bundle.services
        placement = Placement(
            serial=last["serial"],
            services={name: sorted(hosts) for name, hosts in self._hosts.items()},
            jobs=sorted(name for name in services if name in self._jobs or not services[name].replicas),
            stateful=sorted(
                {
                    name
                    for storage in self._bundle.storage.values()
                    if storage.is_writable
                    for name in storage.services
                }
            ),
            fleet_socket=list(self._bundle.fleet_socket or ()),
            is_down=False,
        )
        placement["serial"] += any(state.record["placement"] != placement for state in self._states.values())
        for host, state in self._states.items():
            record = state.record
            data = record["data"] | {key: PARTIAL for at, key in self._data.superseded if at == host}
            # From now on, the source of a move is known without its containers.
            data |= {
                key: OWN
                for key, source, _ in self._data.moves
                if source == host and key in self._bundle.storage
            }
            if state.has_new_pins or (record["placement"], record["host"], record["data"]) != (
                placement,
                host,
                data,
            ):
                fields = {
                    "placement": placement,
                    "host": host,
                    "folder": record["folder"],
                    "pins": record["pins"],
                    "data": data,
                }
                yield RecordPlacement(host, "`check` and later runs go by it", self._remote, fields)

    def _plan_room_checks(self) -> Iterator[Step]:
        for target, moves in group_by_key((move.target, move) for move in self._data.moves).items():
            yield CheckRoom(
                target,
                "a full disk would leave the service stopped",
                self._remote,
                group_by_key((move.source, move.key) for move in moves),
                {
                    host: {"folder": s.record["folder"], "pins": s.record["pins"]}
                    for host, s in self._states.items()
                },
            )

    def _find_leaving(self, host: str) -> set[str]:
        """Return the services that have containers or data on a host, and are not placed there."""
        present = {container.service for container in self._states[host].containers}
        present.update(
            name for at, key in self._data.left if at == host for name in self._data.storage[key].services
        )
        return present.difference(self._local[host])

    def _plan_moves(self) -> Iterator[Stage]:
        """Yield the stages in which data moves. Meanwhile, the Compose files of neither host have its
        service."""
        moves, why = self._data.moves, "its data moves"
        leaving = {move.source: sorted(self._moving & self._find_leaving(move.source)) for move in moves}
        stops: list[Step] = []
        for host, names in leaving.items():
            stops.append(StopServices(host, why, self._remote, names, self._list_running(host, names)))
            if self._states[host].has_files:
                stops.append(
                    self._copy_control_files(
                        host,
                        self._pack(host, [name for name in self._local[host] if name not in self._moving]),
                    )
                )
        yield Stage("stop", tuple(stops))
        yield Stage(
            "data",
            (
                *(
                    CopyData(move.target, "its service moves here", self._remote, move.key, move.source)
                    for move in moves
                ),
                *(
                    SetDataAside(host, "the copy here is outdated", self._remote, key)
                    for host, key in self._data.cleared
                ),
            ),
        )
        yield Stage(
            "handover",
            tuple(
                RemoveServices(
                    host,
                    why,
                    self._remote,
                    names,
                    (),
                    self._list_data(self._data.left, host, names),
                    stop=False,
                )
                for host, names in leaving.items()
            ),
        )

    def _plan_removals(self, starting: Collection[str]) -> tuple[list[Step], list[Step]]:
        """Return the removals that must precede the starts, and those that follow them."""
        early: list[Step] = []
        late: list[Step] = []
        sources, services = {move.source for move in self._data.moves}, self._bundle.services
        for host, state in self._states.items():
            for name in sorted(self._find_leaving(host) - (self._moving if host in sources else set())):
                if name not in services and not self._options.remove_orphans:
                    self._notes.append(f"{name} on {host} is no active service: --remove-orphans removes it")
                    continue
                left = self._list_data(self._data.left, host, [name])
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
                    RemoveServices(host, why, self._remote, [name], self._list_running(host, [name]), left)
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

    def _find_starts(
        self, files: Mapping[str, FileChanges], new_images: Collection[tuple[str, str]]
    ) -> dict[tuple[str, str], str]:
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
            if not (last := state.record["started"].get(name)):
                starts[name, host] = ADOPTED if containers else "is new here"
                continue
            reasons = {
                "has other settings": (last["settings"], last["content"])
                != (service.settings, service.content),
                "has other files": name in affected[host] or name in state.record["outdated"],
                "may have another image": (host, service.image) in new_images,
                "has another image": any(c.image_id != state.images.get(service.image) for c in containers),
                "restarts with a dependency": any((other, at) in starts for at, other in followed)
                or last["follows"] != list_container_ids(self._states, followed),
                "is not ready": not last["is_ready"]
                or (name not in self._jobs and sum(c.is_ready for c in containers) < service.replicas),
            }
            if reason := next((reason for reason, holds in reasons.items() if holds), ""):
                starts[name, host] = reason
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
            for pairs in turns.values():
                steps: list[Step] = []
                for host, names in group_by_key(pairs).items():
                    why = "; ".join(f"{name} {starts[name, host]}" for name in names)
                    steps += (*self._copy_mounted_files(host, names), self._start(host, names, why))
                steps += self._await((host, name) for host, name in pairs if name in awaited)
                yield Stage(" + ".join(dict.fromkeys(name for _, name in pairs)), tuple(steps))
        yield Stage(
            "health", tuple(self._await((host, name) for name, host in starts if name not in awaited))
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
            self._list_running(host, names),
            {name: (services[name].settings, services[name].content) for name in names},
            {name: self._list_followed(name, host) for name in names},
            self._list_data(self._data.used, host, names),
            # Without the option, Compose would run a finished job again.
            no_deps=host not in self._old_compose or bool(self._jobs & reached.difference(names)),
        )

    def _await(self, pairs: Iterable[tuple[str, str]]) -> Iterator[Step]:
        for host, names in group_by_key(pairs).items():
            yield AwaitServices(
                host,
                "a failure stops the run",
                self._remote,
                names,
                sorted(self._jobs),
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
            if kept := [path for path, action in actions.items() if action == KEEP]:
                self._notes.append(
                    f"{host} keeps what was written there, and does not get your {abbreviate_names(kept)}"
                )
            if left_over := [path for path, action in actions.items() if action == LEFT_OVER]:
                self._notes.append(f"{host} keeps {abbreviate_names(left_over)}, which you no longer have")
            if RECORD in actions.values():
                yield from self._copy_mounted_files(
                    host, [name for name in self._local[host] if (name, host) not in starts]
                )
            if files[host].removable or (files[host].unused and host in rewritten):
                yield DeleteUnusedFiles(
                    host, "no service here needs them", self._remote, list(shipment.scopes)
                )
