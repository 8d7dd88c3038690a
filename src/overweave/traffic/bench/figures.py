"""The results of a benchmark. Pure."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable, Mapping
from dataclasses import field
from itertools import accumulate
from statistics import median_low

from overweave.core.frozen import frozen
from overweave.core.model import VXLAN_OVERHEAD

from .schedule import Pair

UNDERLAY, OVERLAY = "underlay", "overlay"
PLANES = (UNDERLAY, OVERLAY)
ONE_STREAM, MANY_STREAMS, REQUESTS, DATAGRAMS = "one", "many", "requests", "datagrams"
MEASURES = (ONE_STREAM, MANY_STREAMS, REQUESTS, DATAGRAMS)
"""One TCP stream, several at once, small requests and replies on one TCP connection, and as datagrams."""
RATE_MEASURES = (ONE_STREAM, MANY_STREAMS, REQUESTS)
KERNEL, USER_SPACE = "kernel", "user space"


@frozen
class CpuLoad:
    """How busy the processors of a host were, from 0 to 1: all ``cores`` together, and the busiest one. Other
    work of the host counts, too."""

    all: float
    busiest: float
    cores: int


@frozen
class Throughput:
    """The rate at which TCP data was received. ``busy`` has the processor load of both hosts meanwhile."""

    bits_per_second: float
    busy: Mapping[str, CpuLoad] = field(default_factory=dict)


@frozen
class RoundTripStats:
    """Latency statistics of sequential requests and replies.

    - ``count``: the number of round trips.
    - ``lost``: the number of requests without an answer.
    - ``seconds``: the duration of the measurement.
    - ``p50``, ``p90``, ``p99``: percentiles of the round-trip time, in milliseconds.
    - ``longest``: the longest round-trip time, in milliseconds.
    """

    count: int
    lost: int
    seconds: float
    p50: float
    p90: float
    p99: float
    longest: float

    @property
    def per_second(self) -> float:
        return self.count / self.seconds


@frozen
class PlaneResults:
    """The benchmark results of a pair of hosts, on either the hosts' own network or the overlay.

    All fields are keyed by the kind of measurement.

    - ``flows``: the throughput results.
    - ``trips``: the latency results.
    - ``missing``: the reason why a measurement has no result.
    """

    flows: Mapping[str, Throughput] = field(default_factory=dict)
    trips: Mapping[str, RoundTripStats] = field(default_factory=dict)
    missing: Mapping[str, str] = field(default_factory=dict)

    def get_figure(self, name: str) -> float | None:
        """Return one benchmark result, or None if it was not measured.

        "one" and "many" give the bits per second of TCP streams, "requests" and "datagrams" round trips per
        second, and a name such as "requests p99" a latency in milliseconds.
        """
        measure, _, part = name.partition(" ")
        if measure in self.flows:
            return self.flows[measure].bits_per_second
        round_trips = self.trips.get(measure)
        if round_trips is None:
            return None
        return float(getattr(round_trips, part)) if part else round_trips.per_second


@frozen
class MeasuredPair:
    """The underlay and overlay results of a pair of hosts, of which ``source`` sends."""

    source: str
    target: str
    planes: Mapping[str, PlaneResults]

    def ratio(self, name: str) -> float | None:
        """Return the overlay's result divided by the underlay's, or None if either was not measured."""
        over, under = (self.planes[plane].get_figure(name) for plane in (OVERLAY, UNDERLAY))
        return over / under if over is not None and under else None


@frozen
class EgressDevice:
    """The interface by which a host's packets leave.

    - ``inner_mtu``: the MTU of a container.
    - ``features``: the interface's features as ``ethtool -k`` shows them; None without ethtool.
    - ``tunnel``: where WireGuard runs, in the kernel or in user space; empty without a tunnel.
    - ``overhead``: the bytes that VXLAN adds to a packet.
    """

    interface: str
    mtu: int
    inner_mtu: int
    features: Mapping[str, bool] | None = None
    tunnel: str = ""
    overhead: int = VXLAN_OVERHEAD


@frozen
class SpeedLimit:
    """Something that keeps the overlay from being faster. ``kind`` is tunnel, mtu, cpu, offload or unknown;
    or advice, for what to do about it."""

    kind: str
    text: str
    hosts: tuple[str, ...] = ()


@frozen
class Benchmark:
    """The result of `overweave bench-overlay`: throughput and latency between pairs of hosts.

    - ``devices``: by host, the interface by which its packets leave.
    - ``seconds``: the duration of each measurement.
    - ``streams``: the number of TCP streams in each measurement of parallel streams.
    - ``left_out``: the pairs that were skipped on purpose.
    - ``took``: the duration of the whole benchmark in seconds.
    - ``limits``: what keeps the overlay from being faster.
    - ``advice``: suggestions for making it faster.
    """

    network: str
    hosts: tuple[str, ...]
    pairs: tuple[MeasuredPair, ...]
    devices: Mapping[str, EgressDevice]
    seconds: float
    streams: int
    left_out: tuple[Pair, ...] = ()
    took: float = 0.0
    limits: tuple[SpeedLimit, ...] = ()
    advice: tuple[SpeedLimit, ...] = ()

    @property
    def failed(self) -> tuple[MeasuredPair, ...]:
        """Pairs between which a measurement of the overlay failed."""
        return tuple(pair for pair in self.pairs if pair.planes[OVERLAY].missing)

    def median(self, plane: str, name: str) -> float | None:
        """Return the median over all host pairs of the result ``name``, such as "requests p99", or None if no
        pair has it. ``plane`` is "underlay" or "overlay"."""
        return compute_low_median(pair.planes[plane].get_figure(name) for pair in self.pairs)

    def median_ratio(self, name: str) -> float | None:
        """Return the median of the pairs' overlay-to-underlay ratios, which is not the ratio of the
        medians."""
        return compute_low_median(pair.ratio(name) for pair in self.pairs)


def compute_low_median(values: Iterable[float | None]) -> float | None:
    """Return the lower median of the values that are not None, or None if there is none."""
    known = [v for v in values if v is not None]
    return median_low(known) if known else None


def summarize_round_trips(micros: Mapping[int, int], *, lost: int, seconds: float) -> RoundTripStats:
    """Compute percentiles from ``micros``, which counts round trips by their duration in microseconds. Raises
    `ValueError` if there are none."""
    count = sum(micros.values())
    if not count or seconds <= 0:
        raise ValueError("no round trips")
    ordered = sorted(micros)
    counted = list(accumulate(micros[us] for us in ordered))

    def compute_percentile(share: float) -> float:
        """Return the nearest-rank percentile in milliseconds: at least this share of all round trips took no
        longer."""
        return ordered[bisect_left(counted, math.ceil(share * count))] / 1000

    return RoundTripStats(
        count,
        lost,
        seconds,
        compute_percentile(0.5),
        compute_percentile(0.9),
        compute_percentile(0.99),
        ordered[-1] / 1000,
    )
