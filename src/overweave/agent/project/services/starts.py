"""Has Compose create and start containers, and pins them in between."""

from __future__ import annotations

import json
import subprocess
import threading
from typing import TYPE_CHECKING, Any

from overweave.agent.model.compose_insides import RECREATION, UP_WORDS
from overweave.agent.project.addresses.pins import Pinner
from overweave.agent.project.base.compose_command import choose_compose_command
from overweave.agent.project.base.frames import NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import ENVIRONMENT, HostProject, start_program
from overweave.agent.project.base.labels import has_selinux
from overweave.agent.project.base.overrides import override_services
from overweave.agent.project.base.state import STOPPED, get_label, get_name
from overweave.agent.project.data.heirs import hand_over_rescues
from overweave.agent.project.files.mount_labels import label_mounts
from overweave.agent.runtime.serving import hide_containers, read_passes

from .stopping import run_stops, stop_with_compose

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

    from overweave.agent.project.comparison.mending import FurtherNetworks

SLOW_SECONDS = 2
"""When Compose has waited so long for some container to stop, the other services go on without it."""
HIDING_SECONDS = 120


class Starter:
    """Starts services during one request. With ``no_deps``, Compose leaves their dependencies alone. The new
    containers of the services in ``further`` also get those networks. ``on_start`` gets the services whose
    containers are about to start, when those that stop first have stopped."""

    def __init__(
        self,
        project: HostProject,
        *,
        no_deps: bool,
        further: Mapping[str, FurtherNetworks] | None = None,
        on_start: Callable[[Collection[str]], None] = lambda names: None,
    ) -> None:
        self._project, self._no_deps, self.pinner = project, no_deps, Pinner(project)
        self._further, self._on_start = further or {}, on_start

    def run_compose(
        self, names: Iterable[str], *options: str, variables: Mapping[str, str] | None = None
    ) -> None:
        """Run `docker compose up` for some services, if there are any. Raises `Failure`."""
        if words := sorted(names):
            command = (*UP_WORDS, *["--no-deps"] * self._no_deps, *options)
            failure = f"Compose can't start {', '.join(words)}"

            def run(own: Sequence[str], timing: Sequence[str]) -> None:
                self._project.run_compose(failure, *command, *timing, "--", *own, variables=variables)

            if "--no-recreate" in options:
                run(words, ())
            else:
                # The others' call could replace a service that they depend on.
                run_stops(self._project, words, run, data_first=True)

    def foresee_recreations(self, names: Collection[str]) -> set[str] | None:
        """Return those of the services that Compose would recreate by itself; None if it can't say."""
        with self._project.prepare_compose(choose_compose_command(ENVIRONMENT)) as compose:
            folder = self._project.record["folder"]
            return ask_for_recreations(self._project, compose, folder, names, no_deps=self._no_deps)

    def start_created(self, names: Collection[str], *options: str) -> None:
        """Start the services' containers as they are. An address that can't be had keeps none from that."""
        self._connect_further_networks(names)
        hand_over_rescues(self._project, names)
        # Compose may start what they depend on, too.
        label_mounts(self._project, names if self._no_deps else self._project.record["started"])
        self._on_start(names)
        try:
            if changes := self._relax_dependencies():
                with override_services(self._project, changes) as variables:
                    self.run_compose(names, "--detach", "--no-recreate", *options, variables=variables)
            else:
                self.run_compose(names, "--detach", "--no-recreate", *options)
        except Failure:
            if not self.pinner.unpin_refused(self._project.list_entries(names)):
                raise
            self.start_created(names, *options)

    def _connect_further_networks(self, names: Collection[str]) -> None:
        services = [name for name in names if self._further.get(name)]
        for entry in self._project.list_entries(services) if services else ():
            for network, aliases in self._further[get_label(entry, "service")].items():
                if entry["State"] != "created" or network in entry["NetworkSettings"]["Networks"]:
                    continue
                body = {"Container": entry["Id"], "EndpointConfig": {"Aliases": aliases}}
                if problem := self._project.engine.post(f"/networks/{network}/connect", body):
                    send_frame(NOTE, f"warning: {get_name(entry)} is no longer on {network}: {problem}")

    def _relax_dependencies(self) -> dict[str, list[str]]:
        """Return the settings with which Compose does not wait until Docker, too, has checked the services
        that have passed a check of ours."""
        if self._no_deps or not (passes := read_passes()):
            return {}
        entries = self._project.list_entries(self._project.record["started"])
        passed = {
            get_label(e, "service") for e in entries if e["Id"] in passes and "(healthy)" in e["Status"]
        }
        services = json.loads(self._project.render_files())["services"] if passed else {}
        changes = {}
        for name, service in services.items():
            needs = service.get("depends_on") or {}
            for other in passed.intersection(needs):
                needs[other]["condition"] = "service_started"
                changes[name] = [f"depends_on: !override {json.dumps(needs)}"]
        return changes

    def renew_services(self, names: Collection[str], *options: str) -> None:
        """Do what `docker compose up --detach` does with these options, and keep the containers'
        addresses."""
        project, placement = self._project, self._project.record["placement"]
        servers = {*names} - {*placement["jobs"]}
        has_rescues = any(map(project.record["rescues"].get, names))
        if not servers and not (names and (has_rescues or has_selinux() or self._relax_dependencies())):
            self.run_compose(names, "--detach", *options)
            return
        old = project.list_entries(servers)
        shared = {name for name in servers if placement["services"].get(name, [])[1:]}
        if leaving := [e["Id"] for e in old if get_label(e, "service") in shared and e["State"] == "running"]:
            # The other hosts' replicas get the requests meanwhile.
            hide_containers(leaving, HIDING_SECONDS)
            self.pinner.publish()

        def is_recreated(name: str) -> bool:
            before = [entry["Id"][:12] for entry in old if get_label(entry, "service") == name]
            now = project.list_entries([name])
            # Compose renames a successor last. Until then, its name begins with the predecessor's ID.
            return len(now) == len(before) > 0 and all(_is_new(entry, before) for entry in now)

        def start(ready: Collection[str]) -> None:
            entries = project.list_entries(servers.intersection(ready))
            present = {entry["Id"] for entry in entries}
            heritage = self.pinner.list_pins(entry for entry in old if entry["Id"] not in present)
            stopped = [entry for entry in entries if entry["State"] in STOPPED]
            self.pinner.pin_containers(stopped, heritage, must_publish=not shared.isdisjoint(ready))
            self.start_created(ready)

        try:
            _follow_up(lambda: self.run_compose(names, "--no-start", *options), names, is_recreated, start)
        finally:
            if leaving:
                hide_containers(())

    def restart_services(self, names: Collection[str]) -> None:
        """Stop services, and start them with their present settings."""

        def is_stopped(name: str) -> bool:
            return all(entry["State"] in STOPPED for entry in self._project.list_entries([name]))

        if names:
            _follow_up(
                lambda: stop_with_compose(self._project, names), names, is_stopped, self.renew_services
            )


