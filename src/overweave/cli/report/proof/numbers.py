"""The figures of a proof, and the ranking of its hosts, for all reports. Pure.

Numbers come from hosts, so one may be infinite or not a number at all, which reports can't express.
"""

from __future__ import annotations

import math
from collections import Counter
from itertools import permutations

from overweave.checks.proof.matrix import Matrix, PairResult, PairState


def sanitise_measurement(value: float | None) -> float | None:
    """Return the value, or None if it is missing, NaN, infinite or negative."""
    return value if value is not None and math.isfinite(value) and value >= 0 else None


def format_milliseconds(value: float) -> str:
    """Format a time with about two significant digits: ``0.31 ms``, ``1.7 ms``, ``40 ms``."""
    digits = 0 if value >= 10 else 1 if value >= 1 else 2
    return f"{value:.{digits}f} ms"


def format_percent(share: float) -> str:
    """Format a share from 0 to 1 in percent. A share above zero is never shown as "0%"."""
    return "under 1%" if 0 < share < 0.01 else f"{share:.0%}"


def get_round_trip_ms(pair: PairResult) -> float | None:
    """Return the pair's round-trip time on the overlay, if it was measured."""
    return sanitise_measurement(pair.milliseconds)


def get_packet_loss(pair: PairResult) -> float | None:
    """Return the share of small packets that were lost on the overlay, from 0 to 1."""
    icmp = pair.checks.get("icmp")
    return sanitise_measurement(icmp.loss) if icmp else None


def get_cell_label(cell: PairState) -> str:
    """Return the display name of a host pair's test state. It may differ from the enum's value, which
    programs read and which must not change."""
    return "asymmetric" if cell is PairState.ONE_WAY else cell.value


def find_slowest_pair(result: Matrix) -> PairResult | None:
    return max(
        (p for p in result.pairs if get_round_trip_ms(p) is not None),
        key=lambda p: get_round_trip_ms(p) or 0,
        default=None,
    )


class TroubleCounts:
    """Counts of the failed and slow host pairs in a connectivity test, used to rank the hosts.

    - ``kinds``: the number of pairs in each state.
    - ``red``: for each host, the number of its failed or unmeasured pairs, in both directions.
    - ``slow``: for each host, the number of its slow pairs, in both directions.
    - ``worst``: the hosts that have failed, unmeasured or slow pairs, worst first.
    """

    def __init__(self, result: Matrix) -> None:
        self.kinds, self.red, self.slow = Counter[PairState](), Counter[str](), Counter[str]()
        for source, target in permutations(result.hosts, 2):
            cell = result.cell(source, target)
            self.kinds[cell] += 1
            if cell is not PairState.OK:
                (self.slow if cell is PairState.SLOW else self.red).update((source, target))
        troubled = (host for host in result.hosts if self.red[host] or self.slow[host])
        self.worst = sorted(troubled, key=lambda host: (-self.red[host], -self.slow[host]))
