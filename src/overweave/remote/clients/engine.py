"""The engine's HTTP API over a stream to its socket. It needs no TCP listener."""

from __future__ import annotations

import contextlib
import json
import re
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence

from overweave.core.command import Secret
from overweave.core.errors import EngineError, EngineSilent, UsageError
from overweave.core.image_names import listed_name, parse_image_name
from overweave.core.model import MANAGER_PORT, Archive, Host
from overweave.core.printable import one_line
from overweave.core.protocols import Json, Recorder, unrecorded
from overweave.remote.facts.images import parse_images
from overweave.remote.facts.parsing import NONSENSE, reason_of

from . import image_archive
from .http import EndlessAnswer, ErrorStatus, Http, OpenStream, Response, recorded
from .image_archive import Form

SECONDS = 120
"""How long one call may stay silent, as when an image is loaded or unpacked on a slow disk."""
READ_SECONDS = 30
"""The same for a call that only reads: the engine has its answer ready."""
OLDEST, FIRST_TO_WAIT_FOR_REMOVAL = "1.24", "1.30"
"""The versions of the API in 1.12 and 17.06."""
API_VERSION = re.compile(r"1\.[0-9]{2}")
TAR = {"Content-Type": "application/x-tar"}


class EngineApi:
    """`Engine` over a stream. The first call connects, and negotiates the API version."""

    def __init__(self, open_stream: OpenStream, host: Host, record: Recorder = unrecorded) -> None:
        self._http = Http(open_stream)
        self._host = host.name
        self._record = record
        self._version = ""
        self._lock = threading.Lock()

    @contextlib.contextmanager
    def _call(self, doing: str, *, fine: tuple[int, ...] = ()) -> Iterator[None]:
        """``fine``: statuses by which the engine says that there is nothing to do."""
        try:
            with recorded(self._record, self._host, f"engine: {doing}"):
                try:
                    yield
                except (ErrorStatus, OSError, EOFError, *NONSENSE) as e:
                    raise self._error(doing, e) from e
        except EngineError as e:
            if e.status not in fine:
                raise

    def _error(self, doing: str, cause: Exception) -> EngineError:
        match cause:
            case ErrorStatus(response=refusal):
                return EngineError(f"{doing}: {_reason(refusal)}", status=refusal.status, host=self._host)
            case EndlessAnswer():
                return EngineError(f"{doing}: the engine sends {cause}", host=self._host)
            case TimeoutError():
                return EngineSilent(
                    f"{doing}: the engine hangs: it accepted the call, but does not answer", host=self._host
                )
            case OSError() | EOFError():
                return EngineError(
                    f"{doing}: the engine does not answer",
                    host=self._host,
                    hint="see `systemctl status docker` and `journalctl -u docker` on the host",
                )
        return EngineError(f"{doing}: the engine's answer can't be read: {reason_of(cause)}", host=self._host)

    def _api_version(self) -> str:
        with self._lock:
            if not self._version:
                version = ""
                # Since 1.13 a ping has the version, too. For /version the engine starts programs.
                with contextlib.suppress(ErrorStatus):
                    version = self._http.request("GET", "/_ping", seconds=READ_SECONDS).headers["Api-Version"]
                if not API_VERSION.fullmatch(version or ""):
                    version = self._http.request("GET", "/version", seconds=READ_SECONDS).json()["ApiVersion"]
                if not API_VERSION.fullmatch(version) or version < OLDEST:
                    raise EngineError(
                        f"the engine has the API version {one_line(version, 20)}, and not {OLDEST} or later",
                        host=self._host,
                    )
                self._version = version
            return self._version

    def _send(
        self,
        method: str,
        path: str,
        body: Json = None,
        *,
        headers: Mapping[str, str] | None = None,
        seconds: float | None = SECONDS,
        **query: Json,
    ) -> Response:
        if "" in path.split("/")[1:]:
            # The engine would take the path for that of a list.
            raise ValueError(f"{path} lacks a name")
        path = f"/v{self._api_version()}{path}"
        return self._http.request(method, path, query, body, headers=headers, seconds=seconds)

    def _get(self, path: str, **query: Json) -> Json:
        return self._send("GET", path, seconds=READ_SECONDS, **query).json()

    def _inspect(self, doing: str, path: str) -> Json:
        with self._call(doing):
            return self._get(path)

    def _list(self, what: str, path: str, **query: Json) -> list[Json]:
        with self._call(f"listing {what}"):
            return list(self._get(path, **query))

    def _post(self, doing: str, path: str, body: Json = None, **query: Json) -> None:
        with self._call(doing):
            self._send("POST", path, body, **query)

    def _remove(self, what: str, path: str, fine: tuple[int, ...] = (), **query: Json) -> None:
        with self._call(f"removing {what}", fine=fine):
            self._send("DELETE", path, **query)

    def version(self) -> Json:
        return self._inspect("reading the engine's version", "/version")

    def info(self) -> Json:
        return self._inspect("reading the engine's state", "/info")

    def networks(self) -> list[Json]:
        return self._list("networks", "/networks")

    def network(self, name: str) -> Json:
        return self._inspect(f"inspecting network {name}", f"/networks/{name}")

    def containers(self) -> list[Json]:
        return self._list("containers", "/containers/json", all=1)

    def container(self, name: str) -> Json:
        return self._inspect(f"inspecting container {name}", f"/containers/{name}/json")

    def images(self) -> list[Json]:
        return self._list("images", "/images/json")

    def volumes(self) -> list[Json]:
        with self._call("listing volumes"):
            return list(self._get("/volumes")["Volumes"] or [])

    def hang_up(self) -> None:
        self._http.hang_up()

    def load_image(self, image: str, archive: Archive, sent: Callable[[int, int], None]) -> None:
        form = image_archive.verify(image, archive)
        doing = f"loading image {image}"
        with self._call(doing):
            architecture = self._get("/version")["Arch"] if form is Form.LAYOUT else ""
            data = image_archive.chunks(image, archive, form, architecture, sent)
            if form is Form.TREE:
                name, changes = parse_image_name(image), image_archive.metadata(archive)
                query: Json = {
                    "fromSrc": "-",
                    "repo": name.repository,
                    "tag": name.version,
                    "changes": changes,
                }
                answer = self._send("POST", "/images/create", data, headers=TAR, seconds=None, **query)
            else:
                answer = self._send("POST", "/images/load", data, headers=TAR, quiet=1)
            self._check(doing, answer)
        if not self._has(image):
            raise image_archive.holds_another(image, archive)

    def pull_image(self, image: str) -> None:
        name = parse_image_name(image)
        doing = f"pulling image {image}"
        query: Json = {"fromImage": name.repository, "tag": name.version}
        with self._call(doing):
            login = _registry_login(name.repository)
            self._check(doing, self._send("POST", "/images/create", headers=login, seconds=None, **query))
        if not self._has(image):
            raise EngineError(
                f"{doing}: it ended without an error, but the engine does not list the image", host=self._host
            )

    def _check(self, doing: str, answer: Response) -> None:
        """Read what an engine reported while it worked. Its status is 200 by then, so an error comes as one
        of these reports."""
        for report in map(json.loads, filter(bytes.strip, answer.body.splitlines())):
            if "error" in report:
                raise EngineError(f"{doing}: {one_line(report['error'])}", host=self._host)

    def _has(self, image: str) -> bool:
        return listed_name(image) in parse_images(self.images())

    def remove_image(self, image: str) -> None:
        self._remove(f"image {image}", f"/images/{image}")

    def create_container(self, name: str, spec: Mapping[str, Json]) -> str:
        with self._call(f"creating container {name}"):
            return str(self._send("POST", "/containers/create", dict(spec), name=name).json()["Id"])

    def start_container(self, name: str) -> None:
        self._post(f"starting container {name}", f"/containers/{name}/start")

    def stop_container(self, name: str) -> None:
        self._post(f"stopping container {name}", f"/containers/{name}/stop")

    def remove_container(self, name: str) -> None:
        # 409: "removal of container … is already in progress", which ends the same way.
        self._remove(f"container {name}", f"/containers/{name}", (404, 409), v=1, force=1)

    def end_container(self, name: str) -> None:
        # 409: it was created, but never started.
        with self._call(f"ending container {name}", fine=(404, 409)):
            if self._api_version() >= FIRST_TO_WAIT_FOR_REMOVAL:
                self._send("POST", f"/containers/{name}/kill")
                self._send("POST", f"/containers/{name}/wait", seconds=None, condition="removed")
                return
        self.remove_container(name)

    def create_network(self, spec: Mapping[str, Json]) -> str:
        with self._call(f"creating network {spec['Name']}"):
            return str(self._send("POST", "/networks/create", dict(spec)).json()["Id"])

    def remove_network(self, name: str) -> None:
        self._remove(f"network {name}", f"/networks/{name}")

    def disconnect(self, network: str, endpoint: str) -> None:
        body = {"Container": endpoint, "Force": True}
        self._post(
            f"disconnecting {endpoint} from network {network}", f"/networks/{network}/disconnect", body
        )

    def connect(self, network: str, container: str, settings: Mapping[str, Json]) -> None:
        body = {"Container": container, "EndpointConfig": dict(settings)}
        self._post(f"connecting {container} to network {network}", f"/networks/{network}/connect", body)

    def remove_volume(self, name: str) -> None:
        self._remove(f"volume {name}", f"/volumes/{name}")

    def nodes(self) -> list[Json]:
        return self._list("the swarm's nodes", "/nodes")

    def cluster(self) -> Json:
        with self._call("inspecting the swarm"):
            return {key: value for key, value in self._get("/swarm").items() if key != "JoinTokens"}

    def services(self) -> list[Json]:
        return self._list("services", "/services")

    def service(self, id_: str) -> Json:
        return self._inspect(f"inspecting service {id_}", f"/services/{id_}")

    def tasks(self, service: str = "") -> list[Json]:
        if service:
            return self._list(f"the tasks of service {service}", "/tasks", filters=_running(service=service))
        return self._list("tasks", "/tasks", filters=_running())

    def secrets(self) -> list[Json]:
        return self._list("secrets", "/secrets")

    def configs(self) -> list[Json]:
        # 404: engines before 17.06 have none.
        with self._call("listing configs", fine=(404,)):
            return list(self._get("/configs"))
        return []

    def joined(self) -> list[Json]:
        try:
            filters = _running(runtime="attachment")
            return self._list("containers on the swarm's networks", "/tasks", filters=filters)
        except EngineError as e:
            # Engines before 17.06 don't know this filter.
            if "nvalid filter" not in e.message:
                raise
            return []

    def init_swarm(self, address: str, *, port: int, pool: str = "") -> None:
        # Engines before 19.03 ignore the port, and those before 18.09 the pool. Preflight refuses them.
        body = _node_at(address) | {"DataPathPort": port}
        if pool:
            body |= {"DefaultAddrPool": [pool], "SubnetSize": 24}
        self._post("creating a swarm", "/swarm/init", body)

    def take_over_swarm(self, address: str, *, port: int = MANAGER_PORT, data_path: str = "") -> None:
        body = _node_at(address, port, data_path) | {"ForceNewCluster": True}
        self._post("taking over the swarm", "/swarm/init", body)

    def join_token(self, *, manager: bool) -> Secret:
        with self._call("reading the join token"):
            return Secret(self._get("/swarm")["JoinTokens"]["Manager" if manager else "Worker"])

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
        joining = {"Availability": availability, "RemoteAddrs": list(remotes), "JoinToken": token.reveal()}
        self._post("joining the swarm", "/swarm/join", _node_at(address, port, data_path) | joining)

    def leave_swarm(self) -> None:
        # "This node is not part of a swarm" is 406 in old engines, and 503 in later ones.
        with self._call("leaving the swarm", fine=(406, 503)):
            self._send("POST", "/swarm/leave", force=1)

    def change_node(self, node: str, version: int, spec: Mapping[str, Json]) -> None:
        self._post(f"changing the node {node}", f"/nodes/{node}/update", dict(spec), version=version)

    def remove_node(self, node: str) -> None:
        self._remove(f"the node {node}", f"/nodes/{node}", (404,), force=1)

    def change_cluster(
        self, version: int, spec: Mapping[str, Json], *, join_tokens: bool = False, unlock_key: bool = False
    ) -> None:
        wanted = {
            "rotateWorkerToken": join_tokens,
            "rotateManagerToken": join_tokens,
            "rotateManagerUnlockKey": unlock_key,
        }
        rotated = {name: "true" for name, on in wanted.items() if on}
        self._post("changing the swarm", "/swarm/update", dict(spec), version=version, **rotated)

    def unlock_key(self) -> Secret:
        with self._call("reading the unlock key"):
            return Secret(self._get("/swarm/unlockkey")["UnlockKey"])

    def unlock_swarm(self, key: Secret) -> None:
        self._post("unlocking the swarm", "/swarm/unlock", {"UnlockKey": key.reveal()})

    def create_service(self, spec: Mapping[str, Json]) -> str:
        with self._call(f"creating service {spec['Name']}"):
            return str(self._send("POST", "/services/create", dict(spec)).json()["ID"])

    def remove_service(self, id_: str) -> None:
        self._remove(f"service {id_}", f"/services/{id_}", (404,))


