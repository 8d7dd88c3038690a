"""Compares the user's files with the release that `run` uses."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.agent.model.releases import digest_settings
from overweave.agent.model.shipping import CONTROL, find_affected
from overweave.agent.project.files.shipping import compare_files
from overweave.core.compose import ComposeSource
from overweave.core.errors import OverweaveError
from overweave.fleet.session import Session
from overweave.projects.reading.model import Bundle
from overweave.projects.reading.read import Reading, read_bundle
from overweave.projects.shipping.contents import pack_services
from overweave.projects.survey.facts import HostState

from .one_offs import OneOff


def warn_of_differences(session: Session, source: ComposeSource, state: HostState, one_off: OneOff) -> None:
    """Warn if a checkout has a service otherwise than the host whose ``state`` this is. One that can't be
    read, or lacks the service, gets no warning: `run` needs no files."""
    project, service, host = one_off.project, one_off.service, one_off.host
    try:
        bundle = read_bundle(
            source,
            session.fleet.names,
            Reading(services=[service], adds_dependencies=False, entries=session.wanted.compose),
        )
        if bundle.name != project or service not in bundle.services or not state.record["folder"]:
            return
        shipment = pack_services(bundle, [service], state.record, {})
    except OverweaveError:
        return
    parts = list(_compare_definition(bundle, state, one_off))
    if shipment.users:
        actions, _, _ = bundle.remote.call(
            session, host, compare_files, shipment.wanted_files, shipment.scopes, shipment.named
        )
        # Compose's own files were packed for one service, so they always differ.
        mounted = {path: action for path, action in actions.items() if shipment.scopes.get(path) != CONTROL}
        if find_affected(mounted, shipment.scopes, shipment.users):
            parts.insert(0, "mounted files")
    if parts:
        session.progress(
            host,
            f"warning: {service} runs as it is deployed, and your files differ from that in: "
            f"{', '.join(parts)}; --from-files takes them, and `overweave up` deploys them",
        )


def _compare_definition(bundle: Bundle, state: HostState, one_off: OneOff) -> Iterator[str]:
    """Yield the parts of a service that differ."""
    service = bundle.services[one_off.service]
    version = state.record["history"]["running"].get(one_off.service)
    if version and version["settings"] != digest_settings(service.settings, service.content):
        yield "settings"
    if (build := bundle.builds.get(service.image)) and (built := state.record["built"].get(service.image)):
        digest, image_id = built
        if one_off.image not in ("", image_id):
            # The host knows the sources of its last build only, which a rollback has left.
            yield "perhaps the sources of its image"
        elif digest != build.digest:
            yield "the sources of its image"
