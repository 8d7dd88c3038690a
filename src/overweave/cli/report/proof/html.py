"""A proof as one page that needs no server, no network and no other file. Pure.

Text from hosts is in the page as JSON, in a script element of a type that no browser runs. The page's own
script writes it as text only. The page's Content-Security-Policy allows only that script and that style, by
their hashes, and no connection at all.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Mapping
from datetime import UTC, datetime
from hashlib import sha256
from importlib import resources
from typing import Any

from overweave import __version__
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import UNDERLAY_CHECKS, Cause, Matrix, PairResult, PairState
from overweave.core.printable import to_safe_line
from overweave.core.render import render_template_text

from .numbers import (
    TroubleCounts,
    find_slowest_pair,
    get_cell_label,
    get_packet_loss,
    get_round_trip_ms,
    sanitise_measurement,
)
from .unseen import describe_unseen_hosts

SCRIPT_PARTS = ("pairs", "grid", "details", "page", "check")
"""The parts of the page's script, in order."""
MAX_FULL_GRID_HOSTS, WORST_HOSTS_SHOWN = 100, 40
"""The grid has all hosts of a fleet up to the first number, and of a larger one only the worst."""


def render_proof_page(result: Matrix, ended_at: datetime, check: Mapping[str, Any] | None = None) -> str:
    """Return a connectivity test's results as a self-contained HTML page. ``check`` adds the results of
    `overweave check` to it."""
    style, code = (
        read_page_asset("proof.css"),
        "".join(read_page_asset(f"proof-{part}.js") for part in SCRIPT_PARTS),
    )
    return render_template_text(
        read_page_asset("proof.html.j2"),
        policy=f"default-src 'none'; script-src {_compute_csp_hash(code)}; "
        f"style-src {_compute_csp_hash(style)}; img-src data:; base-uri 'none'; form-action 'none'",
        style=style,
        code=code,
        data=_encode_embedded_json(_build_page_data(result, ended_at) | {"check": check}),
    )


def _compute_csp_hash(text: str) -> str:
    return f"'sha256-{b64encode(sha256(text.encode()).digest()).decode()}'"


def _encode_embedded_json(page_data: Mapping[str, Any]) -> str:
    """Return JSON that can't end its script element, and can't begin a comment or another element."""
    encoded = json.dumps(page_data, separators=(",", ":"))
    return encoded.replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")


def _build_page_data(result: Matrix, ended_at: datetime) -> dict[str, Any]:
    """Convert a connectivity test's results to the data for the HTML report's JavaScript.

    Host pairs refer to hosts by index to save space, since there may be thousands of pairs.
    """
    trouble = TroubleCounts(result)
    ranked = list(dict.fromkeys((*trouble.worst, *result.hosts)))
    shows_all_hosts = len(result.hosts) <= MAX_FULL_GRID_HOSTS
    hosts = result.hosts if shows_all_hosts else ranked[:WORST_HOSTS_SHOWN]
    host_indexes = {host: number for number, host in enumerate(hosts)}
    measured = {check for pair in result.pairs for check in pair.underlay}
    return {
        "version": __version__,
        "at": f"{ended_at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC",
        "network": to_safe_line(result.network),
        "between": to_safe_line("; ".join(filter(None, (result.endpoints, result.without)))),
        "green": result.green,
        "seconds": sanitise_measurement(result.seconds) or 0,
        "median": sanitise_measurement(result.median),
        "hosts": [to_safe_line(host) for host in hosts],
        "fleet": _compute_fleet_totals(result, trouble),
        "ranking": []
        if shows_all_hosts
        else [[to_safe_line(h), trouble.red[h], trouble.slow[h]] for h in ranked],
        "checks": {
            "overlay": list(result.checks),
            "underlay": [check for check in UNDERLAY_CHECKS if check in measured],
        },
        "pairs": [
            _compact_pair(result, pair, host_indexes)
            for pair in result.pairs
            if pair.source in host_indexes and pair.target in host_indexes
        ],
        "causes": [_cause_to_page_data(cause, host_indexes) for cause in result.causes],
        "evidence": [
            [to_safe_line(host), evidence.vni, to_safe_line(evidence.vtep), evidence.sent, evidence.received]
            for host, evidence in result.evidence.items()
        ],
        "leftOut": {to_safe_line(check): count for check, count in result.left_out.items() if count},
        "impossible": list(result.impossible),
        "unseen": describe_unseen_hosts(result),
        "withoutPerl": [to_safe_line(host) for host in result.without_perl],
        "isolation": [
            [to_safe_line(probe.source), to_safe_line(probe.target), to_safe_line(probe.reached)]
            for probe in result.isolation
        ],
        "egress": [
            [*map(to_safe_line, (attempt.source, attempt.target, attempt.state, attempt.detail))]
            for attempt in result.egress
        ],
        "encryption": result.encryption if result.traffic else "",
        "traffic": [
            [to_safe_line(host), sent.clear, sent.encrypted, to_safe_line(sent.wrong)]
            for host, sent in result.traffic.items()
        ],
    }


def _compute_fleet_totals(result: Matrix, trouble: TroubleCounts) -> dict[str, Any]:
    """Return the HTML report's statistics over all host pairs, including those left out of its grid."""
    worst = find_slowest_pair(result)
    losses = [share for pair in result.pairs if (share := get_packet_loss(pair)) is not None]
    return {
        "hosts": len(result.hosts),
        "cells": {get_cell_label(cell): trouble.kinds[cell] for cell in PairState if trouble.kinds[cell]},
        "worst": worst and [get_round_trip_ms(worst), to_safe_line(worst.source), to_safe_line(worst.target)],
        "lossy": sum(share > 0 for share in losses) if losses else None,
    }


def _compact_pair(result: Matrix, pair: PairResult, host_indexes: Mapping[str, int]) -> list[Any]:
    """Return a host pair's results as a compact list: source index, target index, overall state, failed
    checks, overlay verdicts and underlay verdicts."""
    return [
        host_indexes[pair.source],
        host_indexes[pair.target],
        get_cell_label(result.cell(pair.source, pair.target)),
        list(pair.failed),
        _compact_verdicts(pair.checks),
        _compact_verdicts(pair.underlay),
    ]


def _compact_verdicts(verdicts: Mapping[str, Verdict]) -> dict[str, list[Any]]:
    """Encode each check's verdict as a short list for the page: passed, detail, milliseconds and loss."""
    return {
        check: [
            int(verdict.ok),
            to_safe_line(verdict.detail, 200),
            sanitise_measurement(verdict.milliseconds),
            sanitise_measurement(verdict.loss),
        ]
        for check, verdict in verdicts.items()
    }


def _cause_to_page_data(cause: Cause, host_indexes: Mapping[str, int]) -> dict[str, Any]:
    """Convert a diagnosed cause of failures to data for the page's script, with hosts as indexes."""
    return {
        "where": to_safe_line(cause.place),
        "seen": to_safe_line(cause.seen),
        "fix": to_safe_line(cause.fix),
        "issues": [to_safe_line(issue, 100) for issue in cause.issues],
        "count": len(cause.pairs),
        "pairs": [
            [host_indexes[a], host_indexes[b]]
            for a, b in cause.pairs
            if a in host_indexes and b in host_indexes
        ],
    }


def read_page_asset(name: str) -> str:
    return (resources.files(__package__) / "page" / name).read_text(encoding="utf-8")
