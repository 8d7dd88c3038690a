"""Starts services with Compose, and stops and removes them."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Any

from overweave.agent.model.mount_paths import is_anonymous
from overweave.agent.model.needs import Inputs
from overweave.agent.model.placement import ARRIVED, OWN, ROOT, STATE_FOLDER, CopyDetails, Deployment, Started
from overweave.agent.model.service_container import is_replaced
from overweave.agent.model.shipping import COMPOSE_FILES
from overweave.agent.project.addresses.pins import send_question
from overweave.agent.project.addresses.requests import forget_addresses
from overweave.agent.project.base.exposed_files import ChangedFile
from overweave.agent.project.base.frames import NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject, create_root, run_program
from overweave.agent.project.base.records import remove_records
from overweave.agent.project.base.state import STOPPED, get_label
from overweave.agent.project.comparison.comparer import list_surplus
from overweave.agent.project.comparison.mending import clear_leftovers, find_broken_services
from overweave.agent.project.comparison.recording import Definitions, record_shapes
from overweave.agent.project.containers.ports import is_listening
from overweave.agent.project.containers.written_files import Copied
from overweave.agent.project.data.census import has_census
from overweave.agent.project.data.contents import inspect_data, observe_data
from overweave.agent.project.data.heirs import hand_over_rescues
from overweave.agent.project.data.places import locate_data
from overweave.agent.project.data.placing import measure_size
from overweave.agent.project.data.rescues import rescue_files, review_rescues
from overweave.agent.project.data.users import index_mounts, list_used_keys
from overweave.agent.project.files.origins import read_signature
from overweave.agent.project.files.shipping import delete_unused_files
from overweave.agent.project.inspection import digest_inputs
from overweave.agent.project.releases.retention import remove_releases
from overweave.agent.runtime.serving import hide_containers

from .downgrades import CensusTaker, stop_unless_changed
from .hooks import Hook, run_hooks
from .keeping import Keeper, KeepingOrder, is_edited
from .replacement import Rollout, RolloutOrder, drain_containers, replace_containers
from .starts import Starter
from .stopping import stop_containers, stop_with_compose

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence


def start_services(
    project: HostProject,
    services: dict[str, Started],
    inputs: Mapping[str, Inputs],
    data: Sequence[str],
    named: Sequence[str],
    deployed: Deployment,
    no_deps: bool,
    forced: Sequence[str],
    rollouts: Sequence[RolloutOrder],
    keeping: KeepingOrder,
    seconds: float,
    held: Sequence[str],
) -> None:
    """Run `docker compose up`, and have it recreate the services with a change that it can't see. One that
    has written files keeps those, unless Compose itself would replace it.

    ``data`` has the keys of the data that they start on, and ``named`` those of its anonymous volumes that
    the override mounts by name. The ``forced`` services are recreated in any case, and those in ``rollouts``
    are replaced in steps. The tool is told before any of the ``held`` ones stops.
    """
    record, restarted, before = project.record, [], dict(project.record["started"])
    rolling = {order["service"]: order for order in rollouts}
    clear_leftovers(project, services)
    former, definitions, censuses = _list_ids(project, services), Definitions(project), CensusTaker(project)
    broken = find_broken_services(project, definitions, services)
    if keeping["is_undo"]:
        _announce_stops(held)
        stop_unless_changed(project, services)
    unchanged = {
        name for name in services.keys() & before if before[name]["settings"] == services[name]["settings"]
    }
    for name, wanted in services.items():
        wanted["inputs"] = digest_inputs(project, **inputs[name])
        last = {**wanted, **record["started"].get(name, wanted)}
        must_restart = is_replaced(last["follows"], wanted["follows"])  # type: ignore[arg-type]
        is_outdated = (last["content"], last["inputs"]) != (wanted["content"], wanted["inputs"])
        if is_outdated or last.get("has_old_content"):
            wanted["has_old_content"] = True
        if name in before and "restarted_at" in before[name]:
            wanted["restarted_at"] = before[name]["restarted_at"]
        if any(is_listening(project, key) for key in former.get(name, ())):
            wanted["has_listened"] = True
        starts_first = name in rolling and rolling[name]["starts_first"]
        if is_outdated or (must_restart and starts_first):
            record["outdated"].append(name)
        elif must_restart:
            restarted.append(name)
    if not keeping["is_undo"]:
        censuses.list_files(definitions, services, keeping["compared"])
        for name in (name for name in services if has_census(project, name)):
            services[name]["has_other_code"] = True
    remade = {*forced, *broken} - {*record["outdated"]}
    record["outdated"] += sorted(remade)
    restarted = [name for name in restarted if name not in remade]
    rolling = {name: order for name, order in rolling.items() if name not in restarted}
    record["started"].update(services)
    record["deployed"] = deployed
    review_rescues(project, services, keeping["returning"])
    claim_data(project, data, named)
    outdated = former.keys() & {*record["outdated"]}
    # With other settings, a network that the files lack may be one that they had.
    further = {name: broken[name] for name in unchanged & broken.keys()}
    starter = Starter(project, no_deps=no_deps, further=further, on_start=censuses.note_start)
    try:
        edited = {name for name in former if is_edited(before.get(name), services[name])}
        keeper = Keeper(project, starter, keeping, seconds)
        # Only Compose's own rule removes any other container.
        keeper.find_writers(definitions, {*outdated, *(former.keys() - edited)} - {*forced}, edited)
        if not keeping["is_undo"]:
            # A build may have given the image that runs already.
            steady = unchanged - edited - outdated - {*restarted}
            _announce_stops([n for n in held if not (n in steady and keeper.keeps_image(definitions, n))])
        done = keeper.update_writers(outdated, broken, rolling)
        rolling = {n: order for n, order in rolling.items() if not keeper.keeps_files(n)}
        pending = services.keys() - rolling.keys() - done
        starter.renew_services(pending & outdated, "--force-recreate")
        starter.restart_services(pending.intersection(restarted) - outdated)
        starter.renew_services(pending - outdated - {*restarted})
        record["outdated"] = sorted({*record["outdated"]} - (services.keys() - rolling.keys()))
        updates = [
            Rollout.begin(
                order, is_forced=n in outdated, copied=keeping["copied"] if n in keeper.writers else None
            )
            for n, order in rolling.items()
        ]
        starter.pinner.require_tool()
        failed = replace_containers(project, updates, starter, seconds)
        record["outdated"] = sorted({*record["outdated"]} - rolling.keys() | {*failed})
        for name in services.keys() - {*failed}:
            services[name].pop("has_old_content", None)
            record["rescues"].pop(name, None)
        record["started"].update({name: before[name] for name in failed if name in before})
        record_shapes(project, definitions, services.keys() - {*failed}, before, former)
    except Failure:
        _record_failure(project, definitions, services, former, {n: before[n] for n in remade & unchanged})
        raise
    finally:
        censuses.finish()
        observe_data(project, list_used_keys(project, services))
        project.save_record()


def _announce_stops(services: Sequence[str]) -> None:
    """Wait until the callers of some services are held. Raises `EOFError` if the tool is gone."""
    if services:
        send_question(services)


def _record_failure(
    project: HostProject,
    definitions: Definitions,
    services: Collection[str],
    former: Mapping[str, set[str]],
    remade: Mapping[str, Started],
) -> None:
    """Note how far a failed start has come. ``former`` has the IDs of the services' containers before it, and
    ``remade`` the last starts of those that were to be recreated with nothing changed."""
    with contextlib.suppress(Failure):
        clear_leftovers(project, services)
    present = _list_ids(project, services)
    record_shapes(
        project, definitions, [n for n, ids in present.items() if ids.isdisjoint(former.get(n, ()))]
    )
    # Nothing has happened to these, so no later run has anything to finish or to undo.
    intact = {
        name: last for name, last in remade.items() if name in former and present.get(name) == former[name]
    }
    project.record["outdated"] = sorted({*project.record["outdated"]} - intact.keys())
    project.record["started"].update(intact)


def _list_ids(project: HostProject, services: Collection[str]) -> dict[str, set[str]]:
    """Return the IDs of the containers of those services that have any, without the surplus ones."""
    ids: dict[str, set[str]] = {}
    entries = project.list_entries(services)
    surplus = list_surplus(entries)
    for entry in (entry for entry in entries if entry not in surplus):
        ids.setdefault(get_label(entry, "service"), set()).add(entry["Id"])
    return ids


def claim_data(project: HostProject, keys: Sequence[str], named: Sequence[str]) -> None:
    """Mark the data that services are about to get as this host's own."""
    record = project.record
    for key in keys:
        details = record["details"].setdefault(key, {})
        if record["data"].get(key) not in (OWN, ARRIVED):
            restored_at = None if key in record["data"] else details.get("restored_at")
            details = record["details"][key] = CopyDetails(volume=locate_data(project, key).volume)
            if restored_at:
                details["restored_at"] = restored_at
        record["data"][key], details["is_named"] = OWN, key in named
    project.save_record()


