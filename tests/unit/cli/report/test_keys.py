"""Programs read the keys of JSON reports. Many are names of fields, and a rename must not change them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import fields, is_dataclass, replace
from datetime import UTC, datetime
from enum import Enum
from pathlib import Path
from types import UnionType
from typing import Union, get_args, get_origin, get_type_hints

import pytest

from overweave.backends.swarm.status import SwarmStatus
from overweave.cli.report import (
    bench_data,
    check_data,
    data,
    declared_networks,
    flows,
    forward_data,
    migration,
    networks_data,
    no_result,
    services_data,
    store_data,
    trace_data,
)
from overweave.core.errors import OverweaveError, Refused
from overweave.overlay.backend import Status
from overweave.overlay.bench.figures import ONE, PLANES, REQUESTS
from overweave.remote.steps import PutKeys, Step, WriteFile

KEYS = Path(__file__).with_name("keys.txt")
VALUES = {str: "x", int: 1, float: 1.23456, bool: True, bytes: b"x", object: "x"}
VALUES |= {datetime: datetime(2025, 1, 2, tzinfo=UTC), Path: Path("x")}


def sample(kind, inside=()):
    """A value of a type in which nothing is missing or empty, so that a report of it has every key."""
    origin, parts = get_origin(kind), get_args(kind)
    if kind in VALUES:
        return VALUES[kind]
    if kind is Step or kind == tuple[Step, ...]:
        return sample(WriteFile), sample(PutKeys)
    if origin in (UnionType, Union):
        return sample(parts[0], inside)
    if origin and issubclass(origin, Mapping):
        return {sample(parts[0]): sample(parts[1], inside)}
    if origin:
        values = tuple(sample(part, inside) for part in parts if part is not ... and inside.count(part) < 2)
        return frozenset(values) if origin is frozenset else values
    if issubclass(kind, Enum):
        return next(iter(kind))
    if issubclass(kind, OverweaveError):
        return Refused("x")
    if is_dataclass(kind):
        hints = get_type_hints(kind)
        return kind(**{f.name: sample(hints[f.name], (*inside, kind)) for f in fields(kind) if f.init})
    return kind(*map(sample, get_type_hints(kind).values())) if issubclass(kind, tuple) else None


def completed(value):
    """A benchmark has fixed names for its planes and its figures."""
    if type(value).__name__ != "Benchmark":
        return value
    (pair,) = value.pairs
    (plane,) = pair.planes.values()
    plane = replace(
        plane,
        flows={ONE: next(iter(plane.flows.values()))},
        trips={REQUESTS: next(iter(plane.trips.values()))},
    )
    return replace(value, pairs=(replace(pair, planes=dict.fromkeys(PLANES, plane)),))


def report_of(write):
    hints = get_type_hints(write)
    return write(
        **{name: completed(sample(kind)) for name, kind in hints.items() if name not in ("return", "more")}
    )


def outline(value):
    """The keys of a value in their order, with those of nested values in brackets."""
    if isinstance(value, list):
        return "".join(dict.fromkeys(map(outline, value)))
    if not isinstance(value, dict):
        return ""
    return "(" + ", ".join(key + abridged(item) for key, item in value.items()) + ")"


def abridged(value):
    """Parts that have a line of their own are only named."""
    for name, part in PARTS.items():
        if outline(value) == part:
            return f"<{name}>"
    return outline(value)


PARTS: dict[str, str] = {}
PARTS["finding"] = outline(data.preflight(sample(data.Preflight))["findings"])
PARTS["stage"] = outline(data.plan(sample(data.Plan))["stages"])
PARTS["proof"] = outline(report_of(data.matrix))
REPORTS = {
    data: "matrix plan rebuilt preflight checkup repair audit backends state hosts_changed",
    bench_data: "benchmark tuning",
    check_data: "verdict",
    declared_networks: "decided applied",
    flows: "data",
    forward_data: "line",
    migration: "planned moved ended",
    networks_data: "networks",
    no_result: "as_data",
    services_data: "services existing",
    store_data: "state backup backups restore_plan restored changed",
    trace_data: "trace",
}
WRITERS = {
    f"{module.__name__.rpartition('.')[2]}.{name}": getattr(module, name)
    for module, names in REPORTS.items()
    for name in names.split()
}


def released():
    return dict(line.split(" ", 1) for line in KEYS.read_text().splitlines())


@pytest.mark.parametrize("name", WRITERS)
def test_a_report_has_its_released_keys(name):
    assert outline(json.loads(json.dumps(report_of(WRITERS[name])))) == released()[name]


@pytest.mark.parametrize("name", PARTS)
def test_so_has_a_part_that_several_reports_share(name):
    assert PARTS[name] == released()[name]


def test_the_backend_adds_its_key_to_the_status():
    assert (Status.data, SwarmStatus.data) == ({"in_swarm": False}, {"in_swarm": True})
