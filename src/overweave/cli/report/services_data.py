"""A proof of services as plain dictionaries, for ``--json``."""

from __future__ import annotations

from typing import Any

from overweave.backends.swarm.services.matrix import KINDS, ServiceProof
from overweave.backends.swarm.services.results import ExistingProof, Proven
from overweave.overlay.knock_verdicts import NotChecked
from overweave.overlay.proof.matrix import Verdict

from .data import VERSION


def services(result: ServiceProof) -> dict[str, Any]:
    """``checks`` says for each host and way whether it works, and what was seen; null if it was not
    tested."""
    return {
        "version": VERSION,
        "kind": "services",
        "network": result.network,
        "green": result.green,
        "seconds": round(result.seconds, 3),
        "hosts": list(result.hosts),
        "checks": {
            host: {
                kind: {"ok": verdict.ok, "detail": verdict.detail}
                if (verdict := result.checks.get(host, {}).get(kind)) is not None
                else None
                for kind in KINDS
            }
            for host in result.hosts
        },
        "large_answers": {host: _verdict(verdict) for host, verdict in result.large.items()},
        "left_out": dict(result.left_out),
        "causes": list(result.causes),
        "without_ipvs": list(result.without_ipvs),
    }


def existing(result: ExistingProof) -> dict[str, Any]:
    """``passed``, ``red`` and ``not_checked`` are numbers of checks."""
    return {
        "version": VERSION,
        "kind": "existing-services",
        "green": result.green,
        "passed": result.passed,
        "red": result.red,
        "not_checked": result.not_checked,
        "seconds": round(result.seconds, 3),
        "hosts": list(result.hosts),
        "services": {its.placed.service.name: _service(its) for its in result.services},
        "causes": list(result.causes),
        "without_ipvs": list(result.without_ipvs),
    }


def _service(proven: Proven) -> dict[str, Any]:
    placed = proven.placed
    hosts = {task: container.host for task, container in placed.containers.items()}
    return {
        "green": proven.green,
        "tasks": {task.name: hosts.get(task.name) for task in placed.service.running},
        "port": placed.port if placed.listening else None,
        "problems": [_verdict(verdict) for verdict in proven.problems],
        "ways": [
            {
                "way": way.kind,
                "at": way.at,
                "checks": {host: _verdict(verdict) for host, verdict in way.checks.items()},
                "seen_as": {host: list(addresses) for host, addresses in way.seen_as.items()},
                "keeps_address": way.keeps_address,
            }
            for way in proven.ways
        ],
    }


def _verdict(verdict: Verdict) -> dict[str, Any]:
    return {"ok": None if isinstance(verdict, NotChecked) else verdict.ok, "detail": verdict.detail}
