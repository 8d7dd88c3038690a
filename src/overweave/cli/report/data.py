"""The reports for ``--json`` that several subjects share."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from overweave.backends.choice import Abilities
from overweave.core.findings import Finding, Preflight
from overweave.overlay.doctor.fault import Checkup, Fault
from overweave.overlay.layers import layer_of
from overweave.overlay.proof.matrix import Cause, Matrix, Pair, Verdict
from overweave.overlay.status import State
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.audit_log import AuditLog, Entry
from overweave.remote.steps import Plan, PutKeys, Stage, Step, WriteFile
from overweave.remote.steps.policy import SetPolicy

from .numbers import finite
from .serialise import Data, all_keys, keys, plain, report


@plain.register
def matrix(result: Matrix) -> Data:
    """A proof; docs/reference/proof.schema.json says what the keys mean."""
    return {
        **report("proof", result, "network green seconds hosts checks between", median=finite(result.median)),
        "pairs": [_pair(result, pair) for pair in result.pairs],
        **keys(
            result, "evidence", causes=[cause.summary for cause in result.causes], diagnosis=result.causes
        ),
        **keys(result, "left_out closed" if result.closed else "left_out"),
        "without_perl": list(result.without_perl),
        "isolation": [keys(probe, "from to reached") for probe in result.isolation],
        "outside": [keys(probe, "from to reached wanted") for probe in result.outside],
        "clear": _clear(result) if result.traffic else None,
        "egress": [keys(one, "from to state detail") for one in result.egress],
    }


def _pair(result: Matrix, pair: Pair) -> Data:
    """Without `keys`, which is too slow for the pairs of a large fleet."""
    return {
        "from": pair.source,
        "to": pair.target,
        "green": pair.green,
        "cell": result.cell(pair.source, pair.target).value,
        "failed": list(pair.failed),
        "checks": _verdicts(pair.checks),
        "underlay": _verdicts(pair.underlay),
    }


def _verdicts(verdicts: Mapping[str, Verdict]) -> Data:
    return {
        check: {
            "ok": verdict.ok,
            "detail": verdict.detail,
            "milliseconds": finite(verdict.milliseconds),
            "loss": finite(verdict.loss),
        }
        for check, verdict in verdicts.items()
    }


@plain.register
def _cause(cause: Cause) -> Data:
    return all_keys(cause) if cause.check else keys(cause, "rule where seen fix issues pairs")


def _clear(result: Matrix) -> Data:
    names = "packets encrypted seen wrong"
    hosts = {host: keys(sent, names, packets=sent.clear) for host, sent in result.traffic.items()}
    return keys(result, "encryption packets encrypted", packets=result.clear, hosts=hosts)


def plan(result: Plan, **more: object) -> Data:
    return report("plan", empty=not result, stages=result.stages, **more)


@plain.register
def _stage(stage: Stage) -> Data:
    return {"title": stage.title, "steps": [_step(step) for step in stage.steps]}


def _step(step: Step) -> Data:
    values = keys(step, "host step does why restarts destructive", step=type(step).__name__, does=str(step))
    if isinstance(step, WriteFile):
        values |= keys(step, "path content previous")
    if isinstance(step, SetPolicy):
        values |= keys(step, "cuts unread gained lost unprotected")
    if isinstance(step, PutKeys):
        values["keys"] = [keys(it, "key", old=_decoded(it.old), new=_decoded(it.new)) for it in step.writes]
    return values


def _decoded(value: bytes | None) -> str | None:
    """null if there is no such key."""
    return None if value is None else value.decode(errors="replace")


def applied(planned: Plan, proof: Matrix | None, seconds: float) -> Data:
    """How reports of a change end. ``seconds`` are the whole run's; ``proof`` is null if none was made."""
    return {"changed": bool(planned), "seconds": seconds, "stages": planned.stages, "proof": proof}


def rebuilt(written: Plan, seconds: float, proof: Matrix | None = None) -> Data:
    return report("store-rebuild", **applied(written, proof, seconds))


def hosts_changed(
    kind: str, hosts: tuple[str, ...], address: str, planned: Plan, proof: Matrix | None, seconds: float
) -> Data:
    """``kind`` is ``host-added``, ``host-removed`` or ``host-replaced``. ``address`` is that of the host
    that left, null if unknown."""
    return report(kind, hosts=hosts, address=address or None, **applied(planned, proof, seconds))


def preflight(result: Preflight) -> Data:
    return report("preflight", result, "passed seconds hosts findings")


@plain.register
def finding(item: Finding) -> Data:
    """``peer`` is "" if the finding is not about a direction. Its ``effects`` have no remedy."""
    effects = [replace(effect, fix="") for effect in item.effects]
    return keys(
        item, "check severity host peer seen matters fix", layer=layer_of(item.check), effects=effects
    )


@plain.register
def _fault(fault: Fault) -> Data:
    """``repair`` lists what `fab repair` would do. It is empty if that can do nothing."""
    return finding(fault.finding) | {"repair": [str(step) for step in fault.remedies]}


def checkup(result: Checkup) -> Data:
    return report("doctor", result, "healthy seconds hosts", findings=result.faults)


def repair(
    before: Checkup, planned: Plan, done: Done, after: Checkup, seconds: float, error: object = None
) -> Data:
    """``seconds`` is the time of the whole run, ``islands`` are those that the gossip had, and ``error`` is
    what ended the run, if anything did."""
    return report(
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


def audit(entries: Sequence[Entry], logs: Mapping[str, AuditLog]) -> Data:
    unreadable = {host: log.broken for host, log in logs.items() if log.broken}
    cut = [host for host, log in logs.items() if log.cut]
    return report("audit", entries=entries, unreadable=unreadable, older_left_out=cut)


@plain.register
def _entry(entry: Entry) -> Data:
    names = "time host run kind task who sudo_user from overweave plan steps step outcome seconds error"
    return keys(entry, names, **{"from": entry.came_from}, overweave=entry.version, step=entry.about)


def backends(result: Abilities) -> Data:
    return report("backends", fits=result.fits, **all_keys(result))


def state(result: State) -> Data:
    values = all_keys(result)
    del values["words"]  # They are for people.
    values |= values.pop("data")
    return report("status", healthy=result.healthy, **values)
