"""The commands of the fake `docker compose`."""

from __future__ import annotations

import json
import shlex

from tests.kernel.project_fleet.compose_files import DockerError, ProjectFiles, map_texts
from tests.kernel.project_fleet.containers import EXEC_OPTIONS, LABEL, Script, hash_config
from tests.kernel.project_fleet.networks import Endpoint
from tests.kernel.project_fleet.options import parse_options

VERSION = "2.40.3"
OPTIONS = {
    "version": "--short",
    "config": "--format= --services --no-consistency",
    "up": "--detach|-d --no-start --no-build --pull= --no-deps --no-recreate --force-recreate --scale= -t=",
    "start": "",
    "restart": "--no-deps -t=",
    "stop": "-t=",
    "run": f"--rm --no-deps --name= --pull= --entrypoint= {EXEC_OPTIONS}",
}


def run_compose(engine, folder, words, environment):
    options, (verb, *rest) = parse_options(
        words, "--project-name=|-p= --file=|-f= --env-file= --ansi= --dry-run"
    )
    if verb not in OPTIONS:
        raise NotImplementedError(words)
    if verb == "version":
        return VERSION
    name, env_file = (options.get(key, [""])[-1] for key in ("project-name", "env-file"))
    files = ProjectFiles(
        engine.locate, folder, environment, name=name, files=options.get("file", ()), env_file=env_file
    )
    is_dry_run = "dry-run" in options
    options, names = parse_options(rest, OPTIONS[verb])
    names, command = (names[:1], names[1:]) if verb == "run" else (names, [])
    if files.files or verb not in ("start", "restart", "stop"):
        model = files.resolve(names)
    else:
        # Without files, Compose goes by the containers' labels.
        found = {c.service: c.config for c in engine.containers if c.project == files.name}
        model = {"name": files.name, "services": found}
    if unknown := [name for name in names if name not in model["services"]]:
        raise DockerError(f"no such service: {unknown[0]}")
    compose = Compose(engine, files.folder, model, names or list(model["services"]), options)
    compose.files = tuple(files.files)
    if is_dry_run:
        return {"up": compose.foresee_up}[verb]()
    return (compose.run(command, environment) if verb == "run" else getattr(compose, verb)()) or ""


def _make_endpoint(service, settings):
    asked = {"IPv4Address": settings["ipv4_address"]} if "ipv4_address" in settings else {}
    return Endpoint([service, *settings.get("aliases", ())], asked, mac=settings.get("mac_address", ""))


