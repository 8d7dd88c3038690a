"""A proof of services for ``--json``."""

from __future__ import annotations

from collections.abc import Mapping

from overweave.backends.swarm.services.matrix import (
    PATH_KINDS,
    ServiceProof,
    UserServiceResult,
    UserServicesProof,
)
from overweave.checks.probing.syn_verdicts import NotChecked
from overweave.checks.probing.verdict import Verdict
from overweave.cli.report.serialise import JsonObject, build_json_report, pick_attributes


def service_proof_to_json(result: ServiceProof) -> JsonObject:
    """Return the JSON report of a reachability test with temporary swarm services.

    The key ``checks`` has, for each host, a result for each way of calling the services, or null for a way
    that was not tested.
    """

    def host_checks_to_json(verdicts: Mapping[str, Verdict]) -> JsonObject:
        return {
            kind: pick_attributes(verdicts[kind], "ok detail") if kind in verdicts else None
            for kind in PATH_KINDS
        }

    names = "network green seconds hosts checks large_answers left_out causes without_ipvs"
    checks = {host: host_checks_to_json(result.checks.get(host, {})) for host in result.hosts}
    return build_json_report(
        "services", result, names, checks=checks, large_answers=_host_verdicts_to_json(result.large)
    )


def existing_services_to_json(result: UserServicesProof) -> JsonObject:
    """Return the JSON report of a reachability test of the user's own swarm services.

    The keys ``passed``, ``red`` (failed) and ``not_checked`` are numbers of checks.
    """
    names = "green passed red not_checked seconds hosts services causes without_ipvs"
    by_name = {proven.placed.service.name: _service_to_json(proven) for proven in result.services}
    return build_json_report("existing-services", result, names, services=by_name)


def _service_to_json(proven: UserServiceResult) -> JsonObject:
    placed = proven.placed
    hosts = {task: container.host for task, container in placed.containers.items()}
    names = "way at checks seen_as keeps_address"
    return {
        "green": proven.green,
        "tasks": {task.name: hosts.get(task.name) for task in placed.service.running},
        "port": placed.port if placed.listening else None,
        "problems": [_verdict_to_json(verdict) for verdict in proven.problems],
        "ways": [
            pick_attributes(path, names, way=path.kind, checks=_host_verdicts_to_json(path.checks))
            for path in proven.ways
        ],
    }


def _host_verdicts_to_json(verdicts: Mapping[str, Verdict]) -> JsonObject:
    return {host: _verdict_to_json(verdict) for host, verdict in verdicts.items()}


def _verdict_to_json(verdict: Verdict) -> JsonObject:
    return {"ok": None if isinstance(verdict, NotChecked) else verdict.ok, "detail": verdict.detail}