def ask_for_recreations(
    project: HostProject, compose: Iterable[str], folder: str, services: Collection[str], *, no_deps: bool
) -> set[str] | None:
    """Return those of the services that a dry run of Compose in a folder recreates; None if it fails."""
    options = ("--no-start", *["--no-deps"] * no_deps)
    command = (*compose, "--dry-run", "--ansi=never", *UP_WORDS, *options, "--", *services)
    with start_program("", *command, folder=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as run:
        names = RECREATION.findall(run.stdout.read().decode(errors="replace"))
    if run.returncode:
        return None
    return {get_label(e, "service") for e in project.list_entries(services) if get_name(e) in names}


def _is_new(entry: Any, short_ids: Collection[str]) -> bool:
    is_named = not get_name(entry).startswith(tuple(short_ids))
    return entry["State"] == "created" and entry["Id"][:12] not in short_ids and is_named


def _follow_up(
    work: Callable[[], None],
    services: Collection[str],
    is_done: Callable[[str], bool],
    go_on: Callable[[Collection[str]], None],
) -> None:
    """Do some work on services, and go on with each of them. If it takes long, as when a worker finishes its
    job before it stops, those that are done don't wait for the others."""
    failures: list[Exception] = []

    def work_in_thread() -> None:
        try:
            work()
        except Exception as e:
            failures.append(e)

    waiting, thread = {*services}, threading.Thread(target=work_in_thread)
    thread.start()
    try:
        thread.join(SLOW_SECONDS)
        while thread.is_alive() and len(waiting) > 1:
            if done := {name for name in waiting if is_done(name)}:
                waiting -= done
                go_on(done)
            thread.join(0.2)
    finally:
        thread.join()
    if failures:
        raise failures[0]
    if waiting:
        go_on(waiting)
