"""Merges several proofs of one network into one result: what failed once has failed. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import TypeVar

from .matrix import Isolation, Matrix, Outside, Traffic, Verdict

T = TypeVar("T", Isolation, Outside)


def merged(matrices: Sequence[Matrix]) -> Matrix:
    """One matrix of all runs, which have the same hosts and checks. It has no causes yet."""
    first, *others = matrices
    if not others:
        return first
    pairs = []
    for pair in first.pairs:
        runs = [run for m in matrices if (run := m.pair(pair.source, pair.target))]
        pairs.append(
            replace(
                pair,
                checks=_merge_verdicts([p.checks for p in runs], pair.wanted),
                underlay=_merge_verdicts([p.underlay for p in runs], tuple(pair.underlay)),
            )
        )
    return replace(
        first,
        pairs=tuple(pairs),
        seconds=sum(m.seconds for m in matrices),
        evidence={
            name: replace(
                e,
                sent=sum(m.evidence[name].sent for m in matrices),
                received=sum(m.evidence[name].received for m in matrices),
            )
            for name, e in first.evidence.items()
        },
        isolation=_worst(
            [tried for m in matrices for tried in m.isolation], lambda tried: bool(tried.reached)
        ),
        outside=_worst([tried for m in matrices for tried in m.outside], lambda tried: not tried.reached),
        traffic={
            name: _merge_traffic([m.traffic[name] for m in matrices if name in m.traffic])
            for name in first.traffic
        },
        causes=(),
    )


def _merge_traffic(runs: Sequence[Traffic]) -> Traffic:
    """All packets of all runs. In each of them some must have been encrypted."""
    silent = sum(not sent.encrypted for sent in runs)
    problem = next((sent.problem for sent in runs if sent.problem), "")
    if silent and not problem and any(sent.encrypted for sent in runs):
        problem = f"no encrypted packet left it in {silent} of {len(runs)} runs"
    return Traffic(
        sum(sent.clear for sent in runs),
        sum(sent.encrypted for sent in runs),
        tuple(dict.fromkeys(packet for sent in runs for packet in sent.seen)),
        problem,
    )


def _worst(attempts: Sequence[T], is_worse: Callable[[T], bool]) -> tuple[T, ...]:
    """One attempt for each source and target. A host may have missed a run."""
    by_ends: dict[tuple[str, str], T] = {}
    for attempt in attempts:
        if is_worse(attempt) or (attempt.source, attempt.target) not in by_ends:
            by_ends[attempt.source, attempt.target] = attempt
    return tuple(by_ends.values())


def _merge_verdicts(runs: Sequence[Mapping[str, Verdict]], checks: Sequence[str]) -> dict[str, Verdict]:
    return {
        check: _verdict([run.get(check) for run in runs]) for check in checks if any(check in r for r in runs)
    }


def _verdict(verdicts: Sequence[Verdict | None]) -> Verdict:
    measured = [v for v in verdicts if v is not None]
    failed = [v for v in measured if not v.ok]
    trips = sorted(v.milliseconds for v in measured if v.milliseconds is not None)
    losses = [v.loss for v in measured if v.loss is not None]
    detail = failed[0].detail if failed else measured[-1].detail
    missing = len(verdicts) - len(measured)
    if failed:
        detail = f"failed in {missing + len(failed)} of {len(verdicts)} runs: {detail}"
    elif missing:
        detail = f"not measured in {missing} of {len(verdicts)} runs"
    return Verdict(
        not failed and not missing,
        detail,
        trips[len(trips) // 2] if trips else None,
        sum(losses) / len(losses) if losses else None,
    )
