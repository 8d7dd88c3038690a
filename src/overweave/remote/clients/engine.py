"""The engine API through the docker SDK, over a stream to the engine's socket. It needs no TCP listener."""

from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING
from urllib.parse import quote

from overweave.core.command import Secret
from overweave.core.errors import EngineError, EngineSilent
from overweave.core.image_names import normalise_image_name, parse_image_name
from overweave.core.model import MANAGER_PORT, Host, ImageArchive
from overweave.core.names import may_begin_an_id
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Json, Recorder, discard_record
from overweave.remote.facts.base.parsing import get_nested, get_text_at, require_list
from overweave.remote.facts.docker.engine import parse_images

from . import image_archive
from .calls import OpenStream, record_api_call
from .image_archive import ArchiveFormat

if TYPE_CHECKING:
    from .engine_sdk import DockerStreamClient

FIRST_TO_WAIT_FOR_REMOVAL = FIRST_TO_ASK_REGISTRIES = "1.30"
"""The version of the API in 17.06."""
_ATTACHMENTS = {"runtime": ["attachment"], "desired-state": ["running"]}
PATHS = {
    "info": "/info",
    "containers": "/containers/json?all=1",
    "images": "/images/json",
    "volumes": "/volumes",
    "networks": "/networks",
    "nodes": "/nodes",
    "cluster": "/swarm",
    "services": "/services",
    "secrets": "/secrets",
    "configs": "/configs",
    "joined": f"/tasks?filters={quote(json.dumps(_ATTACHMENTS))}",
}
"""The path of each method that `EngineApi.read_ahead` takes."""


def _locate_container(name: str) -> str:
    return f"/containers/{quote(name, safe='')}/json"


