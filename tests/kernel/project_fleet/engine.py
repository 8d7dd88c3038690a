"""A stateful stand-in for a host's Docker: containers are entries, and volumes are real folders.

tests/contract/test_compose_engine.py holds it to the real one. What it does not implement raises
`NotImplementedError`.
"""

from __future__ import annotations

import hashlib
import io
import os
import shutil
import tarfile
import time
from dataclasses import replace
from pathlib import Path

from tests.kernel.project_fleet.compose import run_compose
from tests.kernel.project_fleet.compose_files import DockerError
from tests.kernel.project_fleet.containers import EXEC_OPTIONS, PAST, SETTLED_SECONDS, STATE_FOLDER, Container
from tests.kernel.project_fleet.networks import Endpoint, Network
from tests.kernel.project_fleet.options import parse_options
from tests.kernel.project_fleet.sandbox import Sandbox

DOCKER_ROOT = "/srv/docker"
VOLUMES = {"-volume": ("da7a", "/data"), "-inner": ("1aae", "/data/inner"), "-state": ("57a7", "/state")}
"""By the end of an image's name: the end of its ID, by which it keeps its volume under any tag, and that."""
OPTIONS = {
    "container inspect": "--format=",
    "events": "--since= --until= --filter= --format=",
    "exec": f"{EXEC_OPTIONS} --env-file=",
    "inspect": "--type= --format=|-f=",
    "load": "--quiet",
    "logs": "--tail=",
    "pull": "--platform=",
    "rm": "--force|-f --volumes|-v",
    "rmi": "--no-prune",
    "run": "--detach --name= --label= --network= --ip= --ip6= --entrypoint= --restart= --stop-signal= "
    "--log-driver= --rm --network-alias=",
    "stop": "--timeout=|-t=",
    "system prune": "--all|-a --force|-f",
    "volume create": "--label=",
}


def complete_tag(tag):
    first, has_folder, _ = tag.partition("/")
    prefix = "docker.io/library/" if not has_folder else "" if {".", ":"} & {*first} else "docker.io/"
    return prefix + (tag if ":" in tag.rpartition("/")[2] else f"{tag}:latest")