def _reason(refusal: Response) -> str:
    try:
        return one_line(refusal.json()["message"])
    except NONSENSE:
        return one_line(refusal.text or f"status {refusal.status}")


def _running(**filters: str) -> str:
    """The filter for tasks that are supposed to run."""
    return json.dumps({name: [value] for name, value in (filters | {"desired-state": "running"}).items()})


def _registry_login(repository: str) -> dict[str, str]:
    """The header with the operator's own login to an image's registry, as `docker login` has stored it."""
    # Here, and not above: it takes 0.1 s, and few runs pull an image.
    from docker import auth, credentials, errors, utils

    try:
        login = auth.load_config().resolve_authconfig(auth.resolve_repository_name(repository)[0])
    except (errors.DockerException, credentials.StoreError) as e:
        # It is the same for all hosts, so it is reported once.
        raise UsageError(
            f"{utils.config.find_config_file()}: {one_line(e.__cause__ or e)}",
            host="this machine",
            hint="correct that file: its `auths`, `credsStore` and `credHelpers` are for registries",
        ) from e
    return {"X-Registry-Auth": auth.encode_header(login).decode()} if login else {}


def _node_at(address: str, port: int = MANAGER_PORT, data_path: str = "") -> dict[str, Json]:
    return {"ListenAddr": f"0.0.0.0:{port}", "AdvertiseAddr": address, "DataPathAddr": data_path or address}
