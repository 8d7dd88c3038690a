"""Lets a proxy test its new settings in a container that is thrown away, while the proxy itself runs on.

That container belongs to no service. It has no published port, no alias, no label of the user's, no socket of
the host, no mount to which it can write, and no variable by which another proxy would find it.
"""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Any, TypedDict

from overweave.agent.model.compose_insides import RESOLVE_WORDS
from overweave.agent.model.programs import DISCOVERY_VARIABLES, UNLISTED_LABELS
from overweave.agent.model.proxy_checkers import (
    FAILED_WRITE,
    UNKNOWN_NAME,
    Probe,
    Trial,
    choose_probe,
    find_complaint,
    is_mistake,
    may_be_mistake,
    may_come,
)
from overweave.agent.project.base.compose_command import choose_compose_command
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import ENVIRONMENT, HostProject, run_for_tail, run_program
from overweave.agent.project.files.staged_files import Staged, Staging, stage_files
from overweave.agent.project.images.identity import inspect_image

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

TRIAL_SECONDS, MAX_TRIALS, MAX_LINES = 30, 5, 10
KEPT_SETTINGS = (
    *("secrets", "configs", "tmpfs", "working_dir", "platform", "dns", "dns_opt", "dns_search"),
    *("user", "group_add", "umask", "cap_add", "cap_drop", "security_opt", "userns_mode", "runtime"),
    *("ulimits", "sysctls"),
)
STAND_IN_ADDRESS = "127.0.0.1"
PROBE = "probe"


class ProxyOrder(TypedDict):
    """A ``service`` that runs a proxy's ``program``, and is to get an ``image``.

    - ``coming``: the names of the services that the run is going to start.
    - ``knows_names``: the run adds no other name.
    - ``knows_files``: nothing in the run writes to its mounts before it starts.
    """

    service: str
    program: str
    image: str
    coming: list[str]
    knows_names: bool
    knows_files: bool


def check_proxy_settings(project: HostProject, order: ProxyOrder, staging: Staging) -> None:
    """Raise `Failure` if it is certain that a proxy can't start with the user's files."""
    name = order["service"]
    with stage_files(project, staging, name, order["image"]) as staged:
        words = (*choose_compose_command(ENVIRONMENT), *RESOLVE_WORDS)
        model = json.loads(run_program("", *words, folder=staged.folder, variables=staged.variables) or "{}")
        _mount_real_paths(model.get("services", {}).get(name, {}), staging, staged)
        tester = _Tester(project, order, staging["top"], staged)
        new = tester.test_settings(model, order["image"])
        if not may_be_mistake(new):
            return
        running = next((e["ImageID"] for e in project.list_entries([name]) if e["State"] == "running"), "")
        if is_mistake(new, tester.test_settings(json.loads(project.render_files()), running)):
            raise Failure(
                f"{name} rejects its new settings, and runs on with its present ones",
                "\n".join(new.complaint.splitlines()[:MAX_LINES]),
                "correct them, and run the command again; `--watch-for 0` goes on without this test",
            )


def _mount_real_paths(body: Any, staging: Staging, staged: Staged) -> None:
    """Let a staged service mount the project's folder where no patch covers it."""
    patched = {patch.target for patch in staged.patches}
    paths = {mount["target"].rstrip("/"): mount["path"] for mount in staging["mounts"]}
    for mount in body.get("volumes") or ():
        if mount["target"] not in patched and (path := paths.get(mount["target"].rstrip("/"))):
            mount.update(type="bind", source=_escape(path))


def _escape(text: str) -> str:
    return text.replace("$", "$$")


def _unescape(text: str) -> str:
    return text.replace("$$", "$")


