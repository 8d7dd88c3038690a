"""Describes the user's files for a container that runs beside the release. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.agent.model.data_keys import parse_key
from overweave.agent.model.mount_paths import locate_mount
from overweave.agent.project.files.staged_files import StagedMount, Staging, locate_staging
from overweave.inventory.compose.normalize import is_true
from overweave.projects.reading.model import OVERRIDE_FILE, RENAMED
from overweave.projects.shipping.shipment import Shipment

from .decisions import Decisions


def describe_staging(
    decided: Decisions, shipment: Shipment, name: str, host: str, data: Sequence[str] = ()
) -> Staging:
    """Return the files of a host's shipment as a service mounts them. `Staging` explains ``data``."""
    bundle, record = decided.bundle, decided.states[host].record
    service = bundle.services[name]
    return Staging(
        rows=shipment.wanted_files,
        scopes=shipment.scopes,
        missing=shipment.named.get("missing", {}),
        top=locate_staging(bundle.name, f"{decided.intent.time:.6f}"),
        folder=shipment.folder,
        files=[*(RENAMED.get(path, path) for path in bundle.files), OVERRIDE_FILE],
        mounts=[
            StagedMount(
                path=shipment.follow_links(locate_mount(record, mount.path)),
                target=target,
                is_writable=not is_true(mount.written.get("read_only")),
            )
            for target, mount in service.mounts.items()
            if mount.scope
        ],
        attached=[shipment.follow_links(shipment.locate(path)) for path in service.attached],
        targets=list(service.mounts),
        volumes={
            mount.written["source"]: volume
            for mount in service.mounts.values()
            if (volume := parse_key(mount.source_key).volume)
        },
        data=list(data),
    )
