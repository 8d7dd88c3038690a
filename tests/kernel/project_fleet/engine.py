"""A stateful stand-in for a host's Docker and Compose: containers are entries, and volumes are real
folders."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
from dataclasses import dataclass, field
from pathlib import Path

import yaml

LABEL = "com.docker.compose."
DOCKER_ROOT = "/srv/docker"


class DockerError(Exception):
    pass


class ComposeLoader(yaml.CSafeLoader):
    pass


ComposeLoader.add_constructor("!reset", lambda loader, node: None)
ComposeLoader.add_constructor("!override", lambda loader, node: loader.construct_mapping(node, deep=True))


@dataclass
class Container:
    id: str
    project: str
    service: str
    folder: str
    config: dict
    image_id: str
    mounts: list[dict] = field(default_factory=list)
    is_running: bool = False

    def describe(self):
        labels = {"project": self.project, "service": self.service, "oneoff": "False"}
        ports = [
            {"PublicPort": int(port), "PrivatePort": 80, "Type": "tcp"}
            for port in (self.config.get("ports", ()) if self.is_running else ())
        ]
        return {
            "Id": self.id,
            "Names": [f"/{self.project}-{self.service}-1"],
            "Labels": {LABEL + k: v for k, v in (labels | {"project.working_dir": self.folder}).items()},
            "State": "running" if self.is_running else "exited",
            "Status": "Up" if self.is_running else "Exited (137)",
            "Image": self.config["image"],
            "ImageID": self.image_id,
            "Ports": ports,
            "Mounts": self.mounts,
        }

    def inspect(self):
        state = {
            "Status": self.describe()["State"],
            "ExitCode": 137,
            "Pid": 0,
            "Health": {"Status": "healthy"},
        }
        return {
            "State": state,
            "RestartCount": 0,
            "HostConfig": {},
            "Config": {"Image": self.config["image"]},
        }


class Engine:
    """``root`` leads into the host's file system. ``on_start`` is called with each container that starts.

    An image whose name ends in ``-volume`` declares the volume /data.
    """

    def __init__(self, name: str, root: Path):
        self.name, self.root, self.on_start = name, root, lambda container: None
        self.containers: list[Container] = []
        self.volumes: dict[str, dict] = {}
        self.images: dict[str, str] = {}
        self.fails_to_start, self._count, self._loaded = False, 0, set()

    @property
    def stored(self):
        """The IDs of all images."""
        return {*self.images.values(), *self._loaded, *(c.image_id for c in self.containers)}

    def locate(self, path) -> Path:
        return Path(f"{self.root}{path}")

    def _make_id(self):
        self._count += 1
        return hashlib.sha256(f"{self.name} {self._count}".encode()).hexdigest()

    def answer(self, path):
        """Return the answer of the API to a GET; None for a 404."""
        match path.partition("?")[0].split("/")[1:]:
            case ["containers", "json"]:
                return [c.describe() for c in self.containers if c.is_running or "all=1" in path]
            case ["containers", key, "json"]:
                return next((c.inspect() for c in self.containers if c.id == key), None)
            case ["volumes"]:
                return {"Volumes": list(self.volumes.values())}
            case ["volumes", name]:
                return self.volumes.get(name)
            case ["images", "json"]:
                tags = {key: [name for name, own in self.images.items() if own == key] for key in self.stored}
                return [{"Id": key, "RepoTags": names} for key, names in tags.items()]
            case ["images", name, "json"]:
                key = self.images.get(name) or (name in self.stored and name)
                fields = {"Id": key, "RootFS": {"Layers": [key]}, "Config": {}, "Architecture": "amd64"}
                return fields if key else None
            case ["info"]:
                return {"DockerRootDir": DOCKER_ROOT}
        raise NotImplementedError(path)

    def run(self, folder, *words) -> str:
        """Run a command of `docker`, and return its output. Raises `DockerError`."""
        options = [word for word in words if word.startswith("-")]
        match [word for word in words if word not in options]:
            case ["compose", "version"]:
                return "2.40.3"
            case ["compose", "config"] if "--format=json" in options:
                services = self._read_project(folder)[1]
                for body in services.values():
                    body["volumes"] = [f"{source}:{target}" for target, source in body["volumes"].items()]
                return json.dumps({"services": services})
            case ["compose", "config"]:
                return "\n".join(self._read_project(folder)[1])
            case ["compose", "up", *services]:
                self._start_services(folder, services, "--force-recreate" in options)
            case ["compose", "stop", *_] | ["logs", _]:
                pass
            case ["stop", *ids]:
                for container in self.containers:
                    container.is_running &= container.id not in ids
            case ["rm", *ids]:
                self.remove_containers(ids, volumes="--volumes" in options)
            case ["volume", "create", name]:
                self.create_volume(name, dict(option[8:].split("=", 1) for option in options))
            case ["volume", "rm", *names]:
                for name in names:
                    self.remove_volume(name)
            case ["pull", image]:
                self.images[image] = f"sha256:{hashlib.sha256(image.encode()).hexdigest()}"
            case ["save", image]:
                return image
            case ["load", image]:
                self._loaded.add(image)
                return f"Loaded image ID: {image}"
            case ["rmi", *names]:
                for name in names:
                    self._loaded.discard(self.images.pop(name, name))
            case ["tag", image, name]:
                self.images[name] = image
            case _:
                raise NotImplementedError(words)
        return ""

    def create_volume(self, name, labels=None):
        path = f"{DOCKER_ROOT}/volumes/{name}/_data"
        if name not in self.volumes:
            self.locate(path).mkdir(parents=True)
            fields = {"Driver": "local", "Options": None, "Labels": labels}
            self.volumes[name] = {"Name": name, "Mountpoint": path, **fields}
        return {"Type": "volume", "Name": name, "Source": path}

    def remove_volume(self, name):
        if any(mount.get("Name") == name for container in self.containers for mount in container.mounts):
            raise DockerError(f"volume {name} is in use")
        shutil.rmtree(self.locate(self.volumes.pop(name)["Mountpoint"]).parent)

    def remove_containers(self, ids, *, volumes=False):
        for container in [container for container in self.containers if container.id in ids]:
            if container.is_running:
                raise DockerError("the container is running")
            self.containers.remove(container)
            for mount in container.mounts:
                if volumes and mount.get("Name") and mount["Destination"] not in container.config["volumes"]:
                    self.remove_volume(mount["Name"])

    def _read_project(self, folder):
        """Return the project's name, its services with their mounts by target, and its external volumes."""
        lines = self.locate(f"{folder}/.env").read_text().splitlines()
        variables = {key: text.strip('"') for key, _, text in (line.partition("=") for line in lines)}
        services, external = {}, set()
        for file in variables["COMPOSE_FILE"].split(":"):
            document = yaml.load(self.locate(f"{folder}/{file}").read_text(), ComposeLoader)
            external |= {name for name, body in document.get("volumes", {}).items() if body}
            for name, body in document["services"].items():
                if body is None:
                    del services[name]
                    continue
                mounts = dict(reversed(text.split(":")[:2]) for text in body.get("volumes", ()))
                before = services.get(name, {"volumes": {}})
                services[name] = before | body | {"volumes": before["volumes"] | mounts}
        return variables["COMPOSE_PROJECT_NAME"], services, external

    def _start_services(self, folder, names, is_forced):
        project, services, external = self._read_project(folder)
        for name in names:
            config = services[name]
            old = next((c for c in self.containers if (c.project, c.service) == (project, name)), None)
            container = Container(
                self._make_id(), project, name, folder, config, self.images[config["image"]]
            )
            if (
                old
                and not is_forced
                and (old.config, old.image_id, old.folder) == (config, container.image_id, folder)
            ):
                container = old
            else:
                container.mounts = [*self._make_mounts(container, external, old)]
                self.containers = [*(c for c in self.containers if c is not old), container]
            if self.fails_to_start and not container.is_running:
                raise DockerError("the container does not start")
            if not container.is_running:
                container.is_running = True
                self.on_start(container)

    def _make_mounts(self, container, external, old):
        wanted = container.config["volumes"]
        for target, source in wanted.items():
            if source.startswith((".", "/")):
                path = os.path.normpath(os.path.join(container.folder, source))
                self.locate(path).mkdir(parents=True, exist_ok=True)
                mount = {"Type": "bind", "Source": path}
            elif source not in external:
                mount = self.create_volume(
                    f"{container.project}_{source}", {LABEL + "project": container.project}
                )
            elif source in self.volumes:
                mount = self.create_volume(source)
            else:
                raise DockerError(f"external volume {source} not found")
            yield mount | {"Destination": target, "RW": True}
        if container.config["image"].endswith("-volume") and "/data" not in wanted:
            inherited = (m["Name"] for m in (old.mounts if old else ()) if m.get("Name"))
            yield self.create_volume(next(inherited, self._make_id())) | {"Destination": "/data", "RW": True}
