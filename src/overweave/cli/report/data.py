"""The reports for ``--json`` that several subjects share."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from overweave.backends.choice import FleetBackendSupport
from overweave.backends.cluster_store.steps.store_keys import PutKeys
from overweave.backends.routed.steps.policy import SetPolicy
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import Cause, Matrix, PairResult
from overweave.checks.status import State
from overweave.core.findings import Finding, Preflight
from overweave.fleet.fault import Checkup, Fault
from overweave.fleet.layers import get_check_layer
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.system.audit_log import AuditEntry, AuditLog
from overweave.remote.steps import Plan, Stage, Step, WriteFile

from .proof.numbers import sanitise_measurement
from .serialise import JsonObject, build_json_report, dataclass_to_json, pick_attributes, to_json_value


@to_json_value.register
def proof_to_json(result: Matrix) -> JsonObject:
    """Return the JSON report of a connectivity test between all hosts. docs/reference/proof.schema.json
    explains the keys."""
    return {
        **build_json_report(
            "proof",
            result,
            "network green seconds hosts checks between",
            median=sanitise_measurement(result.median),
        ),
        "pairs": [_pair_to_json(result, pair) for pair in result.pairs],
        **pick_attributes(
            result, "evidence", causes=[cause.summary for cause in result.causes], diagnosis=result.causes
        ),
        **pick_attributes(result, "left_out closed" if result.closed else "left_out"),
        **({"unseen": dict(result.unseen)} if result.unseen else {}),
        "without_perl": list(result.without_perl),
        "isolation": [pick_attributes(probe, "from to reached") for probe in result.isolation],
        "outside": [pick_attributes(probe, "from to reached wanted") for probe in result.outside],
        "clear": _cleartext_counts_to_json(result) if result.traffic else None,
        "egress": [pick_attributes(attempt, "from to state detail") for attempt in result.egress],
    }


def _pair_to_json(result: Matrix, pair: PairResult) -> JsonObject:
    """Convert a pair's results to JSON. This avoids `pick_attributes`, which is too slow for the pairs of a
    large fleet."""
    return {
        "from": pair.source,
        "to": pair.target,
        "green": pair.green,
        "cell": result.cell(pair.source, pair.target).value,
        "failed": list(pair.failed),
        "checks": _verdicts_to_json(pair.checks),
        "underlay": _verdicts_to_json(pair.underlay),
    }


def _verdicts_to_json(verdicts: Mapping[str, Verdict]) -> JsonObject:
    return {
        check: {
            "ok": verdict.ok,
            "detail": verdict.detail,
            "milliseconds": sanitise_measurement(verdict.milliseconds),
            "loss": sanitise_measurement(verdict.loss),
        }
        for check, verdict in verdicts.items()
    }


@to_json_value.register
def _cause_to_json(cause: Cause) -> JsonObject:
    return (
        dataclass_to_json(cause)
        if cause.check
        else pick_attributes(cause, "rule where seen fix issues pairs")
    )


def _cleartext_counts_to_json(result: Matrix) -> JsonObject:
    """Convert each host's counts of unencrypted and encrypted packets to JSON."""
    names = "packets encrypted seen wrong"
    hosts = {host: pick_attributes(sent, names, packets=sent.clear) for host, sent in result.traffic.items()}
    return pick_attributes(result, "encryption packets encrypted", packets=result.clear, hosts=hosts)


def plan(result: Plan, **extra_keys: object) -> JsonObject:
    """Return the JSON report of a plan, with ``extra_keys`` added."""
    return build_json_report("plan", empty=not result, stages=result.stages, **extra_keys)


@to_json_value.register
def _stage_to_json(stage: Stage) -> JsonObject:
    """Convert one titled group of a plan's steps to JSON."""
    return {"title": stage.title, "steps": [_step_to_json(step) for step in stage.steps]}


def _step_to_json(step: Step) -> JsonObject:
    values = pick_attributes(
        step, "host step does why restarts destructive", step=type(step).__name__, does=str(step)
    )
    if isinstance(step, WriteFile):
        values |= pick_attributes(step, "path content previous")
    if isinstance(step, SetPolicy):
        values |= pick_attributes(step, "cuts unread gained lost unprotected")
    if isinstance(step, PutKeys):
        values["keys"] = [
            pick_attributes(
                write, "key", old=_decode_store_value(write.old), new=_decode_store_value(write.new)
            )
            for write in step.writes
        ]
    return values


