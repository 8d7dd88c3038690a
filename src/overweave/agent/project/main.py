"""Carries out requests on projects, and lists them by the locks that they need."""

from __future__ import annotations

import contextlib
import os
import select
import threading
from typing import TYPE_CHECKING, Any

from overweave.agent.project.addresses.holders import hold_addresses, keep_names, remove_holders
from overweave.agent.project.addresses.requests import (
    forget_addresses,
    lift_holds,
    survey_addresses,
    write_addresses,
)
from overweave.agent.project.adoption.requests import (
    foresee_recreations,
    inspect_containers,
    read_given_values,
    read_host_files,
    save_adopted_files,
)
from overweave.agent.project.base.answering import answer_requests
from overweave.agent.project.base.host_project import (
    HostProject,
    RememberingEngine,
    create_root,
    lock_records,
)
from overweave.agent.project.base.records import mark_host, read_drain, update_record
from overweave.agent.project.base.reserve import make_room
from overweave.agent.project.containers.console import attach_docker, attach_logs
from overweave.agent.project.containers.copying import receive_container_files, send_container_files
from overweave.agent.project.containers.host_names import find_named_paths
from overweave.agent.project.containers.written_files import survey_written_files
from overweave.agent.project.data.archives import receive_archive, send_archive
from overweave.agent.project.data.census import compare_censuses
from overweave.agent.project.data.copies import inspect_copies, list_copies, remove_copy
from overweave.agent.project.data.disks import forget_disk
from overweave.agent.project.data.holes import fetch_sparse_files, serve_sparse_files
from overweave.agent.project.data.placing import (
    leave_data,
    prepare_copy,
    read_labels,
    renew_place,
    seal_data,
)
from overweave.agent.project.data.requests import find_hidden_data, survey_moves
from overweave.agent.project.data.rescues import list_rescues, remove_rescue
from overweave.agent.project.data.room import clear_way, require_room, survey_room
from overweave.agent.project.data.sharing import list_sharing_groups
from overweave.agent.project.data.sync import fetch_changes, serve_changes
from overweave.agent.project.data.verification import (
    accept_copy,
    describe_source,
    place_copy,
    send_entries,
    treat_differences,
)
from overweave.agent.project.data.volumes import replace_volume
from overweave.agent.project.files.saved_contents import replace_links
from overweave.agent.project.files.scratch import resolve_files, verify_files
from overweave.agent.project.files.shipping import compare_files, copy_files, delete_unused_files
from overweave.agent.project.health.engine import is_engine_prompt
from overweave.agent.project.holds.callees import survey_callees
from overweave.agent.project.holds.quiet import await_quiet
from overweave.agent.project.holds.servers import describe_servers, examine_servers
from overweave.agent.project.holds.stalls import list_stalled_callers
from overweave.agent.project.images.archives import send_image
from overweave.agent.project.images.copies import describe_image, find_image, receive_image
from overweave.agent.project.images.making import build_images, list_image_volumes, pull_by_digest, pull_image
from overweave.agent.project.leaving.handover import hand_over_data
from overweave.agent.project.leaving.remains import survey_remains
from overweave.agent.project.leaving.removal import forget_project, remove_own_files, remove_project_folder
from overweave.agent.project.one_offs.lent_tags import keep_images, return_tags
from overweave.agent.project.one_offs.proxy_settings import check_proxy_settings
from overweave.agent.project.one_offs.requests import (
    find_release_image,
    remove_one_offs,
    run_service,
)
from overweave.agent.project.one_offs.staged_data import provide_data
from overweave.agent.project.readiness.members import (
    await_members,
    describe_readiness,
    list_failing_containers,
    survey_silence,
)
from overweave.agent.project.readiness.problems import describe_troubles
from overweave.agent.project.readiness.waiting import await_services
from overweave.agent.project.readiness.watching import watch_services
from overweave.agent.project.readiness.work import await_work, list_preparing
from overweave.agent.project.releases.kept_files import inspect_releases, receive_snapshot
from overweave.agent.project.releases.retention import read_history, update_history
from overweave.agent.project.releases.snapshots import read_snapshot, save_snapshot, send_saved_files
from overweave.agent.project.services.control import await_containers, start_containers
from overweave.agent.project.services.downgrades import stop_unless_changed
from overweave.agent.project.services.hooks import read_stop_hooks
from overweave.agent.project.services.replacement import settle_updates
from overweave.agent.project.services.requests import (
    create_services,
    measure_volumes,
    remove_secrets,
    remove_services,
    remove_volumes,
    start_services,
    stop_services,
)
from overweave.agent.project.services.restore import restore_backup
from overweave.agent.project.visits.requests import list_logging, read_logs, visit_sites
from overweave.agent.project.visits.starting import survey_starts

