"""A proof as metrics, in the text format that node_exporter's textfile collector reads. Pure.

The collector refuses a whole file if one line is invalid, a series appears twice, or a sample has a time
stamp: https://github.com/prometheus/node_exporter#textfile-collector
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime

from overweave.agent.model.records import FAILED, PASSED
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import Matrix
from overweave.core.printable import to_safe_line

from .numbers import sanitise_measurement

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
"""The help text of each metric. All are gauges."""
Sample = tuple[str, Mapping[str, str], float]
"""The name of a metric, its labels and its value."""


def format_proof_metrics(result: Matrix, ended_at: datetime, *, reason: str = "", message: str = "") -> str:
    """Return a connectivity test's results as a Prometheus text file.

    ``reason`` is one word for why some or all hosts were not tested. The longer ``message`` is only a
    comment: as a label, it would begin a new series on each run.
    """
    return format_textfile(METRICS, _list_proof_samples(result, ended_at, reason), message)


def format_textfile(help_texts: Mapping[str, str], samples: Iterable[Sample], message: str) -> str:
    """Return the samples in Prometheus's text format. ``help_texts`` maps the name of each gauge to its help
    text."""
    series: dict[str, dict[str, float]] = {name: {} for name in help_texts}
    for name, labels, value in samples:
        # If two series have the same labels, the worse one counts.
        key = ",".join(f'{label}="{_escape_label_value(text)}"' for label, text in labels.items())
        previous = series[name].setdefault(key, value)
        if name.endswith(("_ok", "_green")):
            series[name][key] = min(previous, value)
    lines = [f"# not tested: {to_safe_line(line)}" for line in message.splitlines()]
    for name, help_text in help_texts.items():
        if series[name]:
            lines += [f"# HELP {name} {help_text}", f"# TYPE {name} gauge"]
            lines += [f"{name}{{{labels}}} {value:.12g}" for labels, value in series[name].items()]
    return "".join(f"{line}\n" for line in lines)


def _list_proof_samples(result: Matrix, ended_at: datetime, reason: str) -> Iterator[Sample]:
    """Yield the Prometheus samples of a connectivity test. A ``reason`` marks the test as incomplete."""
    network = {"network": result.network}
    for pair in result.pairs:
        pair_labels = network | {"source": pair.source, "target": pair.target}
        if pair.wanted:
            yield "overweave_pair_green", pair_labels, pair.green
        missing = {check: Verdict(False, "") for check in pair.failed}
        for plane, verdicts in (("overlay", missing | dict(pair.checks)), ("underlay", dict(pair.underlay))):
            for check, verdict in verdicts.items():
                labels = pair_labels | {"plane": plane, "check": check}
                yield "overweave_check_ok", labels, verdict.ok
                if (round_trip_ms := sanitise_measurement(verdict.milliseconds)) is not None:
                    yield "overweave_round_trip_seconds", labels, round_trip_ms / 1000
                if (loss := sanitise_measurement(verdict.loss)) is not None:
                    yield "overweave_loss_ratio", labels, loss
    for host, sent in result.traffic.items():
        yield "overweave_packets_in_clear", network | {"host": host}, sent.clear
        yield "overweave_packets_encrypted", network | {"host": host}, sent.encrypted
    for probe in result.egress:
        if probe.state in (PASSED, FAILED):
            yield (
                "overweave_egress_ok",
                network | {"source": probe.source, "target": probe.target},
                not probe.failed,
            )
    yield "overweave_proof_green", network, result.green
    if reason:
        yield "overweave_proof_incomplete", network | {"reason": reason}, 1
    yield "overweave_proof_seconds", network, sanitise_measurement(result.seconds) or 0
    yield "overweave_proof_timestamp_seconds", network, ended_at.timestamp()


def _escape_label_value(text: str) -> str:
    return to_safe_line(text).replace("\\", "\\\\").replace('"', '\\"')