def create_services(
    project: HostProject,
    services: dict[str, Started],
    inputs: Mapping[str, Inputs],
    data: Sequence[str],
    named: Sequence[str],
    returning: Sequence[str],
) -> None:
    """Give services their containers as `start_services` does, and start none."""
    for name, wanted in services.items():
        wanted["inputs"] = digest_inputs(project, **inputs[name])
    claim_data(project, data, named)
    clear_leftovers(project, services)
    review_rescues(project, services, returning)
    Starter(project, no_deps=True).run_compose(services, "--no-start")
    hand_over_rescues(project, services)
    project.record["started"].update(services)
    record_shapes(project, Definitions(project), services)
    observe_data(project, list_used_keys(project, services))
    project.save_record()


def stop_services(project: HostProject, services: Sequence[str]) -> None:
    """Stop the services' containers. Compose does that where it can, and runs `pre_stop`."""
    used, in_use = list_used_keys(project, services), list_used_keys(project, services, running=True)
    if os.path.isdir(project.record["folder"]):
        with contextlib.suppress(ChangedFile):
            _stop_with_compose(project, services)
    # Unlike the list, an inspection waits for a start that is under way.
    found = (project.engine.get(f"/containers/{e['Id']}/json") for e in project.list_entries(services))
    if ids := [c["Id"] for c in found if c and c["State"]["Status"] not in STOPPED]:
        stop_containers(project, ids)
    # Also of a project that was started by hand: nothing else leads to the anonymous volumes of a removed
    # container.
    if used:
        observe_data(project, in_use, has_run=True)
        observe_data(project, used)
        create_root()
        project.save_record()