class Compose:
    """One command on the services in ``names``. ``model`` is the project as `config` prints it."""

    def __init__(self, engine, folder, model, names, options):
        self.engine, self.folder, self.model, self.names, self.options = engine, folder, model, names, options
        self.project, self.services = model["name"], model["services"]

    def config(self):
        if "services" in self.options:
            return "".join(f"{name}\n" for name in self.services)
        if self.options.get("format") != ["json"]:
            raise NotImplementedError(self.options)
        return json.dumps(map_texts(self.model, lambda text: text.replace("$", "$$")))

    def up(self):
        order = self._sort_services()
        for name in order:
            self._require_image(name)
        for name in order:
            self._converge_service(name)
        if "no-start" not in self.options:
            self._start_services(order)

    def foresee_up(self):
        for name in (order := self._sort_services()):
            self._require_image(name)
        present = (container for name in order for container in self._list_containers(name))
        return "".join(
            f" DRY-RUN MODE -  Container {c.name}  Recreate\n" for c in present if self._must_recreate(c)
        )

    def start(self):
        if not any(map(self._list_containers, order := self._sort_services())):
            raise DockerError(f'service "{self.names[0]}" has no container to start')
        self._start_services(order)

    def restart(self):
        for name in (name for name in self._sort_services() if name in self.names):
            for container in self._list_containers(name):
                self.engine.restart_container(container)

    def stop(self):
        for container in (container for name in self.names for container in self._list_containers(name)):
            container.is_running = False

    def run(self, command, environment):
        if "rm" not in self.options:
            raise NotImplementedError("run without --rm")
        *needed, name = order = self._sort_services()
        for other in order:
            self._require_image(other)
        for other in needed:
            self._converge_service(other)
        self._start_services(needed)
        self._check_dependencies(name, order)
        container, body = self._create_container(name, 1, is_one_off=True), self.services[name]
        self.engine.start_container(container)
        if "entrypoint" in self.options:
            command = [*shlex.split(self.options["entrypoint"][-1]), *command]
        else:
            command = [*body.get("entrypoint", ()), *(command or body.get("command", ()))]
        script = container.make_script(command or ["true"], self.options | {"interactive": []}, environment)
        return Script(f"({script}); status=$?; docker rm --force --volumes {container.id}; exit $status")

    def _list_containers(self, name):
        own = (c for c in self.engine.containers if (c.project, c.service) == (self.project, name))
        return [container for container in own if not container.is_one_off]

    def _sort_services(self):
        """Return the services that the command works on, each after those that it depends on."""
        order = []

        def visit(name):
            is_wanted = name in self.names or "no-deps" not in self.options
            if name in self.services and name not in order and is_wanted:
                for other in self.services[name].get("depends_on", ()):
                    visit(other)
                order.append(name)

        for name in self.names:
            visit(name)
        return order

    def _require_image(self, name):
        body = self.services[name]
        if not self.engine.find_image(body["image"]):
            if "never" in (*self.options.get("pull", ()), body.get("pull_policy")):
                raise DockerError(f"No such image: {body['image']}")
            self.engine.pull_image(body["image"])

    def _converge_service(self, name):
        """Give a service the wanted number of containers, all up to date."""
        body, scales = self.services[name], dict(text.split("=") for text in self.options.get("scale", ()))
        count = int(scales.get(name, body.get("scale", body.get("deploy", {}).get("replicas", 1))))
        if count > 1 and "container_name" in body:
            raise DockerError("Docker requires each container to have a unique name")
        present = sorted(self._list_containers(name), key=lambda c: (self._must_recreate(c), c.number))
        self.engine.remove_containers([container.id for container in present[count:]], force=True)
        for old in filter(self._must_recreate, present[:count]):
            new = self._create_container(name, old.number, old)
            new.replaces, new.is_renamed = old.id, False
            self.engine.on_replace(old)
            self.engine.remove_containers([old.id], force=True)
            new.is_renamed = True
        last = max((container.number for container in present), default=0)
        for number in range(last + 1, last + 1 + count - len(present)):
            self._create_container(name, number)

    def _must_recreate(self, container):
        body = self.services[container.service]
        is_forced = "force-recreate" in self.options and container.service in self.names
        wanted = hash_config(body), self.engine.find_image(body["image"])
        differs = (hash_config(container.config), container.image_id) != wanted
        return "no-recreate" not in self.options and (is_forced or differs)

    def _create_container(self, name, number, old=None, *, is_one_off=False):
        config = {"environment": {}, "network_mode": "", **self.services[name]}
        endpoints = {
            self.model["networks"][key]["name"]: _make_endpoint(name, settings or {})
            for key, settings in config.get("networks", {}).items()
        } or {config["network_mode"]: Endpoint()}
        own_volumes = []
        mounts = [*self._make_mounts(config, old, own_volumes)]
        return self.engine.create_container(
            self.project,
            name,
            self.folder,
            config,
            number=number,
            is_one_off=is_one_off,
            mounts=mounts,
            own_volumes=own_volumes,
            files=self.files,
            networks=[*endpoints],
            endpoints=endpoints,
        )

    def _make_mounts(self, config, old, own_volumes):
        """Yield the mounts, and add the new anonymous volumes to ``own_volumes``."""
        wanted = {mount["target"]: mount for mount in config.get("volumes", ())}
        for target in self.engine.list_image_volumes(config["image"]):
            wanted.setdefault(target, {"type": "volume"})
        for secret in config.get("secrets", ()):
            source = self.model["secrets"][secret["source"]]["file"]
            wanted[secret["target"]] = {"type": "bind", "source": source, "read_only": True}
        # A volume without a source is taken over from the old container, even a named one.
        inherited = {m["Destination"]: m["Name"] for m in (old.mounts if old else ()) if "Name" in m}
        for target, mount in wanted.items():
            if mount["type"] == "bind":
                made = self._make_bind_mount(mount)
            elif mount.get("source"):
                made = self._make_named_volume(mount["source"])
            elif target in inherited:
                made = self.engine.create_volume(inherited[target])
            else:
                made = self.engine.create_volume(self.engine.make_id())
                own_volumes.append(made["Name"])
            yield made | {"Destination": target, "RW": not mount.get("read_only")}

    def _make_bind_mount(self, mount):
        if not (path := self.engine.locate(mount["source"])).exists():
            if not mount.get("bind", {}).get("create_host_path"):
                raise DockerError(f"bind source path does not exist: {mount['source']}")
            path.mkdir(parents=True)
        return {"Type": "bind", "Source": mount["source"]}

    def _make_named_volume(self, key):
        volume = self.model["volumes"][key]
        if volume.keys() - {"name", "external", "driver_opts"}:
            raise NotImplementedError(volume)
        if volume.get("external") and volume["name"] not in self.engine.volumes:
            raise DockerError(f'external volume "{volume["name"]}" not found')
        labels = {f"{LABEL}project": self.project, f"{LABEL}volume": key}
        return self.engine.create_volume(volume["name"], labels, volume.get("driver_opts"))

    def _start_services(self, order):
        for name in order:
            if stopped := [c for c in self._list_containers(name) if not c.is_running]:
                self._check_dependencies(name, order)
            for container in stopped:
                self.engine.start_container(container)

    def _check_dependencies(self, name, order):
        for other, needed in self.services[name].get("depends_on", {}).items():
            condition = needed["condition"]
            if other not in order or not needed["required"] or condition == "service_started":
                continue
            if not (containers := self._list_containers(other)):
                raise DockerError(f"{name} is missing dependency {other}")
            if condition == "service_healthy":
                if any(container.health != "healthy" for container in containers):
                    raise DockerError(f"dependency failed to start: {other} is unhealthy")
            elif any(container.is_running for container in containers):
                raise NotImplementedError(f"Compose would wait for ever for the end of {other}")
            elif code := max(container.exit_code for container in containers):
                raise DockerError(f'service "{other}" didn\'t complete successfully: exit {code}')