def _decode_store_value(value: bytes | None) -> str | None:
    """Decode the value of a store key. None stands for a key that does not exist."""
    return None if value is None else value.decode(errors="replace")


def applied_plan_to_json(planned: Plan, proof: Matrix | None, seconds: float) -> JsonObject:
    """Return the JSON keys that all reports of an applied plan share.

    ``seconds`` is the whole run's duration. ``proof`` is the connectivity test after the change, or None if
    none ran.
    """
    return {"changed": bool(planned), "seconds": seconds, "stages": planned.stages, "proof": proof}


def store_rebuild_to_json(written: Plan, seconds: float, proof: Matrix | None = None) -> JsonObject:
    """Return the JSON report of `overweave store-rebuild`. ``written`` is the applied plan, and ``proof`` the
    connectivity test after it, if one ran."""
    return build_json_report("store-rebuild", **applied_plan_to_json(written, proof, seconds))


def host_change_to_json(
    kind: str, hosts: tuple[str, ...], address: str, planned: Plan, proof: Matrix | None, seconds: float
) -> JsonObject:
    """Return the JSON report of adding, removing or replacing hosts.

    ``kind`` is ``host-added``, ``host-removed`` or ``host-replaced``. ``address`` is that of the host
    that left, null if unknown.
    """
    return build_json_report(
        kind, hosts=hosts, address=address or None, **applied_plan_to_json(planned, proof, seconds)
    )


def preflight_to_json(result: Preflight) -> JsonObject:
    return build_json_report("preflight", result, "passed seconds hosts findings")


@to_json_value.register
def finding_to_json(item: Finding) -> JsonObject:
    """Convert a check's finding to JSON.

    The key ``peer`` names the second host if the finding is about traffic between two, and is ""
    otherwise. The key ``effects`` lists the finding's symptoms, with their ``fix`` left empty.
    """
    effects = [replace(effect, fix="") for effect in item.effects]
    return pick_attributes(
        item,
        "check severity host peer seen matters fix log",
        layer=get_check_layer(item.check),
        effects=effects,
    )


@to_json_value.register
def _fault_to_json(fault: Fault) -> JsonObject:
    """Convert a fault to JSON. The key "repair" lists what `overweave repair` would do, and is empty if the
    task can't help."""
    return finding_to_json(fault.finding) | {"repair": [str(step) for step in fault.remedies]}


def checkup_to_json(result: Checkup) -> JsonObject:
    """Return the JSON report of `overweave doctor`."""
    return build_json_report("doctor", result, "healthy seconds hosts", findings=result.faults)


def repair_to_json(
    before: Checkup, planned: Plan, done: Done, after: Checkup, seconds: float, error: object = None
) -> JsonObject:
    """Return the JSON report of `overweave repair`, with the faults found ``before`` and ``after`` it.

    ``done`` records the applied steps and the gossip partitions found (the key ``islands``). ``seconds``
    is the whole run's duration, and ``error`` what aborted the run, if anything did.
    """
    return build_json_report(
        "repair",
        healthy=after.healthy,
        changed=bool(done.steps),
        seconds=seconds,
        islands=done.islands,
        before=before.faults,
        stages=planned.stages,
        after=after.faults,
        error=None if error is None else str(error),
    )


def audit_to_json(entries: Sequence[AuditEntry], logs: Mapping[str, AuditLog]) -> JsonObject:
    unreadable = {host: log.broken for host, log in logs.items() if log.broken}
    truncated_hosts = [host for host, log in logs.items() if log.cut]
    return build_json_report("audit", entries=entries, unreadable=unreadable, older_left_out=truncated_hosts)


@to_json_value.register
def _audit_entry_to_json(entry: AuditEntry) -> JsonObject:
    names = "time host run kind task who sudo_user from overweave plan steps step outcome seconds error"
    return pick_attributes(
        entry, names, **{"from": entry.came_from}, overweave=entry.version, step=entry.about
    )


def backends_to_json(result: FleetBackendSupport) -> JsonObject:
    return build_json_report("backends", fits=result.fits, **dataclass_to_json(result))


def status_to_json(result: State) -> JsonObject:
    values = dataclass_to_json(result)
    del values["words"]  # They are for people.
    del values["are_monitors_optional"]  # `healthy` and `warnings` show its effect.
    values |= values.pop("data")
    return build_json_report("status", healthy=result.healthy, **values)