def _stop_with_compose(project: HostProject, services: Sequence[str]) -> None:
    try:
        stop_with_compose(project, services)
    except Failure:
        # It refuses all services if the files lack one, and the others may have hooks.
        for service in services if services[1:] else ():
            stop_with_compose(project, [service], "")


def remove_services(
    project: HostProject,
    services: Sequence[str],
    stop: bool,
    volumes: bool,
    drain: float,
    hooks: Sequence[Hook],
    copied: Copied | None,
) -> None:
    """Remove the services' containers, and rescue what they have written, unless ``copied`` is None.

    Without ``stop``, a container that runs is an error: it may have changed data that was copied. With
    ``drain``, they first leave their names for so many seconds. The ``hooks`` are those that the host's files
    no longer have.
    """
    running = [entry["Id"] for entry in project.list_entries(services) if entry["State"] == "running"]
    if drain:
        drain_containers(running, drain)
    run_hooks(hooks, running)
    if stop:
        stop_services(project, services)
    if drain:
        hide_containers(())
    if copied is not None:
        rescue_files(project, project.list_entries(services), copied)
    if ids := [entry["Id"] for entry in project.list_entries(services)]:
        run_program("the containers can't be removed", "docker", "rm", *["--volumes"] * volumes, *ids)
    if os.path.isdir(STATE_FOLDER):
        project.record["started"] = {
            name: last for name, last in project.record["started"].items() if name not in services
        }
        for name in services:
            project.record["journal"].pop(name, None)
        project.save_record()


def _list_volumes(project: HostProject) -> list[Any]:
    own = {locate_data(project, key).volume for key in project.record["data"] if is_anonymous(key)}
    volumes = project.engine.get("/volumes")["Volumes"] or ()
    return [v for v in volumes if get_label(v, "project") == project.name or v["Name"] in own]


def measure_volumes(project: HostProject) -> dict[str, int | None]:
    """Return the bytes of each volume that `remove_volumes` removes; None if its files lie elsewhere."""
    return {
        v["Name"]: measure_size(v["Mountpoint"]) if v["Driver"] == "local" and not v.get("Options") else None
        for v in _list_volumes(project)
    }


def remove_volumes(project: HostProject) -> None:
    """Remove the project's volumes and shipped files. Its record goes, too, unless data remains."""
    if names := [volume["Name"] for volume in _list_volumes(project)]:
        run_program("the volumes can't be removed", "docker", "volume", "rm", *names)
    _remove_files(project)


def remove_secrets(project: HostProject) -> None:
    """Remove the shipped files and the releases from a host that leaves. Its data stays."""
    project.record["started"], manifest = {}, project.manifest
    # The variables also go from a folder that has data.
    for path in (f"{project.record['folder']}/{name}" for name in COMPOSE_FILES):
        if path in manifest and read_signature(path) == manifest[path].signature:
            os.unlink(path)
    _remove_files(project)


def _remove_files(project: HostProject) -> None:
    remove_releases(project)
    forget_addresses(project)
    with contextlib.suppress(FileNotFoundError):
        os.unlink(f"{STATE_FOLDER}/{project.name}.digests")
    delete_unused_files(project, [], in_writable_mounts=True)
    marks, index = project.record["data"], index_mounts(project)
    kept = {key: mark for key, mark in marks.items() if inspect_data(project, index, key)["has_data"]}
    project.record["data"] = kept
    project.record["details"] = {key: seen for key, seen in project.record["details"].items() if key in kept}
    project.save_record()
    if kept:
        send_frame(
            NOTE, f"this data stays: {', '.join(locate_data(project, key).path or key for key in kept)}"
        )
        return
    run_program("", "find", f"{ROOT}/{project.name}", "-type", "d", "-empty", "-delete")
    remove_records(project)
