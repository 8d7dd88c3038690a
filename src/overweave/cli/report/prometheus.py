"""A proof as metrics, in the text format that node_exporter's textfile collector reads. Pure.

The collector refuses a whole file if one line is invalid, a series appears twice, or a sample has a time
stamp: https://github.com/prometheus/node_exporter#textfile-collector
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime

from overweave.agent.records import FAILED, PASSED
from overweave.core.printable import one_line
from overweave.overlay.proof.matrix import Matrix, Verdict

from .numbers import finite

METRICS = {
    "overweave_check_ok": "Whether a check of a directed pair of hosts passed (1) or not (0).",
    "overweave_round_trip_seconds": "Round trip that a check measured.",
    "overweave_loss_ratio": "Share of packets that a check lost, from 0 to 1.",
    "overweave_pair_green": "Whether a directed pair passed all checks on the overlay that were asked for.",
    "overweave_packets_in_clear": "Packets of an encrypted overlay that a host sent in clear.",
    "overweave_packets_encrypted": "Encrypted packets that a host sent to the others meanwhile.",
    "overweave_egress_ok": "Whether the anchor of a host reached a target outside the overlay.",
    "overweave_proof_green": "Whether every directed pair was measured and is green.",
    "overweave_proof_incomplete": "1 with the reason if the run could not test all hosts; else absent.",
    "overweave_proof_seconds": "How long the proof took.",
    "overweave_proof_timestamp_seconds": "When the proof ended, since the epoch.",
}
"""All are gauges."""
Sample = tuple[str, Mapping[str, str], float]
"""The name of a metric, its labels and its value."""


def prometheus(result: Matrix, at: datetime, *, reason: str = "", message: str = "") -> str:
    """The whole file. ``at`` is when the proof ended. ``reason`` is a word for why some or all hosts were not
    tested. The ``message`` about that is only a comment: as a label, it would begin a new series each run."""
    return textfile(METRICS, _samples(result, at, reason), message)


def textfile(metrics: Mapping[str, str], samples: Iterable[Sample], message: str) -> str:
    """``metrics`` are gauges, each with its help text."""
    series: dict[str, dict[str, float]] = {name: {} for name in metrics}
    for name, labels, value in samples:
        # If two series have the same labels, the worse one counts.
        key = ",".join(f'{label}="{_escaped(text)}"' for label, text in labels.items())
        known = series[name].setdefault(key, value)
        if name.endswith(("_ok", "_green")):
            series[name][key] = min(known, value)
    lines = [f"# not tested: {one_line(line)}" for line in message.splitlines()]
    for name, help_text in metrics.items():
        if series[name]:
            lines += [f"# HELP {name} {help_text}", f"# TYPE {name} gauge"]
            lines += [f"{name}{{{labels}}} {value:.12g}" for labels, value in series[name].items()]
    return "".join(f"{line}\n" for line in lines)


def _samples(result: Matrix, at: datetime, reason: str) -> Iterator[Sample]:
    network = {"network": result.network}
    for pair in result.pairs:
        ends = network | {"source": pair.source, "target": pair.target}
        if pair.wanted:
            yield "overweave_pair_green", ends, pair.green
        missing = {check: Verdict(False, "") for check in pair.failed}
        for plane, verdicts in (("overlay", missing | dict(pair.checks)), ("underlay", dict(pair.underlay))):
            for check, verdict in verdicts.items():
                labels = ends | {"plane": plane, "check": check}
                yield "overweave_check_ok", labels, verdict.ok
                if (trip := finite(verdict.milliseconds)) is not None:
                    yield "overweave_round_trip_seconds", labels, trip / 1000
                if (loss := finite(verdict.loss)) is not None:
                    yield "overweave_loss_ratio", labels, loss
    for host, sent in result.traffic.items():
        yield "overweave_packets_in_clear", network | {"host": host}, sent.clear
        yield "overweave_packets_encrypted", network | {"host": host}, sent.encrypted
    for one in result.egress:
        if one.state in (PASSED, FAILED):
            yield (
                "overweave_egress_ok",
                network | {"source": one.source, "target": one.target},
                not one.failed,
            )
    yield "overweave_proof_green", network, result.green
    if reason:
        yield "overweave_proof_incomplete", network | {"reason": reason}, 1
    yield "overweave_proof_seconds", network, finite(result.seconds) or 0
    yield "overweave_proof_timestamp_seconds", network, at.timestamp()


def _escaped(text: str) -> str:
    return one_line(text).replace("\\", "\\\\").replace('"', '\\"')