class EngineApi:
    """A client of the Docker Engine API over a stream. The first call connects, and negotiates the API
    version. With ``is_dry_run``, it only reads."""

    def __init__(
        self,
        open_stream: OpenStream,
        host: Host,
        record: Recorder = discard_record,
        *,
        is_dry_run: bool = False,
    ) -> None:
        self._is_dry_run = is_dry_run
        self._open_stream = open_stream
        self._host = host
        self._record = record
        self._client: DockerStreamClient | None = None
        self._lock = threading.Lock()
        self._own = threading.local()

    @contextlib.contextmanager
    def read_ahead(self, *methods: str, containers: Sequence[str] = ()) -> Iterator[None]:
        """Send the requests of these methods together, if the block calls them in this order, and then
        inspects the ``containers``."""
        from .pipeline import Pipeline

        paths = (*(PATHS[method] for method in methods), *map(_locate_container, containers))
        with contextlib.closing(Pipeline(paths)) as self._own.pipeline:
            yield

    def _read(self, client: DockerStreamClient, method: str) -> Json:
        return client.get_json(PATHS[method], getattr(self._own, "pipeline", None))

    @contextlib.contextmanager
    def _api_call(self, doing: str, *, fine: tuple[int, ...] = ()) -> Iterator[DockerStreamClient]:
        """Yield the SDK's client, log the block as one API call described by ``doing``, and translate the
        SDK's errors into ours.

        HTTP error statuses in ``fine`` are ignored: by them the engine says that there is nothing to do.
        """
        # Here, and not above: the SDK takes 0.1 s to load, in which the hosts can answer other questions.
        from .engine_sdk import DockerStreamClient, translate_sdk_errors

        host = self._host.name
        try:
            with record_api_call(self._record, host, f"engine: {doing}"), translate_sdk_errors(doing, host):
                with self._lock:
                    self._client = self._client or DockerStreamClient(
                        self._open_stream, is_dry_run=self._is_dry_run
                    )
                yield self._client
        except EngineError as e:
            if e.status not in fine:
                raise

    def version(self) -> Json:
        with self._api_call("reading the engine's version") as client:
            return client.version()

    def info(self) -> Json:
        """Return the engine's system information, as `docker info` does."""
        with self._api_call("reading the engine's state") as client:
            return self._read(client, "info")

    def networks(self) -> list[Json]:
        with self._api_call("listing networks") as client:
            return list(self._read(client, "networks"))

    def network(self, name: str, *, verbose: bool = False) -> Json:
        """Inspect a network. ``verbose`` adds its services and tasks on all swarm nodes."""
        with self._api_call(doing := f"inspecting network {name}") as client:
            self._require_exact_name(client, name, doing)
            return client.inspect_network(name, verbose=verbose or None)

    def _require_exact_name(self, client: DockerStreamClient, name: str, doing: str) -> None:
        """Raise as for a missing network, where the engine might take another one by its ID."""
        if may_begin_an_id(name) and all(found["Name"] != name for found in self._read(client, "networks")):
            raise EngineError(f"{doing}: network {name} not found", host=self._host.name, status=404)

    def containers(self) -> list[Json]:
        """List all containers, including stopped ones."""
        with self._api_call("listing containers") as client:
            return list(self._read(client, "containers"))

    def container(self, name: str) -> Json:
        """Inspect a container by its name or ID."""
        with self._api_call(f"inspecting container {name}") as client:
            pipeline = getattr(self._own, "pipeline", None)
            if pipeline and pipeline.is_next(path := _locate_container(name)):
                return client.get_json(path, pipeline)
            return client.inspect_container(name)

    def images(self) -> list[Json]:
        with self._api_call("listing images") as client:
            return list(self._read(client, "images"))

    def find_in_registry(self, image: str) -> frozenset[str]:
        """Return the architectures for which the image's registry has it; none if that is unknown."""
        action = f"pulling image {image}"
        try:
            with self._api_call(action) as client:
                if not client.supports_api_version(FIRST_TO_ASK_REGISTRIES):
                    return frozenset()
                platforms = require_list(
                    get_nested(client.find_in_registry(normalise_image_name(image)), "Platforms")
                )
                # buildx notes under "unknown" how it built the image.
                return frozenset(to_safe_line(get_text_at(p, "architecture"), 20) for p in platforms) - {
                    "",
                    "unknown",
                }
        except EngineSilent as e:
            raise EngineError(f"{action}: its registry does not answer", host=self._host.name) from e

    def volumes(self) -> list[Json]:
        with self._api_call("listing volumes") as client:
            return list(self._read(client, "volumes")["Volumes"] or [])

    def hang_up(self) -> None:
        """Close all connections to the engine. The next call opens a new one."""
        if self._client:
            self._client.hang_up()

    def load_image(self, image: str, archive: ImageArchive, sent: Callable[[int, int], None]) -> None:
        """Upload an image from a local archive into the engine. ``sent`` is called with the bytes sent so far
        and the total."""
        form = image_archive.verify_archive(image, archive)
        action = f"loading image {image}"
        with self._api_call(action) as client:
            architecture = client.version()["Arch"] if form is ArchiveFormat.LAYOUT else ""
            data = image_archive.stream_archive(image, archive, form, architecture, sent)
            if form is ArchiveFormat.TREE:
                name = parse_image_name(image)
                metadata = image_archive.format_import_instructions(archive)
                answer = client.import_image_from_data(data, name.repository, name.version, metadata)
                self._raise_on_stream_error(action, map(json.loads, answer.splitlines()))
            else:
                self._raise_on_stream_error(action, client.load_image(data, quiet=True))
        if not self._has_image(image):
            raise image_archive.make_missing_image_error(image, archive)

    def pull_image(self, image: str) -> None:
        name = parse_image_name(image)
        action = f"pulling image {image}"
        with self._api_call(action) as client:
            self._raise_on_stream_error(
                action, client.pull(name.repository, name.version, stream=True, decode=True)
            )
        if not self._has_image(image):
            raise EngineError(
                f"{action}: it ended without an error, but the engine does not list the image",
                host=self._host.name,
            )

    def _raise_on_stream_error(self, action: str, messages: Iterable[Json]) -> None:
        """Read an engine's stream of progress messages, and raise `EngineError` if one is an error.

        The HTTP status is already 200 by then, so errors can only come this way.
        """
        for message in messages:
            # API 1.48 has deprecated "error".
            if "errorDetail" in message or "error" in message:
                reason = get_nested(message, "errorDetail", "message") or message.get("error") or "it failed"
                raise EngineError(f"{action}: {to_safe_line(reason)}", host=self._host.name)

    def _has_image(self, image: str) -> bool:
        return normalise_image_name(image) in parse_images(self.images())

    def remove_image(self, image: str) -> None:
        with self._api_call(f"removing image {image}") as client:
            client.remove_image(image)

    def create_container(self, name: str, spec: Mapping[str, Json]) -> str:
        with self._api_call(f"creating container {name}") as client:
            return str(client.send_json("/containers/create", spec, name=name)["Id"])

    def start_container(self, name: str) -> None:
        with self._api_call(f"starting container {name}") as client:
            client.start(name)

    def stop_container(self, name: str) -> None:
        with self._api_call(f"stopping container {name}") as client:
            client.end_gracefully(name, "stop")

    def restart_container(self, name: str) -> None:
        with self._api_call(f"restarting container {name}") as client:
            client.end_gracefully(name, "restart")

    def remove_container(self, name: str, *, keeps_volumes: bool = False) -> None:
        # 409: "removal of container … is already in progress", which ends the same way.
        with self._api_call(f"removing container {name}", fine=(404, 409)) as client:
            client.remove_container(name, force=True, v=not keeps_volumes)

    def end_container(self, name: str) -> None:
        """Kill a container that was created with auto-remove, and wait until it is gone."""
        try:
            with self._api_call(f"ending container {name}", fine=(404,)) as client:
                if client.supports_api_version(FIRST_TO_WAIT_FOR_REMOVAL):
                    client.kill(name)
                    client.wait(name, condition="removed")
                    return
        except EngineError as e:
            if e.status != 409:  # it was created, but never started
                raise
        self.remove_container(name)

    def create_network(self, spec: Mapping[str, Json]) -> str:
        with self._api_call(f"creating network {spec['Name']}") as client:
            return str(client.send_json("/networks/create", spec)["Id"])

    def remove_network(self, name: str) -> None:
        with self._api_call(doing := f"removing network {name}") as client:
            self._require_exact_name(client, name, doing)
            client.remove_network(name)

    def disconnect(self, network: str, endpoint: str) -> None:
        """Force a container or a stale endpoint off a network."""
        with self._api_call(f"disconnecting {endpoint} from network {network}") as client:
            client.disconnect_container_from_network(endpoint, network, force=True)

    def connect(self, network: str, container: str, settings: Mapping[str, Json]) -> None:
        """Attach a container to a network, with ``settings`` as its endpoint configuration."""
        with self._api_call(f"connecting {container} to network {network}") as client:
            body = {"Container": container, "EndpointConfig": dict(settings)}
            client.send_json(f"/networks/{network}/connect", body)

    def remove_volume(self, name: str) -> None:
        with self._api_call(f"removing volume {name}") as client:
            client.remove_volume(name)

    def nodes(self) -> list[Json]:
        """List the swarm's nodes."""
        with self._api_call("listing the swarm's nodes") as client:
            return list(self._read(client, "nodes"))

    def cluster(self) -> Json:
        """Inspect the swarm, and return the result without the join tokens."""
        with self._api_call("inspecting the swarm") as client:
            return {key: value for key, value in self._read(client, "cluster").items() if key != "JoinTokens"}

    def services(self) -> list[Json]:
        with self._api_call("listing services") as client:
            return list(self._read(client, "services"))

    def service(self, id_: str) -> Json:
        """Inspect a swarm service."""
        with self._api_call(f"inspecting service {id_}") as client:
            return client.inspect_service(id_)

    def tasks(self, service: str = "") -> list[Json]:
        """List the swarm's tasks that should be running, of one service or of all."""
        with self._api_call(
            f"listing the tasks of service {service}" if service else "listing tasks"
        ) as client:
            service_filter = {"service": service} if service else {}
            return list(client.tasks(filters={**service_filter, "desired-state": "running"}))

    def secrets(self) -> list[Json]:
        with self._api_call("listing secrets") as client:
            return list(self._read(client, "secrets"))

    def configs(self) -> list[Json]:
        """List the swarm's config objects."""
        # 404: engines before 17.06 have none.
        with self._api_call("listing configs", fine=(404,)) as client:
            return list(self._read(client, "configs"))
        return []

    def joined(self) -> list[Json]:
        """List the swarm's attachment tasks, which stand for plain containers on its networks."""
        try:
            with self._api_call("listing containers on the swarm's networks") as client:
                return list(self._read(client, "joined"))
        except EngineError as e:
            # Engines before 17.06 don't know this filter.
            if "nvalid filter" not in e.message:
                raise
            return []

    def init_swarm(self, address: str, *, port: int, pool: str = "") -> None:
        """Create a swarm that advertises ``address``. ``port`` is VXLAN's UDP port, and ``pool`` the address
        range for overlay subnets."""
        body = _build_node_address_fields(address)
        # Engines before 19.03 ignore the port, and those before 18.09 the pool. Preflight refuses them.
        body["DataPathPort"] = port
        if pool:
            body |= {"DefaultAddrPool": [pool], "SubnetSize": 24}
        with self._api_call("creating a swarm") as client:
            client.send_json("/swarm/init", body)

    def take_over_swarm(self, address: str, *, port: int = MANAGER_PORT, data_path: str = "") -> None:
        """Make this manager the only one of its swarm, as `docker swarm init --force-new-cluster` does.

        The node advertises ``address``, listens on ``port``, and receives VXLAN at ``data_path`` (by
        default ``address``).
        """
        body = _build_node_address_fields(address, port, data_path)
        with self._api_call("taking over the swarm") as client:
            client.send_json("/swarm/init", body | {"ForceNewCluster": True})

    def join_token(self, *, manager: bool) -> Secret:
        with self._api_call("reading the join token") as client:
            return Secret(client.inspect_swarm()["JoinTokens"]["Manager" if manager else "Worker"])

    def join_swarm(
        self,
        address: str,
        remotes: Sequence[str],
        token: Secret,
        *,
        port: int = MANAGER_PORT,
        data_path: str = "",
        availability: str = "",
    ) -> None:
        """Join a swarm through the managers at ``remotes``, as `docker swarm join` does.

        The node advertises ``address``, listens on ``port``, and receives VXLAN at ``data_path`` (by
        default ``address``).
        """
        body = {
            **_build_node_address_fields(address, port, data_path),
            "Availability": availability,
            "RemoteAddrs": list(remotes),
            "JoinToken": token.reveal(),
        }
        with self._api_call("joining the swarm") as client:
            client.send_json("/swarm/join", body)

    def leave_swarm(self) -> None:
        # 503: "This node is not part of a swarm".
        with self._api_call("leaving the swarm", fine=(503,)) as client:
            client.leave_swarm(force=True)

    def change_node(self, node: str, version: int, spec: Mapping[str, Json]) -> None:
        """Replace a swarm node's specification. ``version`` is the node object's current version index."""
        with self._api_call(f"changing the node {node}") as client:
            client.send_json(f"/nodes/{node}/update", spec, version=version)

    def remove_node(self, node: str) -> None:
        with self._api_call(f"removing the node {node}", fine=(404,)) as client:
            client.remove_node(node, force=True)

    def change_cluster(
        self, version: int, spec: Mapping[str, Json], *, join_tokens: bool = False, unlock_key: bool = False
    ) -> None:
        """Update the swarm's specification, and rotate its join tokens or its unlock key if asked to."""
        wanted = {
            "rotateWorkerToken": join_tokens,
            "rotateManagerToken": join_tokens,
            "rotateManagerUnlockKey": unlock_key,
        }
        rotated = {name: "true" for name, on in wanted.items() if on}
        with self._api_call("changing the swarm") as client:
            client.send_json("/swarm/update", spec, version=version, **rotated)

    def unlock_key(self) -> Secret:
        """Return the key that unlocks the swarm's managers."""
        with self._api_call("reading the unlock key") as client:
            return Secret(client.get_unlock_key()["UnlockKey"])

    def unlock_swarm(self, key: Secret) -> None:
        with self._api_call("unlocking the swarm") as client:
            client.send_json("/swarm/unlock", {"UnlockKey": key.reveal()})

    def create_service(self, spec: Mapping[str, Json]) -> str:
        with self._api_call(f"creating service {spec['Name']}") as client:
            return str(client.send_json("/services/create", spec)["ID"])

    def remove_service(self, id_: str) -> None:
        with self._api_call(f"removing service {id_}", fine=(404,)) as client:
            client.remove_service(id_)


def _build_node_address_fields(
    address: str, port: int = MANAGER_PORT, data_path: str = ""
) -> dict[str, Json]:
    """Return the address fields of a request that creates or joins a swarm."""
    return {"ListenAddr": f"0.0.0.0:{port}", "AdvertiseAddr": address, "DataPathAddr": data_path or address}
