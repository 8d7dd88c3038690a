"""Services of Overweave that are there for one proof."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from overweave.agent.model.labels import PROBE_LABEL
from overweave.checks.proof.probes import build_probe_command
from overweave.core.parallel import run_parallel
from overweave.core.protocols import Clock, Engine, Json
from overweave.core.waiting import wait_until
from overweave.fleet.session import Session
from overweave.remote.facts.base.parsing import require_text

REPLICA_START_SECONDS = 60.0
"""The time allowed from creating the services to a replica on every host; it takes 3-5 s on three idle
hosts."""
REPLICA_STOP_SECONDS = 30.0


def build_service_spec(
    name: str,
    image: str,
    network_id: str,
    run_id: str,
    *,
    excluded_nodes: Iterable[str],
    programs: Sequence[str] = (),
) -> dict[str, Any]:
    """Build the body of ``POST /services/create`` for a test service with a replica on every node not in
    ``excluded_nodes``, labelled with ``run_id``.

    Each replica runs the shell commands ``programs`` in the background, and exits after a time limit in
    case it is never removed.
    """
    return {
        "Name": name,
        "Labels": {PROBE_LABEL: run_id},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": image,
                "Command": build_probe_command(programs),
                "Labels": {PROBE_LABEL: run_id},
                "Hostname": "{{.Node.ID}}",
                "StopGracePeriod": 0,
            },
            "RestartPolicy": {"Condition": "none"},
            "Placement": {"Constraints": [f"node.id!={node}" for node in excluded_nodes]},
            "Networks": [{"Target": network_id}],
        },
        "Mode": {"Global": {}},
        "EndpointSpec": {"Mode": "dnsrr", "Ports": []},
    }


@contextlib.contextmanager
def run_services(
    session: Session, manager: str, bodies: Iterable[Mapping[str, Json]], run_id: str
) -> Iterator[list[str]]:
    """Create temporary swarm services from the API specs ``bodies`` on the host ``manager``, yield their
    ids, and remove them when the block ends.

    ``run_id`` is the label value that identifies their containers. Test services left by a killed run are
    removed first. Raises `EngineError` if the manager refuses.
    """
    engine = session.hosts[manager].engine
    with session.turn():
        for service in engine.services():
            if PROBE_LABEL in ((service.get("Spec") or {}).get("Labels") or {}):
                engine.remove_service(require_text(service.get("ID")))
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
                run_parallel(
                    session.hosts,
                    lambda name: _await_replicas_gone(session.hosts[name].engine, run_id, session.clock),
                    cancel=session.cancel,
                )


def _await_replicas_gone(engine: Engine, run_id: str, clock: Clock) -> None:
    def are_replicas_gone() -> bool:
        return not any((c.get("Labels") or {}).get(PROBE_LABEL) == run_id for c in engine.containers())

    wait_until(are_replicas_gone, what="replicas end", seconds=REPLICA_STOP_SECONDS, clock=clock)