class _Tester:
    """Runs the tests of one proxy. Compose has resolved each ``model``, and so doubled its dollars."""

    def __init__(self, project: HostProject, order: ProxyOrder, top: str, staged: Staged) -> None:
        self._project, self._order, self._staged = project, order, staged
        self._file = f"{top}/{PROBE}.yaml"
        self._container = f"overweave-test-{project.name}-{order['service']}"

    def test_settings(self, model: Any, image: str) -> Trial:
        """Test the service in a model. A proxy stops reading at an unknown name, so the test is repeated with
        an address for each name that may be known by the proxy's start."""
        order, body = self._order, model.get("services", {}).get(self._order["service"])
        if not (body and image and (image := inspect_image(self._project, image).id)):
            return Trial()
        defaults = self._project.engine.get(f"/images/{image}/json").get("Config") or {}
        probe = choose_probe(order["program"], *_read_program(body, defaults))
        mounts = [found for mount in body.get("volumes") or () for found in self._copy_mount(model, mount)]
        wanted = [model["networks"][key]["name"] for key in body.get("networks") or ()]
        networks = [name for name in wanted if self._project.engine.get(f"/networks/{name}")]
        has_all_mounts = len(mounts) == len(body.get("volumes") or ()) and not body.get("volumes_from")
        sees_files = (
            probe.is_like_start and order["knows_files"] and has_all_mounts and not self._staged.notes
        )
        sees_names = order["knows_names"] and bool(wanted) and networks == wanted and not body.get("links")
        document = _describe_file(model, describe_probe(body, defaults, probe), image, mounts, networks)
        awaited: set[str] = set()
        for _ in range(MAX_TRIALS):
            stand_ins = (f"{name}:{STAND_IN_ADDRESS}" for name in sorted(awaited))
            document["services"][PROBE]["extra_hosts"] = [*_list_extra_hosts(body), *stand_ins]
            status, output = self._run_probe(document)
            complaint = find_complaint(order["program"], output)
            is_faithful = sees_files and not FAILED_WRITE.search(output)
            names = UNKNOWN_NAME.findall(complaint)
            if sees_names and is_faithful:
                names = [name for name in names if may_come(name, self._project.name, order["coming"])]
            if not names:
                return Trial(not status, complaint, probe.is_like_start, is_faithful)
            awaited.update(names, order["coming"])
        return Trial()

    def _copy_mount(self, model: Any, mount: Any) -> Iterator[dict[str, Any]]:
        """Yield a read-only mount of the same files, if they exist. Docker must not make, fill or relabel
        them."""
        kind, source, target = mount["type"], mount.get("source", ""), mount["target"]
        if kind == "tmpfs" or not source:
            yield {"type": kind, "target": target}
        elif kind == "bind" and (os.path.isfile(_unescape(source)) or os.path.isdir(_unescape(source))):
            yield {"type": kind, "source": source, "target": target, "read_only": True}
        elif kind == "volume" and self._project.engine.get(f"/volumes/{model['volumes'][source]['name']}"):
            name, options = model["volumes"][source]["name"], {**mount.get("volume", {}), "nocopy": True}
            yield {"type": kind, "source": name, "target": target, "read_only": True, "volume": options}

    def _run_probe(self, document: Mapping[str, Any]) -> tuple[int, str]:
        """Return the exit code and the output of a container."""
        with open(self._file, "w", encoding="utf-8") as file:
            json.dump(document, file, ensure_ascii=False)
        options = ["--project-name=overweave-test", f"--project-directory={self._staged.folder}"]
        options += (f"--file={self._file}", "run", "--rm", "-T", f"--name={self._container}", PROBE)
        self._remove_container()
        try:
            limit = ("timeout", "--signal=KILL", str(TRIAL_SECONDS))
            return run_for_tail(*limit, *choose_compose_command(ENVIRONMENT), *options)
        finally:
            self._remove_container()

    def _remove_container(self) -> None:
        if self._project.engine.get(f"/containers/{self._container}/json"):
            run_program("", "docker", "rm", "--force", "--volumes", self._container)


def _read_program(body: Any, defaults: Any) -> tuple[list[str], list[str]]:
    """Return the entry point and the command that Docker would give to a service."""
    entry_point, command = ([*map(_escape, defaults.get(key) or ())] for key in ("Entrypoint", "Cmd"))
    if body.get("entrypoint") is not None:
        entry_point, command = body["entrypoint"], []
    return entry_point, body.get("command") or command


def describe_probe(body: Any, defaults: Any, probe: Probe) -> dict[str, Any]:
    """Return the settings with which a service's test runs, given the ``defaults`` of its image."""
    own = body.get("environment") or {}
    inherited = dict(_escape(line).split("=", 1) for line in defaults.get("Env") or () if "=" in line)
    values = {**inherited, **own}
    hidden = {name: values[name] for name in DISCOVERY_VARIABLES if values.get(name)}
    # The engine's clients must not see these, but a template may need them. An image's can only be emptied.
    environment = {name: value for name, value in own.items() if name not in hidden}
    environment.update(dict.fromkeys(hidden.keys() & inherited.keys(), ""))
    launcher = ["env", *map("=".join, hidden.items())] if hidden else []
    return {
        **{key: body[key] for key in KEPT_SETTINGS if key in body},
        "environment": environment,
        "labels": UNLISTED_LABELS,
        "entrypoint": [*launcher, *probe.entry_point],
        "command": probe.command,
        "healthcheck": {"disable": True},
    }


def _describe_file(
    model: Any, settings: Mapping[str, Any], image: str, mounts: Sequence[Any], networks: Sequence[str]
) -> dict[str, Any]:
    """Return the Compose file for a test with these ``settings``."""
    attachment = {"networks": networks} if networks else {"network_mode": "none"}
    service = {**settings, **attachment, "image": image, "volumes": mounts}
    return {
        "services": {PROBE: service},
        "networks": {name: {"external": True} for name in networks},
        "volumes": {mount["source"]: {"external": True} for mount in mounts if "volume" in mount},
        **{section: model.get(section) or {} for section in ("secrets", "configs")},
    }


def _list_extra_hosts(body: Any) -> Sequence[str]:
    hosts = body.get("extra_hosts") or []
    return [f"{name}:{address}" for name, address in hosts.items()] if isinstance(hosts, dict) else hosts