class Engine:
    """``root`` leads into the host's file system. ``on_start`` is called with each container that starts,
    while it runs; `Container` says how one fails, or ends. ``on_command`` gets the words of each command
    before it is run, and may raise `DockerError`. ``on_inspect`` gets each container that is inspected.
    ``on_replace`` gets one that Compose is about to stop for its successor, and may raise `DockerError`.
    ``on_get`` gets the path of each GET to the API, before it is answered.

    `VOLUMES` has the images that declare one. Any image can be pulled, unless the
    engine ``fails_to_pull``. Containers get addresses only in the ``networks`` that a test has added.
    There, one with `LISTENS=PORT` in its environment does so, and answers HTTP with its `STATUS`.
    """

    def __init__(self, name: str, root: Path):
        self.name, self.root, self.on_start = name, root, lambda container: None
        self.on_command = self.on_get = lambda asked: None
        self.on_inspect = self.on_replace = lambda container: None
        self.containers: list[Container] = []
        self.volumes: dict[str, dict] = {}
        self.images: dict[str, str] = {}
        self.networks: dict[str, Network] = {}
        self.fails_to_start = self.fails_to_pull = False
        self._count, self._loaded = 0, set()
        self._digests: dict[str, set[str]] = {}

    @property
    def stored(self):
        """The IDs of all images."""
        return {*self.images.values(), *self._loaded, *(c.image_id for c in self.containers)}

    def locate(self, path) -> Path:
        return Path(f"{self.root}{path}")

    def make_id(self):
        self._count += 1
        return hashlib.sha256(f"{self.name} {self._count}".encode()).hexdigest()

    def answer(self, path):
        """Return the answer of the API to a GET; None for a 404."""
        self.on_get(path)
        route, _, query = path.partition("?")
        match route.split("/")[1:]:
            case ["containers", "json"] if query in ("", "all=1"):
                return [self._describe(c) for c in reversed(self.containers) if c.is_running or query]
            case ["containers", key, "json"]:
                return next((self._inspect(c) for c in self.containers if key in (c.id, c.name)), None)
            case ["containers", key, "changes"]:
                return next((c.list_changes() for c in self.containers if c.id == key), None)
            case ["containers", _, "archive"]:
                return None  # A container has no files of its own.
            case ["volumes"]:
                return {"Volumes": list(self.volumes.values())}
            case ["volumes", name]:
                return self.volumes.get(name)
            case ["images", "json"]:
                return [{"Id": key, "RepoTags": self._list_tags(key)} for key in sorted(self.stored)]
            case ["images", *name, "json"]:
                key = self.find_image("/".join(name))
                config = {"Volumes": {target: {} for target in self.list_image_volumes(key)} or None}
                fields = {"Id": key, "RootFS": {"Layers": [key]}, "Config": config, "Architecture": "amd64"}
                names = {"RepoTags": self._list_tags(key), "RepoDigests": sorted(self._digests.get(key, ()))}
                return fields | names if key else None
            case ["networks"]:
                return [network.describe(self.name) for network in self.networks.values()]
            case ["networks", key]:
                return next(
                    (n.describe(self.name) for n in self.networks.values() if key in (n.name, n.id)), None
                )
            case ["info"]:
                return {"DockerRootDir": DOCKER_ROOT}
        raise NotImplementedError(path)

    def post(self, path, body):
        """Carry out a POST to the API. Raises `DockerError`."""
        _, kind, name, action = path.split("/")
        container = self.find_container(body["Container"])
        if kind != "networks" or container.is_running:
            raise NotImplementedError(path)
        self.on_command(("network", action, name, container.id))
        if action == "disconnect":
            if name not in container.endpoints:
                raise DockerError(f"container {container.id} is not connected to the network {name}")
            container.endpoints = {key: own for key, own in container.endpoints.items() if key != name}
        elif action == "connect" and name not in container.endpoints:
            settings = body["EndpointConfig"]
            asked = {key: value for key, value in (settings.get("IPAMConfig") or {}).items() if value}
            self.networks[name].check_addresses(asked)
            container.endpoints = container.endpoints | {name: Endpoint(settings.get("Aliases") or [], asked)}
        else:
            raise NotImplementedError(path)

    def put(self, path, archive):
        """Unpack an archive in a container, as a PUT to the API does. Raises `DockerError`."""
        _, kind, key, action = path.split("/", 3)
        if (kind, action) != ("containers", "archive?path=/"):
            raise NotImplementedError(path)
        self.on_command(("cp", key))
        container = self.find_container(key)
        with tarfile.open(fileobj=io.BytesIO(archive)) as members:
            for member in members:
                name = os.path.normpath(f"/{member.name}")
                if member.isfile():
                    container.written[name] = members.extractfile(member).read().decode()
                elif member.islnk() and member.linkname == member.name:
                    container.deleted.add(name)
                    raise DockerError(f"link {name} {name}: no such file or directory")

    def _inspect(self, container):
        self.on_inspect(container)
        return container.inspect()

    def _describe(self, container):
        has_tag = self.find_image(container.config["image"]) == container.image_id
        return container.describe() | ({} if has_tag else {"Image": container.image_id})

    def run(self, folder, *words, environment=None) -> str:
        """Run a command of `docker`, and return its output or a `Script`. Raises `DockerError`."""
        self.on_command(words)
        if words[0] == "compose":
            return run_compose(self, folder, words[1:], environment or {})
        if words[0] == "network" and words[-2] in self.networks:
            return self._rewire_running(words[1], *parse_options(words[2:], "--alias="))
        if words[0] in ("version", "info", "network"):
            return ""  # A rollback only asks whether the engine answers, and finds no network to remove.
        verb = " ".join(
            words[: (length := 2 if words[0] in ("volume", "system", "buildx", "container") else 1)]
        )
        options, names = parse_options(words[length:], OPTIONS.get(verb, ""))
        match [verb, *names]:
            case ["start", _, *_]:
                for container in map(self.find_container, names):
                    self.start_container(container)
            case ["run", image, *command] if "detach" in options:
                return self._run_container(image, command, options)
            case ["stop", _, *_]:
                for container in map(self.find_container, names):
                    container.is_running = False
            case ["rm", _, *_]:
                ids = names if "force" in options else [self.find_container(name).id for name in names]
                self.remove_containers(ids, volumes="volumes" in options, force="force" in options)
            case ["container inspect" | "inspect", name]:
                state = self.find_container(name).state
                return state if options["format"] == ["{{.State.Status}}"] else ""
            case ["rename", key, name] if name == self.find_container(key).final_name:
                container = self.find_container(key)
                container.is_renamed, container.given_name = True, ""
            case ["rename", key, name]:
                self.find_container(key).given_name = name
            case ["export", name]:
                return self.find_container(name).export()
            case ["logs", name]:
                return self.find_container(name).log
            case ["events"] if options["filter"][1:] == ["event=die"]:
                container = self.find_container(options["filter"][0].removeprefix("container="))
                return "".join(f"{code}\n" for code in container.restart_codes)
            case ["exec", name, *command]:
                if not (container := self.find_container(name)).is_running:
                    raise DockerError(f"container {name} is not running")
                for file in options.get("env-file", ()):
                    options.setdefault("env", []).extend(self.locate(file).read_text().splitlines())
                return container.make_script(command, options, environment or {})
            case ["volume create", name]:
                self.create_volume(name, dict(label.split("=", 1) for label in options.get("label", ())))
            case ["volume rm", _, *_]:
                for name in names:
                    self.remove_volume(name)
            case ["system prune"] if options.keys() == {"all", "force"}:
                self.prune()
            case ["buildx version"]:
                raise DockerError("unknown command: docker buildx")
            case _:
                return self._run_on_images(verb, names)
        return ""

    def _rewire_running(self, verb, options, names):
        """Disconnect or connect a container that runs. It keeps its namespace."""
        network, container = self.networks[names[0]], self.find_container(names[1])
        is_connected = network.name in container.endpoints
        if not container.is_running or verb != ("disconnect" if is_connected else "connect"):
            raise NotImplementedError((verb, *names))
        if is_connected:
            container.endpoints = {n: own for n, own in container.endpoints.items() if n != network.name}
        else:
            container.endpoints = container.endpoints | {network.name: Endpoint(options.get("alias", []))}
            network.assign_addresses(self.name, container)
            network.on_join(self.name, container)
        self._write_state_file(container, was_stopped=True)
        return ""

    def _run_container(self, image, command, options):
        (name,), (network,) = options["name"], options["network"]
        if any(container.name == name for container in self.containers):
            raise DockerError(f'Conflict. The container name "/{name}" is already in use')
        labels = dict(label.split("=", 1) for label in options.get("label", ()))
        config = {"image": image, "container_name": name, "labels": labels, "environment": {}}
        config |= {"entrypoint": options.get("entrypoint"), "command": command}
        keys = {"ip": "IPv4Address", "ip6": "IPv6Address"}
        asked = {key: options[option][-1] for option, key in keys.items() if option in options}
        self.networks[network].check_addresses(asked)
        endpoints = {network: Endpoint(options.get("network-alias", []), asked)}
        container = self.create_container("", "", "", config, networks=[network], endpoints=endpoints)
        self.start_container(container)
        return container.id

    def _run_on_images(self, verb, names):
        match [verb, *names]:
            case ["pull", image]:
                self.pull_image(image)
            case ["save", image]:
                return self._require_image(image)
            case ["load"]:
                raise DockerError("unexpected EOF")  # The sender's connection was cut.
            case ["load", image]:
                self._loaded.add(image)
                return f"Loaded image ID: {image}"
            case ["rmi", _, *_]:
                for name in names:
                    self._remove_image(name)
            case ["tag", image, name]:
                self.images[name] = self._require_image(image)
            case _:
                raise NotImplementedError((verb, *names))
        return ""

    def find_image(self, name):
        """Return the ID for a name or an ID; "" if the host lacks it."""
        key = next((key for key, names in self._digests.items() if name in names), name)
        return self.images.get(name) or (key if key in self.stored else "")

    def _require_image(self, name):
        if not (key := self.find_image(name)):
            raise DockerError(f"No such image: {name}")
        return key

    def _list_tags(self, key):
        return sorted(name for name, own in self.images.items() if own == key)

    def list_image_volumes(self, image):
        name, key = image.partition(":")[0], self.find_image(image)
        marked = [target for mark, target in VOLUMES.values() if key.endswith(mark)]
        return marked or [target for end, (_, target) in VOLUMES.items() if name.endswith(end)]

    def hang_up(self):
        """Stand in for the tool's client, which has no connection here."""

    def pull_image(self, image):
        if self.fails_to_pull:
            raise DockerError(f"the registry of {image} does not answer")
        end = next(
            (mark for end, (mark, _) in VOLUMES.items() if image.partition(":")[0].endswith(end)), "0000"
        )
        # An image's ID also serves as its digest in the registry.
        name, _, key = image.partition("@")
        if not key:
            key = self.images[image] = f"sha256:{hashlib.sha256(image.encode()).hexdigest()[:60]}{end}"
        self._loaded.add(key)
        self._digests.setdefault(key, set()).add(f"{name.partition(':')[0]}@{key}")

    def _remove_image(self, name):
        key = self._require_image(name)
        others = [tag for tag in self._list_tags(key) if tag != name]
        if name == key and others[1:]:
            raise DockerError("conflict: the image is referenced in multiple repositories")
        if name != key and others:
            self.images.pop(name, None)
            self._digests.get(key, set()).discard(name)
            return
        if any(container.image_id == key for container in self.containers):
            raise DockerError(f"conflict: a container is using the image {name}")
        self.images = {tag: own for tag, own in self.images.items() if own != key}
        self._loaded.discard(key)
        self._digests.pop(key, None)

    def prune(self):
        """Do what `docker system prune -af` does. Even an image that is in use keeps only the last of its
        tags."""
        self.remove_containers([container.id for container in self.containers if not container.is_running])
        used = {container.image_id for container in self.containers}
        tags = {key: sorted(self._list_tags(key), key=complete_tag) for key in used}
        self.images, self._loaded = {tag: key for key in used for tag in tags[key][-1:]}, set()
        self._digests = {key: names for key, names in self._digests.items() if key in used}

    def create_volume(self, name, labels=None, options=None):
        """Return a mount of a volume. One that exists stays as it is, whatever the arguments say."""
        path = f"{DOCKER_ROOT}/volumes/{name}/_data"
        if name not in self.volumes:
            self.locate(path).mkdir(parents=True)
            fields = {"Driver": "local", "Options": options, "Labels": labels}
            fields["CreatedAt"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            self.volumes[name] = {"Name": name, "Mountpoint": path, **fields}
        mount = {"Type": "volume", "Name": name, "Source": path}
        options = self.volumes[name].get("Options") or {}
        if {"bind", "rbind"} & {*options.get("o", "").split(",")} and (folder := options.get("device")):
            return mount | {"Source": folder, "Mountpoint": path}
        return mount

    def _is_mounted(self, volume):
        return any(mount.get("Name") == volume for container in self.containers for mount in container.mounts)

    def remove_volume(self, name):
        if name not in self.volumes:
            raise DockerError(f"get {name}: no such volume")
        if self._is_mounted(name):
            raise DockerError(f"volume {name} is in use")
        shutil.rmtree(self.locate(self.volumes.pop(name)["Mountpoint"]).parent)

    def find_container(self, key):
        if not (
            found := [container for container in self.containers if key in (container.id, container.name)]
        ):
            raise DockerError(f"No such container: {key}")
        return found[0]

    def create_container(self, project, service, folder, config, **more):
        key, image_id = self.make_id(), self._require_image(config["image"])
        container = Container(key, project, service, folder, config, image_id, PAST + self._count, **more)
        self.containers.append(container)
        return container

    def start_container(self, container):
        if container.is_running:
            return
        if self.fails_to_start and container.project:
            raise DockerError("the container does not start")
        for folder in (mount["Source"] for mount in container.mounts if "Mountpoint" in mount):
            if not self.locate(folder).exists():
                raise DockerError(f"failed to mount local volume: mount {folder}: no such file or directory")
        taken = {port["PublicPort"] for other in self.containers if other.is_running for port in other.ports}
        if any(port["PublicPort"] in taken for port in container.ports):
            raise DockerError("port is already allocated")
        networks = [self.networks[name] for name in container.endpoints if name in self.networks]
        self._join_networks(container, networks)
        container.started, container.starts = time.time() - SETTLED_SECONDS, container.starts + 1
        container.relapse = ""
        container.is_running = True
        for network in networks:
            network.on_join(self.name, container)
        self.on_start(container)
        if container.own_exit_code is not None and not container.is_one_off:
            container.state, container.exit_code = "exited", container.own_exit_code
            container.leave_networks()
            self._write_state_file(container, was_stopped=False)

    def _join_networks(self, container, networks):
        try:
            for network in networks:
                network.assign_addresses(self.name, container)
        except DockerError as e:
            container.error = str(e)
            container.leave_networks()
            raise
        container.error = ""
        if networks:
            container.sandbox = Sandbox()
            if port := container.config["environment"].get("LISTENS"):
                container.sandbox.listen(int(port), container.config["environment"].get("STATUS", ""))
            # A server ends only by being stopped.
            self._write_state_file(container, was_stopped=True)

    def _write_state_file(self, container, *, was_stopped):
        (folder := self.locate(f"{STATE_FOLDER}/{container.id}")).mkdir(parents=True, exist_ok=True)
        (folder / "config.v2.json").write_text(container.format_state_file(was_stopped=was_stopped))

    def restart_container(self, container):
        container.is_running = False
        self.start_container(container)

    def recreate_container(self, old):
        """Do what `compose up --force-recreate` does with the files that a container has come from."""
        endpoints = {name: Endpoint(endpoint.aliases) for name, endpoint in old.endpoints.items()}
        self.remove_containers([old.id], force=True)
        new = replace(old, id=self.make_id(), created=PAST + self._count, starts=0, endpoints=endpoints)
        new.given_name, new.written, new.deleted = "", {}, set()
        self.containers.append(new)
        self.start_container(new)
        return new

    def stop_all(self):
        for container in self.containers:
            container.is_running = False

    def remove_containers(self, ids, *, volumes=False, force=False):
        for container in [c for c in self.containers if c.id in ids or c.name in ids]:
            if container.is_running and not force:
                raise DockerError("the container is running")
            container.is_running = False
            self.containers = [other for other in self.containers if other is not container]
            for name in container.own_volumes if volumes else ():
                if not self._is_mounted(name):
                    self.remove_volume(name)
