"""Merges several proofs of one network into one result: what failed once has failed. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import TypeVar

from overweave.checks.probing.verdict import Verdict

from .matrix import EncryptionTraffic, IsolationResult, Matrix, OutsideReachResult

T = TypeVar("T", IsolationResult, OutsideReachResult)


def merge_matrices(matrices: Sequence[Matrix]) -> Matrix:
    """Merge the results of repeated connectivity tests with the same hosts and checks: what failed once has
    failed. The causes are left to be diagnosed afterwards."""
    first, *others = matrices
    if not others:
        return first
    pairs = []
    for pair in first.pairs:
        runs = [run for matrix in matrices if (run := matrix.pair(pair.source, pair.target))]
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
        seconds=sum(matrix.seconds for matrix in matrices),
        evidence={
            name: replace(
                e,
                sent=sum(matrix.evidence[name].sent for matrix in matrices if name in matrix.evidence),
                received=sum(
                    matrix.evidence[name].received for matrix in matrices if name in matrix.evidence
                ),
            )
            for name, e in first.evidence.items()
        },
        isolation=_keep_worst_attempts(
            [attempt for matrix in matrices for attempt in matrix.isolation],
            lambda attempt: bool(attempt.reached),
        ),
        outside=_keep_worst_attempts(
            [attempt for matrix in matrices for attempt in matrix.outside],
            lambda attempt: not attempt.reached,
        ),
        traffic={
            name: _merge_traffic([matrix.traffic[name] for matrix in matrices if name in matrix.traffic])
            for name in first.traffic
        },
        causes=(),
    )


def _merge_traffic(runs: Sequence[EncryptionTraffic]) -> EncryptionTraffic:
    """Add up a host's counts of cleartext and encrypted packets over repeated test runs.

    If only some runs saw encrypted packets, the result's ``problem`` says so, because the sum would hide
    it.
    """
    runs_without_encrypted = sum(not sent.encrypted for sent in runs)
    problem = next((sent.problem for sent in runs if sent.problem), "")
    if runs_without_encrypted and not problem and any(sent.encrypted for sent in runs):
        problem = f"no encrypted packet left it in {runs_without_encrypted} of {len(runs)} runs"
    return EncryptionTraffic(
        sum(sent.clear for sent in runs),
        sum(sent.encrypted for sent in runs),
        tuple(dict.fromkeys(packet for sent in runs for packet in sent.seen)),
        problem,
    )


def _keep_worst_attempts(attempts: Sequence[T], is_worse: Callable[[T], bool]) -> tuple[T, ...]:
    """Reduce the connection attempts of repeated test runs to one per (source, target).

    Keep the last attempt for which ``is_worse`` is true, or else the first. Attempts are matched by source
    and target rather than by position, since a host may have missed a run.
    """
    by_ends: dict[tuple[str, str], T] = {}
    for attempt in attempts:
        if is_worse(attempt) or (attempt.source, attempt.target) not in by_ends:
            by_ends[attempt.source, attempt.target] = attempt
    return tuple(by_ends.values())


def _merge_verdicts(runs: Sequence[Mapping[str, Verdict]], checks: Sequence[str]) -> dict[str, Verdict]:
    """Merge a host pair's verdicts from repeated test runs into one verdict per check."""
    return {
        check: _merge_check_runs([run.get(check) for run in runs])
        for check in checks
        if any(check in r for r in runs)
    }


def _merge_check_runs(verdicts: Sequence[Verdict | None]) -> Verdict:
    """Merge one check's verdicts from all runs. It passes only if every run measured it and passed."""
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