from .inspection import inspect_project, survey_health
from .survey import survey_projects

if TYPE_CHECKING:
    from collections.abc import Iterator

READING: tuple[Any, ...] = (
    survey_addresses,
    find_release_image,
    survey_projects,
    survey_health,
    await_members,
    describe_readiness,
    describe_troubles,
    list_preparing,
    measure_volumes,
    list_failing_containers,
    survey_silence,
    survey_callees,
    read_given_values,
    visit_sites,
    is_engine_prompt,
    list_logging,
    survey_starts,
    read_logs,
    read_stop_hooks,
    read_labels,
    describe_image,
    list_image_volumes,
    survey_moves,
    survey_room,
    find_hidden_data,
    list_sharing_groups,
    inspect_copies,
    list_copies,
    list_rescues,
    survey_written_files,
    find_named_paths,
    survey_remains,
    compare_censuses,
    read_history,
    read_drain,
    read_snapshot,
    inspect_releases,
    resolve_files,
    inspect_containers,
    read_host_files,
    foresee_recreations,
    send_saved_files,
    send_container_files,
)
UNLOCKED: tuple[Any, ...] = (
    *READING,
    describe_servers,
    examine_servers,
    list_stalled_callers,
    await_quiet,
    keep_names,
    lift_holds,
    hold_addresses,
    remove_holders,
    write_addresses,
    forget_addresses,
    attach_docker,
    attach_logs,
    run_service,
    remove_one_offs,
    receive_container_files,
    send_archive,
    serve_changes,
    serve_sparse_files,
    send_entries,
    describe_source,
    send_image,
)
COMPARING: tuple[Any, ...] = (inspect_project, compare_files, require_room)
WAITING: tuple[Any, ...] = (
    *COMPARING,
    stop_services,
    stop_unless_changed,
    start_containers,
    await_containers,
    remove_services,
    remove_rescue,
)
"""These wait for an earlier run, but don't need the folder of the projects."""
WRITING: tuple[Any, ...] = (
    update_record,
    verify_files,
    check_proxy_settings,
    build_images,
    pull_image,
    pull_by_digest,
    find_image,
    receive_image,
    copy_files,
    delete_unused_files,
    replace_volume,
    renew_place,
    seal_data,
    leave_data,
    remove_copy,
    forget_disk,
    clear_way,
    prepare_copy,
    fetch_changes,
    fetch_sparse_files,
    treat_differences,
    receive_archive,
    place_copy,
    accept_copy,
    provide_data,
    keep_images,
    return_tags,
    create_services,
    start_services,
    await_services,
    watch_services,
    await_work,
    remove_volumes,
    settle_updates,
    save_snapshot,
    receive_snapshot,
    save_adopted_files,
    restore_backup,
    update_history,
    mark_host,
    remove_secrets,
    remove_own_files,
    hand_over_data,
    remove_project_folder,
    forget_project,
)
INSPECTING: tuple[Any, ...] = (
    inspect_project,
    inspect_copies,
    list_copies,
    list_rescues,
    survey_written_files,
    find_named_paths,
    survey_remains,
    survey_moves,
    survey_room,
    find_hidden_data,
    list_sharing_groups,
)
"""Those of the above that may take long, and change nothing."""
ALLOWED_IN_DRY_RUN = (*READING, *COMPARING)
"""These leave nothing behind but cached digests. The tool sends no other request in a dry run."""


@contextlib.contextmanager
def _end_with_tool() -> Iterator[None]:
    """End this program, and so free its lock, if the tool goes away during the block."""
    ended, ending = os.pipe()

    def watch_input() -> None:
        poller = select.poll()
        poller.register(0, select.POLLRDHUP)
        poller.register(ended, select.POLLIN)
        if ended not in dict(poller.poll()):
            os._exit(0)

    (watcher := threading.Thread(target=watch_input)).start()
    try:
        yield
    finally:
        os.close(ending)
        watcher.join()
        os.close(ended)


@contextlib.contextmanager
def _open_project(request: Any, name: str) -> Iterator[HostProject]:
    """Yield the project for a request, with the folder and the lock that this needs."""
    if request in WRITING:
        create_root()
    with contextlib.ExitStack() as stack:
        if request in INSPECTING:
            stack.enter_context(_end_with_tool())
        if request not in UNLOCKED:
            stack.enter_context(lock_records())
        project = HostProject(name, RememberingEngine() if request in INSPECTING else None)
        if request in WRITING:
            make_room()
            replace_links(project)
        yield project


def main(token: str) -> None:
    answer_requests((*UNLOCKED, *WAITING, *WRITING), (attach_docker, attach_logs, run_service), _open_project)
