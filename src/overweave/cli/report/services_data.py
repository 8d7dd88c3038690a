"""A proof of services for ``--json``."""

from __future__ import annotations

from collections.abc import Mapping

from overweave.backends.swarm.services.matrix import KINDS, ExistingProof, Proven, ServiceProof
from overweave.overlay.proof.matrix import Verdict
from overweave.overlay.syn_verdicts import NotChecked

from .serialise import Data, keys, report


def services(result: ServiceProof) -> Data:
    """``checks`` has the result of each host and path; null if it was not tested."""

    def of_host(verdicts: Mapping[str, Verdict]) -> Data:
        return {kind: keys(verdicts[kind], "ok detail") if kind in verdicts else None for kind in KINDS}

    names = "network green seconds hosts checks large_answers left_out causes without_ipvs"
    checks = {host: of_host(result.checks.get(host, {})) for host in result.hosts}
    return report("services", result, names, checks=checks, large_answers=_by_host(result.large))


def existing(result: ExistingProof) -> Data:
    """``passed``, ``red`` and ``not_checked`` are numbers of checks."""
    names = "green passed red not_checked seconds hosts services causes without_ipvs"
    by_name = {its.placed.service.name: _service(its) for its in result.services}
    return report("existing-services", result, names, services=by_name)


def _service(proven: Proven) -> Data:
    placed = proven.placed
    hosts = {task: container.host for task, container in placed.containers.items()}
    names = "way at checks seen_as keeps_address"
    return {
        "green": proven.green,
        "tasks": {task.name: hosts.get(task.name) for task in placed.service.running},
        "port": placed.port if placed.listening else None,
        "problems": [_verdict(verdict) for verdict in proven.problems],
        "ways": [keys(path, names, way=path.kind, checks=_by_host(path.checks)) for path in proven.ways],
    }


def _by_host(verdicts: Mapping[str, Verdict]) -> Data:
    return {host: _verdict(verdict) for host, verdict in verdicts.items()}


def _verdict(verdict: Verdict) -> Data:
    return {"ok": None if isinstance(verdict, NotChecked) else verdict.ok, "detail": verdict.detail}
