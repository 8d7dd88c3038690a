"""A container of the fake engine. It runs no program: its definition says how it behaves.

| its definition has | when it starts, it |
|---|---|
| `command: "true"`, or `"false"` | exits with 0, or 1 |
| `CRASH=1` in its environment | exits with 1, whatever its restart policy |
| `HEALTH=bad` there, and a `healthcheck` | is unhealthy |
| a `healthcheck` with `interval: 1h` | stays "starting"; its test can be run with `docker exec` |
"""

from __future__ import annotations

import base64
import hashlib
import io
import json
import shlex
import tarfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import PurePath

from tests.kernel.project_fleet.networks import Endpoint
from tests.kernel.project_fleet.sandbox import Sandbox

LABEL = "com.docker.compose."
STATE_FOLDER = "/run/containers"
PAST = int(time.time()) - 86400
SETTLED_SECONDS = 1
"""A container seems to have started so much earlier, so that nothing waits for it to settle."""
KILLED = 137
UNHASHED = ("depends_on", "profiles", "pull_policy", "scale")
EXEC_OPTIONS = "--interactive|-i --no-tty|--no-TTY|-T --user=|-u= --workdir=|-w= --env=|-e="


class Script(str):
    """A command's answer that is no output: `docker` runs it in a shell on the host, with its own streams."""


def hash_config(config):
    hashed = {key: value for key, value in config.items() if key not in UNHASHED and value}
    if "deploy" in hashed:
        hashed["deploy"] = hashed["deploy"] | {"replicas": None}
    return hashlib.sha256(json.dumps(hashed, sort_keys=True).encode()).hexdigest()


