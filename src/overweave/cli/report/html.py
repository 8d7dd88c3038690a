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
from overweave.cli import called_as
from overweave.core.printable import one_line
from overweave.core.render import fill
from overweave.overlay.proof.matrix import UNDERLAY, Cause, Cell, Matrix, Pair, Verdict

from .numbers import Trouble, finite, label, loss, slowest, trip

PARTS = ("pairs", "grid", "details", "page", "check")
"""The parts of the page's script, in order."""
WHOLE, WORST = 100, 40
"""The grid has all hosts of a fleet up to the first number, and of a larger one only the worst."""


def html(result: Matrix, at: datetime, check: Mapping[str, Any] | None = None) -> str:
    """The whole page. ``at`` is when the proof ended. ``check``: the data of `check_page`."""
    style, code = page_file("proof.css"), "".join(page_file(f"proof-{part}.js") for part in PARTS)
    return fill(
        page_file("proof.html.j2"),
        policy=f"default-src 'none'; script-src {_hash(code)}; style-src {_hash(style)}; img-src data:; "
        "base-uri 'none'; form-action 'none'",
        style=style,
        code=code,
        data=_embedded(_page_data(result, at) | {"check": check}),
    )


def _hash(text: str) -> str:
    return f"'sha256-{b64encode(sha256(text.encode()).digest()).decode()}'"


def _embedded(page_data: Mapping[str, Any]) -> str:
    """JSON that can't end its script element, and can't begin a comment or another element."""
    words = json.dumps(page_data, separators=(",", ":"))
    return words.replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")


def _page_data(result: Matrix, at: datetime) -> dict[str, Any]:
    """The data of the page. Pairs refer to hosts by number, because there are thousands of pairs."""
    trouble = Trouble(result)
    ranked = list(dict.fromkeys((*trouble.worst, *result.hosts)))
    is_whole = len(result.hosts) <= WHOLE
    hosts = result.hosts if is_whole else ranked[:WORST]
    numbers = {host: number for number, host in enumerate(hosts)}
    measured = {check for pair in result.pairs for check in pair.underlay}
    return {
        "version": __version__,
        "at": f"{at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC",
        "network": one_line(result.network),
        "between": one_line("; ".join(filter(None, (result.endpoints, result.without)))),
        "green": result.green,
        "seconds": finite(result.seconds) or 0,
        "median": finite(result.median),
        "hosts": [one_line(host) for host in hosts],
        "fleet": _totals(result, trouble),
        "ranking": [] if is_whole else [[one_line(h), trouble.red[h], trouble.slow[h]] for h in ranked],
        "checks": {
            "overlay": list(result.checks),
            "underlay": [check for check in UNDERLAY if check in measured],
        },
        "pairs": [
            _compact_pair(result, pair, numbers)
            for pair in result.pairs
            if pair.source in numbers and pair.target in numbers
        ],
        "causes": [_cause_data(cause, numbers) for cause in result.causes],
        "evidence": [
            [one_line(host), evidence.vni, one_line(evidence.vtep), evidence.sent, evidence.received]
            for host, evidence in result.evidence.items()
        ],
        "leftOut": {one_line(check): count for check, count in result.left_out.items() if count},
        "impossible": list(result.impossible),
        "withoutPerl": [one_line(host) for host in result.without_perl],
        "isolation": [
            [one_line(tried.source), one_line(tried.target), one_line(tried.reached)]
            for tried in result.isolation
        ],
        "egress": [
            [*map(one_line, (one.source, one.target, one.state, one.detail))] for one in result.egress
        ],
        "encryption": result.encryption if result.traffic else "",
        "traffic": [
            [one_line(host), sent.clear, sent.encrypted, one_line(sent.wrong)]
            for host, sent in result.traffic.items()
        ],
    }


def _totals(result: Matrix, trouble: Trouble) -> dict[str, Any]:
    """Figures of all pairs, also of those that the grid lacks."""
    worst = slowest(result)
    losses = [share for pair in result.pairs if (share := loss(pair)) is not None]
    return {
        "hosts": len(result.hosts),
        "cells": {label(cell): trouble.kinds[cell] for cell in Cell if trouble.kinds[cell]},
        "worst": worst and [trip(worst), one_line(worst.source), one_line(worst.target)],
        "lossy": sum(share > 0 for share in losses) if losses else None,
    }


def _compact_pair(result: Matrix, pair: Pair, numbers: Mapping[str, int]) -> list[Any]:
    """Source, target, cell, failed checks, and the verdicts of both planes."""
    return [
        numbers[pair.source],
        numbers[pair.target],
        label(result.cell(pair.source, pair.target)),
        list(pair.failed),
        _compact_verdicts(pair.checks),
        _compact_verdicts(pair.underlay),
    ]


def _compact_verdicts(verdicts: Mapping[str, Verdict]) -> dict[str, list[Any]]:
    return {
        check: [
            int(verdict.ok),
            one_line(verdict.detail, 200),
            finite(verdict.milliseconds),
            finite(verdict.loss),
        ]
        for check, verdict in verdicts.items()
    }


def _cause_data(cause: Cause, numbers: Mapping[str, int]) -> dict[str, Any]:
    return {
        "where": one_line(cause.place),
        "seen": one_line(cause.seen),
        "fix": called_as.own(one_line(cause.fix)),
        "issues": [one_line(issue, 100) for issue in cause.issues],
        "count": len(cause.pairs),
        "pairs": [[numbers[a], numbers[b]] for a, b in cause.pairs if a in numbers and b in numbers],
    }


def page_file(name: str) -> str:
    return (resources.files(__package__) / "page" / name).read_text(encoding="utf-8")
