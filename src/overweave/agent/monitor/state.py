"""What a monitor knows after a round: its verdict, its metrics and the lines for the journal. Pure."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.check.grace import get_result_key
from overweave.agent.model.host_health import PROJECT_CHECKS
from overweave.agent.model.record_json import decode_records
from overweave.agent.model.records import (
    FAILED,
    FORBIDDEN,
    KINDS,
    NAMES,
    NO_PEER,
    PASSED,
    PEERS,
    POLICY,
    REMOTE_PORT,
    STATES,
    SUSPECT,
    Result,
)

from .sites import SiteFigure, list_site_samples

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

MAX_FAILURES, MAX_SERIES, MAX_JOURNAL_LINES = 200, 20, 10
"""How many failures the state keeps, the metrics name, and the journal gets in a round."""
STALE_SECONDS = 30
STARTING, STOPPED, HANGS = "it is starting", "it is stopped", "it has not finished a round in time"
ERROR, WARNING, NOTICE = "<3>", "<4>", "<5>"
"""systemd takes these prefixes for a line's priority."""
METRIC_HELP = {
    "healthy": "1 if everything was measured and passed",
    "containers": "Containers that were probed",
    "probes": "Probes, by what they measure and by their result",
    "probe_failed": f"1 for each of the first {MAX_SERIES} probes that failed",
    "ports_closed": "Published ports that don't answer another host; a firewall may intend it",
    "addresses_used_ratio": "Share of the addresses in use, in the fullest pool",
    "disk_used_ratio": "Share of the space or the inodes in use, on the fullest disk of Docker or of data",
    "project_problems": "Errors and warnings about the projects' services, data and disks",
    "visit_ok": "1 if a site answers as it should, 0 if it lets visitors down",
    "certificate_expiry_timestamp_seconds": "When the certificate of a listed visit expires",
    "round_seconds": "How long the last round took",
    "round_timestamp_seconds": "When the last round ended",
}
"""`fab check` shares these texts: node_exporter drops a metric whose help differs between two files."""


class HostFigures(NamedTuple):
    """What a round has found beside the results of its probes. `MonitorState` explains the fields."""

    pool_use: float = 0.0
    disk_use: float = 0.0
    anchors: int = 0
    warnings: tuple[Result, ...] = ()
    sites: tuple[SiteFigure, ...] = ()


class MonitorState(NamedTuple):
    """A monitor's health verdict on its host, and its counters, after a round of probes.

    - ``why``: the reason why the host is not healthy; "" if it is healthy.
    - ``time``, ``seconds``: when the round ended, and how long it took.
    - ``closed``: the number of other hosts' published ports that don't answer this host.
    - ``counts``: the number of probes of each kind in each state, as (kind, state, count).
    - ``peers``: for each probed host, its name, when it was last probed, and whether all probes passed.
    - ``failures``: the first results that failed, or whose failure the inventory accepts.
    - ``pool_use``, ``disk_use``: the used share of the fullest address pool, and of the fullest disk.
    - ``anchors``: how many of the ``containers`` are Overweave's own.
    - ``warnings``: what is wrong with projects, and does not make the host unhealthy.
    - ``sites``: what the metrics say of the visits.

    Earlier monitors lack up to five of the last.
    """

    host: str
    why: str = STARTING
    time: float = 0.0
    seconds: float = 0.0
    containers: int = 0
    closed: int = 0
    counts: tuple[tuple[str, str, int], ...] = ()
    peers: tuple[tuple[str, float, bool], ...] = ()
    failures: tuple[Result, ...] = ()
    pool_use: float = 0.0
    disk_use: float = 0.0
    anchors: int = 0
    warnings: tuple[Result, ...] = ()
    sites: tuple[SiteFigure, ...] = ()

    @classmethod
    def decode(cls, value: Any) -> MonitorState:
        """Build a state from its JSON value. Raises `ValueError`."""
        try:
            host, why, time, seconds, containers, closed, counts, peers, failures, *rest = value
            figures = HostFigures(*rest)
            return cls(
                *(str(host), str(why), float(time), float(seconds), int(containers), int(closed)),
                tuple((str(kind), str(state), int(count)) for kind, state, count in counts),
                tuple((str(peer), float(when), bool(ok)) for peer, when, ok in peers),
                decode_records(Result, failures),
                *(float(figures.pool_use), float(figures.disk_use), int(figures.anchors)),
                decode_records(Result, figures.warnings or []),
                tuple(map(SiteFigure.decode, figures.sites)),
            )
        except (TypeError, OverflowError) as e:
            raise ValueError(f"this is no state of a monitor: {e}") from None

    @property
    def failed(self) -> list[Result]:
        """The stored failures that make the host unhealthy. Closed ports of other hosts don't count."""
        return [r for r in self.failures if r.state == FAILED and r.check != REMOTE_PORT]

    def add_figures(self, figures: HostFigures) -> MonitorState:
        return self._replace(**{**figures._asdict(), "warnings": figures.warnings[:MAX_FAILURES]})

    def apply_round(
        self, results: Sequence[Result], containers: int, now: float, seconds: float, *, holding: bool = True
    ) -> MonitorState:
        """Return the monitor's state after a round of probes that ended at ``now`` and took ``seconds``.

        With ``holding``, an unhealthy host stays unhealthy while any failure is within its grace period,
        because the same fault may now be failing a different probe. Pass it only for a limited time: a
        busy host may have such a failure in every round.
        """
        # Only `fab check` can tell a firewall that closes a port from a fault: it reads the rules.
        closed = sum(r.check == REMOTE_PORT and r.state == FAILED for r in results)
        counted = [r for r in results if r.check != REMOTE_PORT or not r.problem]
        if failed := sum(result.state == FAILED for result in counted):
            why = f"{failed} of {len(counted)} probes failed"
        else:
            why = self.why if holding and any(result.state == SUSPECT for result in counted) else ""
        cross_host = [
            r for r in counted if r.target_host and (r.kind in (PEERS, NAMES, POLICY) or r.check == NO_PEER)
        ]
        failed_hosts = {result.target_host for result in cross_host if result.state == FAILED}
        peers = {peer: (peer, when, ok) for peer, when, ok in self.peers}
        peers.update(
            {r.target_host: (r.target_host, now, r.target_host not in failed_hosts) for r in cross_host}
        )
        kept = [result for result in results if result.state not in (PASSED, SUSPECT)]
        # Holes come first: they have an alert of their own, and the metrics name only a few failures.
        kept.sort(key=lambda r: (r.check == REMOTE_PORT, r.state != FAILED, r.check != FORBIDDEN))
        counts = Counter((result.kind, result.state) for result in counted)
        return MonitorState(
            *(self.host, why, now, seconds, containers, closed),
            tuple((kind, state, counts[kind, state]) for kind in KINDS for state in STATES),
            tuple(peers.values()),
            tuple(kept[:MAX_FAILURES]),
        )