@dataclass(eq=False)
class Container:
    """``config`` is its service as `compose config` prints it, always with `environment` and
    `network_mode`. ``own_volumes`` are the anonymous ones that were made for it. ``starts`` counts how often
    it has started. It has a ``sandbox`` while it runs in one of the fleet's networks. One of `docker run` has
    no ``project``."""

    id: str
    project: str
    service: str
    folder: str
    config: dict
    image_id: str
    created: int
    number: int = 1
    is_one_off: bool = False
    mounts: list[dict] = field(default_factory=list)
    own_volumes: list[str] = field(default_factory=list)
    networks: list[str] = field(default_factory=list)
    state: str = "created"
    exit_code: int = 0
    starts: int = 0
    restart_codes: list[int] = field(default_factory=list)
    """The exit codes after which Docker has restarted it. Tests add them."""
    started: float = PAST
    error: str = ""
    log: str = ""
    endpoints: dict[str, Endpoint] = field(default_factory=dict)
    sandbox: Sandbox | None = None
    replaces: str = ""
    """The ID of its predecessor, with which its name begins until it ``is_renamed``."""
    is_renamed: bool = True
    given_name: str = ""
    """That of a `docker rename` by hand."""
    files: tuple[str, ...] = ()
    """The Compose files that it comes from."""
    written: dict[str, str] = field(default_factory=dict)
    """The texts of the files that it has written outside its mounts, by path. Tests add them."""
    deleted: set[str] = field(default_factory=set)
    """The paths of its image that it has deleted."""
    comparisons: int = 0
    """How often it was compared with its image, which is slow on a real engine."""
    relapse: str = ""
    """The health that it has while it runs, until its next start. Tests set it."""
    judge_health: Callable[[], str] | None = None
    """A test's own verdict of its health check, while it runs."""
    on_stop: Callable[[], None] | None = None
    """Is called just before it stops."""

    @property
    def name(self):
        usual = self.final_name if self.is_renamed else f"{self.replaces[:12]}_{self.final_name}"
        return self.given_name or usual

    @property
    def final_name(self):
        if self.is_one_off:
            return f"{self.project}-{self.service}-run-{self.id[:12]}"
        return self.config.get("container_name") or f"{self.project}-{self.service}-{self.number}"

    @property
    def is_running(self):
        return self.state == "running"

    @is_running.setter
    def is_running(self, value):
        if self.on_stop and self.is_running and not value:
            self.on_stop()
        if value != self.is_running:
            self.state, self.exit_code = ("running", 0) if value else ("exited", KILLED)
        if not value:
            self.leave_networks()

    def leave_networks(self):
        for endpoint in self.endpoints.values():
            endpoint.addresses = {}
        sandbox, self.sandbox = self.sandbox, None
        if sandbox:
            sandbox.close()

    @property
    def own_exit_code(self):
        """The code with which it exits at once; None for a server."""
        if self.config["environment"].get("CRASH") == "1":
            return 1
        return {"true": 0, "false": 1}.get(" ".join(self.config.get("command", ())))

    @property
    def health(self):
        check = self.config.get("healthcheck")
        if not check or check.get("disable") or self.state == "created":
            return ""
        if self.is_running and self.relapse:
            return self.relapse
        if self.is_running and self.judge_health:
            return self.judge_health()
        if self.is_running and check.get("interval") == "1h":
            return "starting"
        is_well = self.is_running and self.config["environment"].get("HEALTH") != "bad"
        return "healthy" if is_well else "unhealthy"

    @property
    def ports(self):
        return [
            {"PublicPort": int(port["published"]), "PrivatePort": port["target"], "Type": port["protocol"]}
            for port in self.config.get("ports", ())
            if port.get("published") and not self.is_one_off
        ]

    @property
    def labels(self):
        if not self.project:
            return self.config["labels"]
        own = {
            "project": self.project,
            "service": self.service,
            "oneoff": str(self.is_one_off),
            "container-number": str(self.number),
            "config-hash": hash_config(self.config),
            "project.working_dir": self.folder,
            **({"replace": self.replaces} if self.replaces else {}),
            "project.config_files": ",".join(self.files),
        }
        return self.config.get("labels", {}) | {LABEL + key: value for key, value in own.items()}

    def describe(self):
        health = self.health.replace("starting", "health: starting")
        statuses = {
            "created": "Created",
            "running": "Up 24 hours" + (f" ({health})" if health else ""),
            "restarting": f"Restarting ({self.exit_code}) 1 second ago",
            "exited": f"Exited ({self.exit_code}) 24 hours ago",
        }
        return {
            "Id": self.id,
            "Names": [f"/{self.name}"],
            "Created": self.created,
            "Labels": self.labels,
            "State": self.state,
            "Status": statuses[self.state],
            "Image": self.config["image"],
            "ImageID": self.image_id,
            "Ports": self.ports if self.is_running else [],
            "Mounts": self._list_mounts(),
            "NetworkSettings": self._describe_networks(Aliases=None),
        }

    def _describe_networks(self, **more):
        return {"Networks": {n: {**e.describe(), **more} for n, e in self.endpoints.items()}}

    def format_state_file(self, *, was_stopped):
        """Return the engine's config.v2.json, which says more than its API."""
        settings = self._describe_networks()
        for name, endpoint in settings["Networks"].items():
            endpoint["IPAMOperational"] = self.endpoints[name].is_operational
            endpoint["DesiredMacAddress"] = self.endpoints[name].mac
        return json.dumps({"HasBeenManuallyStopped": was_stopped, "NetworkSettings": settings})

    def inspect(self):
        bindings = {
            f"{port['PrivatePort']}/{port['Type']}": [{"HostPort": str(port["PublicPort"])}]
            for port in self.ports
        }
        past = datetime.fromtimestamp(self.started, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        never, sandbox = "0001-01-01T00:00:00Z", self.sandbox
        state = {
            "Status": self.state,
            "Running": self.is_running,
            "ExitCode": self.exit_code,
            "Error": self.error,
            "Pid": sandbox.pid if sandbox else 0,
            "StartedAt": never if self.state == "created" else past,
            "FinishedAt": past if self.state == "exited" else never,
        }
        return {
            "Id": self.id,
            "Name": f"/{self.name}",
            "Image": self.image_id,
            "State": state | ({"Health": {"Status": self.health, "Log": []}} if self.health else {}),
            "RestartCount": len(self.restart_codes),
            "HostnamePath": "" if self.state == "created" else f"{STATE_FOLDER}/{self.id}/hostname",
            "HostConfig": {
                "NetworkMode": self.networks[0],
                "PortBindings": bindings,
                **({"Init": True} if self.config.get("init") else {}),
                **({"RestartPolicy": {"Name": policy}} if (policy := self.config.get("restart")) else {}),
            },
            "Config": {
                "Image": self.config["image"],
                "Env": self._list_variables(),
                "Labels": self.labels,
                "Entrypoint": self.config.get("entrypoint"),
                "Cmd": self.config.get("command"),
                "Healthcheck": self._describe_check(),
            },
            "Mounts": self._list_mounts(),
            "NetworkSettings": self._describe_networks() | {"Ports": bindings if self.is_running else {}},
        }

    def _describe_check(self):
        if not (test := (check := self.config.get("healthcheck", {})).get("test")):
            return None
        seconds = 3600 if check.get("interval") == "1h" else 1
        return {
            "Test": ["CMD-SHELL", test] if isinstance(test, str) else test,
            "Interval": seconds * 10**9,
            **({"StartPeriod": 3600 * 10**9} if check.get("start_period") == "1h" else {}),
        }

    def _list_variables(self):
        return [f"{name}={value}" for name, value in self.config["environment"].items() if value is not None]

    def list_changes(self):
        """Return what differs from its image. That includes the mount points, and all parents."""
        self.comparisons += 1
        paths = (
            *self.written,
            *self.deleted,
            *(mount["Destination"] for mount in self.mounts if self.starts),
        )
        changed = {str(part) for path in paths for part in (path, *PurePath(path).parents[:-1])}
        return [{"Path": path, "Kind": 1 + (path in self.deleted)} for path in sorted(changed)] or None

    def export(self):
        """Return the script that prints an archive of its files."""
        with tarfile.open(fileobj=(output := io.BytesIO()), mode="w") as archive:
            for path, text in {"/bin/sh": "of the image", **self.written}.items():
                member = tarfile.TarInfo(path[1:])
                member.size, member.mtime = len(text.encode()), PAST
                archive.addfile(member, io.BytesIO(text.encode()))
        return Script(f"printf %s {base64.b64encode(output.getvalue()).decode()} | base64 -d")

    def _list_mounts(self):
        """Return the mounts as Docker does, which names a bound volume's mount point, and not its folder."""
        return [
            {key: value for key, value in mount.items() if key != "Mountpoint"}
            | {"Source": mount.get("Mountpoint", mount["Source"])}
            for mount in self.mounts
        ]

    def make_script(self, command, options, environment):
        """Return the script for a command "in" the container. It sees the host's files, and runs in the
        first mount, so it must use relative paths."""
        if any(options.get("user", ())) or any(options.get("workdir", ())):
            raise NotImplementedError(options)
        given = (v if "=" in v else f"{v}={environment.get(v, '')}" for v in options.get("env", ()))
        words = ("env", "-i", "PATH=/usr/bin:/bin", *self._list_variables(), *given, *command)
        folder = shlex.quote(self.mounts[0]["Source"]) if self.mounts else '"$(mktemp -dp /run)"'
        return Script(
            f"cd {folder} && {shlex.join(words)}{'' if 'interactive' in options else ' < /dev/null'}"
        )
