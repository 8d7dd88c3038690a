"""What the figures have to be, and whether they are."""

from __future__ import annotations

from dataclasses import dataclass
from statistics import median

from benchmarks.deployments import AGAIN, DEPLOY, GOSSIP, MEMORY, PROOF, UNITS, Series, ratio
from benchmarks.tools import ANSIBLE, ENCRYPTED, OVERWEAVE, ROUTED, SAME_STORE, SCRIPT, SWARM_ENGINES
from overweave.lab.recipe import DEFAULT_ENGINE

RUNS_FOR_A_TAIL = 5


@dataclass(frozen=True)
class Target:
    """``value`` must be at most ``limit``; None was not measured."""

    what: str
    limit: float
    unit: str
    value: float | None

    @property
    def met(self) -> bool | None:
        return None if self.value is None else self.value <= self.limit

    def __str__(self) -> str:
        verdict = {True: "met", False: "MISSED", None: "not measured"}[self.met]
        digits = 0 if self.unit == "times" else 2
        value = "" if self.value is None else f"{self.value:.{digits}f} {self.unit}, "
        return f"{self.what}: {value}at most {self.limit:g} {self.unit}: {verdict}"


def conclude(*reached: Target) -> int:
    """Print the targets. Returns the exit code: 1 unless all are met."""
    print("\ntargets", *reached, sep="\n  ")
    return int(not all(target.met for target in reached))


def targets(series: Series) -> list[Target]:
    """Those that are for a fleet of this size, with this engine and this delay."""
    return [*_medians(series), *_tail(series), *_routed(series)]


def _routed(series: Series) -> list[Target]:
    routed, swarm = series.median(ROUTED, DEPLOY), series.median(OVERWEAVE, DEPLOY)
    limit = {3: 0.7, 25: 0.5}.get(series.hosts)
    return (
        [Target("routed, against the swarm", limit, "x", routed / swarm)]
        if routed and swarm and limit
        else []
    )


def _tail(series: Series) -> list[Target]:
    runs = series.figures.get((OVERWEAVE, DEPLOY), [])
    if len(runs) < RUNS_FOR_A_TAIL:
        return []
    what = f"slowest of {len(runs)} deployments on {series.hosts} hosts, against their median"
    return [Target(what, 1.5, "x", max(runs) / median(runs))]


def _medians(series: Series) -> list[Target]:
    def own(what: str, name: str, limit: float) -> Target:
        return Target(what, limit, UNITS[name], series.median(OVERWEAVE, name))

    match series.hosts, series.delay:
        case 3, 0:
            inside, plain = series.median(ENCRYPTED, DEPLOY), series.median(OVERWEAVE, DEPLOY)
            return [
                *_against_others(series),
                *([own("deploy", DEPLOY, 5.0)] if series.engine == "28" else []),
                own("nothing to do", AGAIN, 1.0),
                *([Target("what the tunnel adds", 3.0, "s", inside - plain)] if inside and plain else []),
            ]
        case 3, 25:
            return [own("deploy at 25 ms", DEPLOY, 15.0), own("nothing to do at 25 ms", AGAIN, 1.5)]
        case 25, 0:
            slowest = max(series.figures.get((OVERWEAVE, PROOF), ()), default=None)
            return [
                own("deploy on 25 hosts", DEPLOY, 40.0),
                Target("slowest proof of 600 pairs", 4.0, "s", slowest),
                own("gossip of 25 engines", GOSSIP, 0.2),
                own("memory", MEMORY, 150),
            ]
        case 100, 0:
            return [own("memory with 100 hosts", MEMORY, 200)]
    return []


def _against_others(series: Series) -> list[Target]:
    if series.engine in SWARM_ENGINES:
        return [
            Target("deploy, against bare ssh", 1.2, "x", ratio(series, SCRIPT, DEPLOY)),
            Target("deploy, against Ansible", 0.4, "x", ratio(series, ANSIBLE, DEPLOY)),
        ]
    if series.engine != DEFAULT_ENGINE:
        return []
    return [
        Target("deploy, against bare ssh with the same store", 1.1, "x", ratio(series, SAME_STORE, DEPLOY)),
        Target("deploy, against bare ssh", 1.3, "x", ratio(series, SCRIPT, DEPLOY)),
        Target("deploy, against Ansible", 0.6, "x", ratio(series, ANSIBLE, DEPLOY)),
        Target("nothing to do, against Ansible", 0.2, "x", ratio(series, ANSIBLE, AGAIN)),
    ]
