"""What a host records of a Compose project. The tool shares these types."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypedDict

from .releases import History

if TYPE_CHECKING:
    from .shapes import Shape


ROOT = "/srv/overweave"
STATE_FOLDER = f"{ROOT}/.state"
SCRATCH_FOLDER = f"{STATE_FOLDER}/scratch"
OWN, PARTIAL, ARRIVED, LEFT = "own", "partial", "arrived", "left"
"""A host's marks on its copy of some data: a service has started on it; a release before `DataPlace` had
begun to copy it; it was copied and verified; it is outdated. A mark says what `up` did, and not what lies
there now."""
ADOPTED_SETTINGS = "adopted:"
"""The start of `Started.settings` in the release before an adoption."""
UNTOUCHED, TOUCHED, UNCHECKED = "untouched", "touched", "unchecked"
"""Whether a copy is still as it was when `up` sealed it, or that nobody has looked."""


class DataGeneration(TypedDict, total=False):
    """How often services have gone on without the valid copy of some data, if ever. What was copied in an
    earlier ``generation`` may have something that the valid copy lacks."""

    generation: int


class DataPlace(DataGeneration):
    """What the fleet remembers of a volume or folder.

    - ``mounts``: the service and the target of each writable mount; ``image`` is the first service's.
    - ``hosts``: those that have the valid copies.
    - ``next``: those that are to have them. The change counts once a service has run on a new one.
    - ``replaces``: the key of the data that the services had before that change, if it is another.
    - ``outdated``: the hosts whose copies are not valid, whatever their own marks say.
    """

    mounts: list[list[str]]
    image: str
    hosts: list[str]
    next: list[str]
    replaces: str
    outdated: list[str]


class CopyDetails(TypedDict, total=False):
    """What a host has last seen of its copy of some data.

    - ``mount_point``, ``inode``: where it was.
    - ``restored_at``: when it began with a backup.
    - ``volume``: the name of an anonymous volume; ``is_named`` if the override mounts it by that name.
    - ``seal``: its fingerprint when it was copied or left, and the checksum of the copy, if there was one.
    - ``lineage``: the parts of the seal of each move that has led to it, or has copied it.
    - ``is_awaited``: a move has begun to copy to this host.
    - ``current_until``: the time up to which a sealed copy has all that its service has written.
    - ``has_lost_disk``: the user has given up the disk that it was on.
    """

    mount_point: str
    inode: int
    restored_at: float
    had_data: bool
    volume: str
    is_named: bool
    seal: list[str]
    lineage: list[str]
    is_awaited: bool
    current_until: float
    has_lost_disk: bool


class Deployment(TypedDict):
    """When a project was deployed, in seconds since the epoch, by whom, and from which folder."""

    time: float
    who: str
    folder: str


class VisitSettings(TypedDict):
    """What a project's files and the inventory say about visits, and a host can't see in its containers.

    - ``listed``: the fields of each `ListedVisit`.
    - ``protocols``: by service and its container's port, the `app_protocol`.
    - ``routes``: by service, the fields of each `Route`.
    - ``local_proxies``: the services that run nginx-proxy, which routes only within its host.
    """

    is_off: bool
    listed: list[list[Any]]
    protocols: dict[str, dict[str, str]]
    routes: dict[str, list[list[Any]]]
    local_proxies: list[str]


def make_empty_settings() -> VisitSettings:
    return VisitSettings(is_off=False, listed=[], protocols={}, routes={}, local_proxies=[])


class Placement(TypedDict):
    """Where a project's services belong. Each host has a copy, and the highest ``serial`` wins, then the
    last ``written``. That is 0 if a release without ``data`` has written it.

    - ``services``: their hosts, in the order in which the services start.
    - ``dependencies``: the services that start before each. Earlier releases did not write them.
    - ``jobs``: the services that need no running container.
    - ``stateful``: the services that use a named volume or a folder to which one writes. Ask `keeps_data`.
    - ``network_owners``: for each service in the network namespace of another, that one.
    - ``exclusive``: those with `order: stop-first`, which must not run beside an old copy.
    - ``fleet_socket``: those that have it in place of Docker's socket.
    - ``separate_data``: those that the inventory lists so.
    - ``divided``: those whose number of replicas is the total for all their hosts.
    - ``members``: the services of each set. The inventory has named the ``listed_members`` among those sets,
      and the ``non_members``, except for the ``told_members``, which an option has.
    - ``member_numbers``: by host, for each service with members on several. Those on the hosts in
      ``named_members`` have the names that go with their numbers.
    - ``host_names``: by service and host, the host name that its container has from a predecessor.
    - ``detour_clients``, ``detour_exceptions``: what the inventory lists under `detours`.
    - ``detoured``: the services whose detours a plan has named. Earlier releases named none.
    - ``declines_holds``, ``hold_exceptions``: what the inventory says under `holds`.
    - ``builders``: the hosts that the user has chosen for builds.
    - ``published``: by service with `build:` and no `pull_policy`, the name of the image that it has taken
      without a build, and a digest of its sources at that time.
    - ``data``: by the keys of `ProjectRecord.data`.
    - ``views``: by service and target, the key of what its files mount, and the path within that.
    - ``behind``: the hosts of each service that a run has skipped.
    - ``abandoned``: the hosts that each service has left, or was stopped on, while they were away. They may
      still run it.
    - ``held``: the services that were stopped so, and stay down until the user names them.
    """

    serial: int
    written: float
    services: dict[str, list[str]]
    dependencies: dict[str, list[str]]
    jobs: list[str]
    stateful: list[str]
    network_owners: dict[str, str]
    exclusive: list[str]
    fleet_socket: list[str]
    separate_data: list[str]
    divided: list[str]
    members: list[list[str]]
    listed_members: list[list[str]]
    non_members: list[str]
    told_members: list[str]
    member_numbers: dict[str, dict[str, int]]
    named_members: dict[str, list[str]]
    host_names: dict[str, dict[str, str]]
    detour_clients: list[str]
    detour_exceptions: list[str]
    detoured: list[str]
    declines_holds: bool
    hold_exceptions: list[str]
    builders: list[str]
    published: dict[str, list[str]]
    is_down: bool
    data: dict[str, DataPlace]
    views: dict[str, dict[str, list[str]]]
    behind: dict[str, list[str]]
    abandoned: dict[str, list[str]]
    held: list[str]
    visits: VisitSettings


def keeps_data(placement: Placement, service: str) -> bool:
    """Return whether the record has any data of a service. An image's own volumes show only after the start,
    and so only in ``data``, which the first release with `up` did not write."""
    mounts = (mount for place in placement.get("data", {}).values() for mount in place["mounts"])
    return service in placement["stateful"] or any(name == service for name, _ in mounts)


class StartOutcome(TypedDict, total=False):
    """How a service's start has ended. Once Compose has brought its containers up to date, they have a
    ``shape``. The wait ends with so many ``replicas``, or it ``was_passed_over`` because it is optional.
    Earlier builds wrote none of them.

    - ``has_old_content``: some container may still have the ``content`` or the ``inputs`` of before.
    - ``restarted_at``: when its containers were last restarted in place of a replacement.
    - ``has_listened``: its containers before this start took TCP connections.
    - ``at_work``: the ID of a container that was still at work when its time was up. The wait has
      ``given_up`` another, which was not.
    - ``has_other_code``: it has started on its data with another image, command, variable or mount than the
      release has.
    """

    shape: Shape
    replicas: int
    was_passed_over: bool
    has_old_content: bool
    restarted_at: float
    has_listened: bool
    at_work: str
    given_up: str
    has_other_code: bool


class Started(StartOutcome):
    """What a service was last started with.

    - ``settings``: a digest of what Compose compares by itself.
    - ``content``: a digest of its inline configs and secrets, which Compose does not compare.
    - ``follows``: the IDs of the containers after whose replacement it restarts.
    - ``variables``: a digest of each of its variables.
    - ``inputs``: a digest of the host's own env files that it reads, and of the images that it mounts.

    Earlier releases did not write the last two.
    """

    settings: str
    content: str
    follows: list[str]
    is_ready: bool
    variables: dict[str, str]
    inputs: str


class Rescue(TypedDict):
    """A ``volume`` with what a ``container`` of some ``image`` had written. If it ``is_due``, the next
    container of its service gets that."""

    volume: str
    container: str
    image: str
    is_due: bool


class ProjectRecord(TypedDict):
    """A host's file on a project.

    - ``host``: its own name in ``placement``.
    - ``pins``: see `get_relocated_paths`.
    - ``data``: the mark of each volume and folder, by its key; see `DataKey`.
    - ``writable``: the shipped paths that were ever mounted writable.
    - ``exposed``: the files that Compose reads, and to which a container may write.
    - ``down_variables``: the `Started.variables` of the services that `down` has removed.
    - ``outdated``: the services whose files have changed since they started.
    - ``built``: by image, a digest of its sources and its ID.
    - ``bases``: by image that was built here, the `HostImage.content` of each base at that time.
    - ``pulled``: by image, the time of the last pull.
    - ``kept_images``: by service, the image in its files, and the tag of the one that it runs instead.
    - ``own_images``: by ID, the names of the images that `up` has built or copied here.
    - ``pulled_images``: the same for those that it has pulled, and that the host did not have before.
    - ``journal``: by service whose containers are being replaced, those that stay if that is cut off.
    - ``rescues``: by service, those since its last start here.
    - ``deployed``: the last run that has started a service here.
    - ``answered``: the fields of each `Site` of the project that has answered on any host. Those of other
      projects are here while a change runs, and stay if it has broken them.
    """

    version: int
    placement: Placement
    host: str
    folder: str
    pins: dict[str, str]
    data: dict[str, str]
    details: dict[str, CopyDetails]
    writable: list[str]
    exposed: list[str]
    started: dict[str, Started]
    down_variables: dict[str, dict[str, str]]
    outdated: list[str]
    built: dict[str, list[str]]
    bases: dict[str, dict[str, str]]
    pulled: dict[str, float]
    kept_images: dict[str, list[str]]
    own_images: dict[str, list[str]]
    pulled_images: dict[str, list[str]]
    journal: dict[str, list[str]]
    rescues: dict[str, list[Rescue]]
    history: History
    deployed: Deployment
    answered: list[list[Any]]


def list_started_variables(record: ProjectRecord) -> dict[str, dict[str, str]]:
    """Return the digests of the variables with which `up` has last started each service."""
    return dict(
        record["down_variables"],
        **{
            name: last.get("variables", {})
            for name, last in record["started"].items()
            if not last["settings"].startswith(ADOPTED_SETTINGS)
        },
    )


class RecordFields(TypedDict, total=False):
    """The fields of a `ProjectRecord` that the tool sets."""

    placement: Placement
    host: str
    folder: str
    pins: dict[str, str]
    data: dict[str, str]
    details: dict[str, CopyDetails]
    started: dict[str, Started]
    down_variables: dict[str, dict[str, str]]
    kept_images: dict[str, list[str]]
    built: dict[str, list[str]]
    answered: list[list[Any]]
