"""Services of Overweave that are there for one proof."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from overweave.core.model import PROBE_LABEL
from overweave.core.parallel import each
from overweave.core.protocols import Clock, Engine, Json
from overweave.core.waiting import wait_until
from overweave.overlay.proof.probes import command
from overweave.overlay.session import Session
from overweave.remote.facts.parsing import text

RUNNING_SECONDS = 60.0
"""From the creation of the services to a replica on every host: 3-5 s on three idle hosts."""
GONE_SECONDS = 30.0


def body(
    name: str, image: str, network_id: str, run: str, *, besides: Iterable[str], programs: Sequence[str] = ()
) -> dict[str, Any]:
    """The body of ``POST /services/create`` for a replica on all nodes ``besides`` some. It runs
    ``programs``, and ends by itself if it is never removed."""
    return {
        "Name": name,
        "Labels": {PROBE_LABEL: run},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": image,
                "Command": command(programs),
                "Labels": {PROBE_LABEL: run},
                "Hostname": "{{.Node.ID}}",
                "StopGracePeriod": 0,
            },
            "RestartPolicy": {"Condition": "none"},
            "Placement": {"Constraints": [f"node.id!={node}" for node in besides]},
            "Networks": [{"Target": network_id}],
        },
        "Mode": {"Global": {}},
        "EndpointSpec": {"Mode": "dnsrr", "Ports": []},
    }


@contextlib.contextmanager
def created(
    session: Session, manager: str, bodies: Iterable[Mapping[str, Json]], run: str
) -> Iterator[list[str]]:
    """The ids of new services, which last as long as the block. First removes what a killed run has left.

    Raises `EngineError` if the manager refuses.
    """
    engine = session.hosts[manager].engine
    with session.turn():
        for service in engine.services():
            if PROBE_LABEL in ((service.get("Spec") or {}).get("Labels") or {}):
                engine.remove_service(text(service.get("ID")))
        ids: list[str] = []
        # Removed in every case, also after Ctrl-C.
        try:
            for spec in bodies:
                ids.append(engine.create_service(spec))
            yield ids
        finally:
            with session.cancel.lifted():
                for id_ in ids:
                    engine.remove_service(id_)
                # The nodes stop their replicas one by one. Until then a teardown can't remove the image.
                each(
                    session.hosts,
                    lambda name: _await_end(session.hosts[name].engine, run, session.clock),
                    cancel=session.cancel,
                )


def _await_end(engine: Engine, run: str, clock: Clock) -> None:
    def gone() -> bool:
        return not any((c.get("Labels") or {}).get(PROBE_LABEL) == run for c in engine.containers())

    wait_until(gone, what="replicas end", seconds=GONE_SECONDS, clock=clock)