def format_state_changes(before: MonitorState, after: MonitorState) -> Iterator[str]:
    """Yield journal lines, each with its priority, for the failures that began or ended and for a new
    verdict."""
    old, new = (
        {get_result_key(r): r for r in state.failures if r.state == FAILED} for state in (before, after)
    )
    begun, ended = [new[k] for k in new if k not in old], [old[k] for k in old if k not in new]
    for result in begun[:MAX_JOURNAL_LINES]:
        word = f"{WARNING}closed" if result.check == REMOTE_PORT else f"{ERROR}failed"
        yield f"{word}: {result.check}: {_sanitize_text(result.line)}"
    if begun[MAX_JOURNAL_LINES:]:
        yield f"{ERROR}failed: {len(begun) - MAX_JOURNAL_LINES} more"
    for result in ended[:MAX_JOURNAL_LINES]:
        yield f"{NOTICE}ended: {result.check}: {_sanitize_text(result.direction)}"
    if ended[MAX_JOURNAL_LINES:]:
        yield f"{NOTICE}ended: {len(ended) - MAX_JOURNAL_LINES} more"
    warned = {*map(get_result_key, before.warnings)}
    for result in [r for r in after.warnings if get_result_key(r) not in warned][:MAX_JOURNAL_LINES]:
        yield f"{WARNING}warning: {result.check}: {_sanitize_text(result.line)}"
    # Another number of failures is no other verdict.
    if after.why != before.why and {before.why, after.why} & {"", STARTING, STOPPED, HANGS}:
        priority = NOTICE if after.why in ("", STOPPED) else ERROR
        yield f"{priority}NOT healthy: {after.why}" if after.why else f"{priority}healthy"


def _sanitize_text(text: str) -> str:
    """Cut a text to 500 characters, and replace unprintable characters with question marks."""
    return "".join(character if character.isprintable() else "?" for character in text[:500])


def format_monitor_metrics(state: MonitorState) -> str:
    """Render the state in Prometheus' text format. The number of series has a limit, whatever the containers
    and the fleet."""
    failed = ((r.check, r.network, r.source, r.target_host, r.target) for r in state.failed)
    named = dict.fromkeys(tuple(map(_sanitize_text, values)) for values in failed)
    labels = ("check", "network", "container", "target_host", "target")
    series: dict[str, Iterable[tuple[Iterable[tuple[str, str]], float]]] = {
        "healthy": [((), int(not state.why))],
        "containers": [((), state.containers)],
        "probes": [((("kind", kind), ("result", result)), count) for kind, result, count in state.counts],
        "probe_failed": [(zip(labels, values), 1) for values in list(named)[:MAX_SERIES]],
        "ports_closed": [((), state.closed)],
        "addresses_used_ratio": [((), round(state.pool_use, 3))],
        "disk_used_ratio": [((), round(state.disk_use, 3))],
        "project_problems": count_project_problems(
            [*((r.check, "error") for r in state.failed), *((r.check, "warning") for r in state.warnings)]
        ),
        **list_site_samples(state.sites),
        "round_seconds": [((), round(state.seconds, 3))],
        "round_timestamp_seconds": [((), round(state.time, 3))],
    }
    lines = []
    for name, samples in series.items():
        lines += [f"# HELP overweave_{name} {METRIC_HELP[name]}.", f"# TYPE overweave_{name} gauge"]
        for sample_labels, value in samples:
            pairs = ",".join(
                f'{key}="{_escape_label_value(text)}"' for key, text in (("host", state.host), *sample_labels)
            )
            lines.append(f"overweave_{name}{{{pairs}}} {value}")
    return "\n".join(lines) + "\n"


def count_project_problems(found: Iterable[tuple[str, str]]) -> list[tuple[Iterable[tuple[str, str]], float]]:
    """Return the labels and the value of each series of `project_problems`, given checks with severities."""
    counts = Counter(pair for pair in found if pair[0].startswith(PROJECT_CHECKS))
    return [
        ((("check", check), ("severity", severity)), n) for (check, severity), n in sorted(counts.items())
    ]


def _escape_label_value(text: str) -> str:
    return _sanitize_text(text).replace("\\", "\\\\").replace('"', '\\"')
