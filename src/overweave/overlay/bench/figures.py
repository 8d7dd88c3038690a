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
ONE, MANY, REQUESTS, DATAGRAMS = "one", "many", "requests", "datagrams"
MEASURES = (ONE, MANY, REQUESTS, DATAGRAMS)
"""One TCP stream, several at once, small requests and replies on one TCP connection, and as datagrams."""
RATES = (ONE, MANY, REQUESTS)
KERNEL, USER_SPACE = "kernel", "user space"


@frozen
class Busy:
    """How busy the processors of a host were, from 0 to 1: all ``cores`` together, and the busiest one. Other
    work of the host counts, too."""

    all: float
    busiest: float
    cores: int


@frozen
class Flow:
    """A stream as it was received. ``busy`` shows the processors of both hosts meanwhile."""

    bits_per_second: float
    busy: Mapping[str, Busy] = field(default_factory=dict)


@frozen
class Trips:
    """Round trips, one after the other, for ``seconds``. ``p50``, ``p90``, ``p99`` and ``longest`` are in
    milliseconds. ``lost`` counts requests without an answer."""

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
class Plane:
    """``missing`` says why a measure has no result."""

    flows: Mapping[str, Flow] = field(default_factory=dict)
    trips: Mapping[str, Trips] = field(default_factory=dict)
    missing: Mapping[str, str] = field(default_factory=dict)

    def figure(self, name: str) -> float | None:
        """A result by its name: bits per second of a stream, round trips per second as in ``requests``, or
        milliseconds as in ``requests p99``."""
        measure, _, part = name.partition(" ")
        if measure in self.flows:
            return self.flows[measure].bits_per_second
        round_trips = self.trips.get(measure)
        if round_trips is None:
            return None
        return float(getattr(round_trips, part)) if part else round_trips.per_second


@frozen
class Measured:
    """A pair of hosts: ``source`` sends."""

    source: str
    target: str
    planes: Mapping[str, Plane]

    def ratio(self, name: str) -> float | None:
        """The overlay's result divided by the underlay's; None if one was not measured."""
        over, under = (self.planes[plane].figure(name) for plane in (OVERLAY, UNDERLAY))
        return over / under if over is not None and under else None


@frozen
class Device:
    """The interface by which a host's packets leave. ``inner_mtu`` is that of a container. ``features`` come
    from ``ethtool -k``, None without it. ``tunnel`` says where WireGuard runs, "" without a tunnel.
    ``overhead``: the bytes that VXLAN adds to a packet."""

    interface: str
    mtu: int
    inner_mtu: int
    features: Mapping[str, bool] | None = None
    tunnel: str = ""
    overhead: int = VXLAN_OVERHEAD


@frozen
class Limit:
    """Something that keeps the overlay from being faster. ``kind`` is tunnel, mtu, cpu, offload or unknown;
    or advice, for what to do about it."""

    kind: str
    text: str
    hosts: tuple[str, ...] = ()


@frozen
class Benchmark:
    """``seconds`` and ``streams`` are those of each measurement. ``took`` is the whole time in seconds.
    ``left_out`` are pairs that were skipped on purpose."""

    network: str
    hosts: tuple[str, ...]
    pairs: tuple[Measured, ...]
    devices: Mapping[str, Device]
    seconds: float
    streams: int
    left_out: tuple[Pair, ...] = ()
    took: float = 0.0
    limits: tuple[Limit, ...] = ()
    advice: tuple[Limit, ...] = ()

    @property
    def failed(self) -> tuple[Measured, ...]:
        """Pairs between which a measurement of the overlay failed."""
        return tuple(pair for pair in self.pairs if pair.planes[OVERLAY].missing)

    def median(self, plane: str, name: str) -> float | None:
        return middle(pair.planes[plane].figure(name) for pair in self.pairs)

    def median_ratio(self, name: str) -> float | None:
        """The median of all ratios, not the ratio of the medians."""
        return middle(pair.ratio(name) for pair in self.pairs)


def middle(values: Iterable[float | None]) -> float | None:
    """The lower median of those that are not None."""
    known = [v for v in values if v is not None]
    return median_low(known) if known else None


def trips(micros: Mapping[int, int], *, lost: int, seconds: float) -> Trips:
    """``micros`` counts round trips by their microseconds. Raises `ValueError` if there are none."""
    count = sum(micros.values())
    if not count or seconds <= 0:
        raise ValueError("no round trips")
    ordered = sorted(micros)
    counted = list(accumulate(micros[us] for us in ordered))

    def percentile(share: float) -> float:
        """The nearest rank: at least this share of all round trips took no longer."""
        return ordered[bisect_left(counted, math.ceil(share * count))] / 1000

    return Trips(count, lost, seconds, percentile(0.5), percentile(0.9), percentile(0.99), ordered[-1] / 1000)
