"""Reads projects again without the services of the hosts that a run skips."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from overweave.agent.model.placement import make_empty_record
from overweave.core.compose import ComposeSource
from overweave.core.errors import Refused
from overweave.overlay.session import Session
from overweave.projects.planning.placement import Wishes
from overweave.projects.reading.model import Bundle
from overweave.projects.reading.read import Reading, read_bundle

from .skipping import list_absent_services


def leave_out_absent(
    session: Session,
    sources: Sequence[ComposeSource],
    bundles: Sequence[Bundle],
    wishes: Mapping[str, Wishes],
    reading: Reading,
    away: Sequence[str],
) -> list[Bundle]:
    """Return the projects without the services whose hosts are all ``away``. Raises `Refused` if none is
    left."""
    remaining = []
    for source, bundle in zip(sources, bundles, strict=True):
        last = session.found.placements.get(bundle.name) or make_empty_record()["placement"]
        if not (absent := list_absent_services(bundle, last, wishes[bundle.name], away)):
            remaining.append(bundle)
            continue
        session.progress(
            "", f"warning: no host of {', '.join(absent)} answers, so {bundle.name} is updated without that"
        )
        if others := [name for name in bundle.services if name not in absent]:
            part = read_bundle(
                source,
                [*session.fleet.names, *away],
                replace(reading, services=others, adds_dependencies=False),
            )
            remaining.append(
                replace(part, fleet_socket=bundle.fleet_socket, socket_option=bundle.socket_option)
            )
    if not remaining:
        raise Refused(
            "all services are on hosts that don't answer", hint="`--place SERVICE=HOST` starts one elsewhere"
        )
    return remaining
