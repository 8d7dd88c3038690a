"""Asks the hosts what the planner needs to know of a project."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
from collections.abc import Iterable, Mapping, Sequence

from overweave.agent.model.mount_paths import get_relocated_paths
from overweave.agent.model.record_format import make_empty_record
from overweave.agent.model.releases import collect_image_contents, make_release_tag
from overweave.agent.model.shipping import DATABASE, READ_ONLY, WRITABLE, WRITE
from overweave.agent.project.data.adopted_mounts import WantedMounts
from overweave.agent.project.data.reports import WantedData
from overweave.agent.project.files.scratch import resolve_files
from overweave.agent.project.files.shipping import compare_files
from overweave.agent.project.inspection import inspect_project
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session
from overweave.projects.data.volumes import describe_volumes
from overweave.projects.planning.files import FileChanges
from overweave.projects.planning.held import Definitions
from overweave.projects.planning.intent import Intent
from overweave.projects.planning.missing_files import digest_listings
from overweave.projects.planning.obstacles import describe_needs
from overweave.projects.planning.packing import Guests
from overweave.projects.reading.model import RENAMED, Bundle
from overweave.projects.shipping.contents import choose_folder
from overweave.projects.shipping.shipment import Shipment
from overweave.projects.survey.facts import HostState, States
from overweave.projects.survey.remote import NoPython
from overweave.remote.facts.base.parsing import translate_parse_errors


def _describe_storage(bundle: Bundle) -> dict[str, str]:
    """Return the kind of scope of each place that may have data."""
    kinds = {key: WRITABLE if storage.is_writable else READ_ONLY for key, storage in bundle.storage.items()}
    mounts = (mount for service in bundle.services.values() for mount in service.mounts.values())
    return kinds | {mount.key: DATABASE for mount in mounts if mount.scope == DATABASE and mount.key in kinds}


def _list_mounted_signatures(bundle: Bundle) -> dict[str, str]:
    """Return what a host needs to tell data from the files that `up` ships."""
    local = dict.fromkeys((*RENAMED, *RENAMED.values()), "")
    for mount in (mount for service in bundle.services.values() for mount in service.mounts.values()):
        local |= {os.path.normpath(f"{mount.path}/{name}"): f.signature for name, f in mount.tree.items()}
    return local


def inspect_hosts(
    session: Session, bundle: Bundle, engines: Sequence[str], intent: Intent, companions: Sequence[str]
) -> States:
    """Return what each host has of a project. Only those with ``engines`` are asked. The ``companions`` are
    the services that the run's other projects may move."""
    services, folder = bundle.services, choose_folder(bundle)
    contents = collect_image_contents(intent.target.versions.values() if intent.target else ())
    mounts = WantedMounts(
        folder=folder,
        keys={
            name: {target: mount.key for target, mount in service.mounts.items()}
            for name, service in services.items()
        },
        borrowers=[name for name, service in services.items() if service.borrows_volumes],
    )
    images = [*bundle.list_images(), *(make_release_tag(bundle.name, content) for content in contents)]
    listings = digest_listings(bundle)

    def inspect_host(host: str) -> HostState:
        with (
            contextlib.suppress(NoPython),
            translate_parse_errors("its state of the project can't be read", host=host),
        ):
            if host in engines:
                placed = {name for name, hosts in intent.wishes.items() if host in hosts}
                expected = [key for key, storage in bundle.storage.items() if placed & {*storage.services}]
                with bundle.remote.open(
                    session,
                    host,
                    inspect_project,
                    mounts=mounts,
                    data=WantedData(
                        kinds=_describe_storage(bundle),
                        expected=expected,
                        companions=companions,
                        volumes=describe_volumes(bundle),
                    ),
                    images=images,
                    inputs={name: service.input_arguments for name, service in services.items()},
                    needs=describe_needs(bundle),
                    renders=bool(bundle.unselected),
                    listings=listings,
                    networks=sorted(bundle.summary.network_names.values()),
                ) as asked:
                    return HostState.decode(asked.await_answer(lambda _: _list_mounted_signatures(bundle)))
        return HostState(make_empty_record() | {"folder": folder})

    return session.each(session.fleet.names, inspect_host).all()


def resolve_guests(
    session: Session, bundle: Bundle, guests: Iterable[Guests]
) -> dict[str, list[Definitions]]:
    """Let each host's Compose resolve the definitions of its guests."""

    def resolve_on_host(found: Guests) -> Definitions:
        top = f"/run/overweave-{secrets.token_hex(8)}"
        scratch = found.shipment.move_to_scratch(top)
        with bundle.remote.open(
            session, found.host, resolve_files, scratch.wanted_files, scratch.scopes, top, scratch.folder
        ) as request:
            text = request.send_files(scratch.files)
        with translate_parse_errors("Compose's description of a release can't be read", host=found.host):
            return dict(json.loads(text.replace(top, "")))

    by_host = group_by_key((found.host, found) for found in guests)
    return session.each(by_host, lambda host: [*map(resolve_on_host, by_host[host])]).all()


def compare_shipments(
    session: Session, bundle: Bundle, states: States, shipments: Mapping[str, Shipment]
) -> dict[str, FileChanges]:
    def compare_on_host(host: str) -> FileChanges:
        shipment, state = shipments[host], states[host]
        if not state.has_files and not get_relocated_paths(state.record):
            return FileChanges(dict.fromkeys(shipment.files, WRITE))
        return FileChanges(
            *bundle.remote.call(
                session,
                host,
                compare_files,
                shipment.wanted_files,
                shipment.scopes,
                shipment.named,
                shipment.vacated,
            )
        )

    return session.each(shipments, compare_on_host).all()
