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

from overweave.backends.cluster_store.steps.store_keys import PutKeys
from overweave.backends.swarm.backend import SwarmBackend
from overweave.cli.report import bench_data, data, migration, no_result, store_data
from overweave.cli.report.check import check_data
from overweave.cli.report.networks import declared_networks, flows, forward_data, networks_data
from overweave.cli.report.proof import services_data
from overweave.cli.report.trace import trace_data
from overweave.core.errors import OverweaveError, Refused
from overweave.fleet.interface.traits import Traits
from overweave.remote.steps import Step, WriteFile
from overweave.traffic.bench.figures import ONE_STREAM, PLANES, REQUESTS

RELEASED_KEYS_FILE = Path(__file__).with_name("keys.txt")
SAMPLE_VALUES = {str: "x", int: 1, float: 1.23456, bool: True, bytes: b"x", object: "x"}
SAMPLE_VALUES |= {datetime: datetime(2025, 1, 2, tzinfo=UTC), Path: Path("x")}


def make_sample(kind, inside=()):
    """Return a value of the type ``kind`` with nothing missing or empty, so that its report has every key."""
    origin, parts = get_origin(kind), get_args(kind)
    if kind in SAMPLE_VALUES:
        return SAMPLE_VALUES[kind]
    if kind is Step or kind == tuple[Step, ...]:
        return make_sample(WriteFile), make_sample(PutKeys)
    if origin in (UnionType, Union):
        return make_sample(parts[0], inside)
    if origin and issubclass(origin, Mapping):
        return {make_sample(parts[0]): make_sample(parts[1], inside)}
    if origin:
        values = tuple(
            make_sample(part, inside) for part in parts if part is not ... and inside.count(part) < 2
        )
        return frozenset(values) if origin is frozenset else values
    if issubclass(kind, Enum):
        return next(iter(kind))
    if issubclass(kind, OverweaveError):
        return Refused("x")
    if is_dataclass(kind):
        hints = get_type_hints(kind)
        return kind(**{f.name: make_sample(hints[f.name], (*inside, kind)) for f in fields(kind) if f.init})
    return kind(*map(make_sample, get_type_hints(kind).values())) if issubclass(kind, tuple) else None


def fill_benchmark_names(value):
    """Give a sample benchmark the fixed names of its planes and figures. Return other values unchanged."""
    if type(value).__name__ != "Benchmark":
        return value
    (pair,) = value.pairs
    (plane,) = pair.planes.values()
    plane = replace(
        plane,
        flows={ONE_STREAM: next(iter(plane.flows.values()))},
        trips={REQUESTS: next(iter(plane.trips.values()))},
    )
    return replace(value, pairs=(replace(pair, planes=dict.fromkeys(PLANES, plane)),))


def make_sample_report(write):
    hints = get_type_hints(write)
    return write(
        **{
            name: fill_benchmark_names(make_sample(kind))
            for name, kind in hints.items()
            if name not in ("return", "extra_keys")
        }
    )


def outline_keys(value):
    """The keys of a value in their order, with those of nested values in brackets."""
    if isinstance(value, list):
        return "".join(dict.fromkeys(map(outline_keys, value)))
    if not isinstance(value, dict):
        return ""
    return "(" + ", ".join(key + abridge_outline(item) for key, item in value.items()) + ")"


def abridge_outline(value):
    """Return the name of a shared part, which has its own line in keys.txt, or else the value's outline."""
    for name, part in SHARED_PARTS.items():
        if outline_keys(value) == part:
            return f"<{name}>"
    return outline_keys(value)


SHARED_PARTS: dict[str, str] = {}
SHARED_PARTS["finding"] = outline_keys(data.preflight_to_json(make_sample(data.Preflight))["findings"])
SHARED_PARTS["stage"] = outline_keys(data.plan(make_sample(data.Plan))["stages"])
SHARED_PARTS["proof"] = outline_keys(make_sample_report(data.proof_to_json))
WRITERS = {
    "data.matrix": data.proof_to_json,
    "data.plan": data.plan,
    "data.rebuilt": data.store_rebuild_to_json,
    "data.preflight": data.preflight_to_json,
    "data.checkup": data.checkup_to_json,
    "data.repair": data.repair_to_json,
    "data.audit": data.audit_to_json,
    "data.backends": data.backends_to_json,
    "data.state": data.status_to_json,
    "data.hosts_changed": data.host_change_to_json,
    "bench_data.benchmark": bench_data.benchmark_to_json,
    "bench_data.tuning": bench_data.tuning_to_json,
    "check_data.verdict": check_data.verdict_to_json,
    "declared_networks.decided": declared_networks.networks_plan_to_json,
    "declared_networks.applied": declared_networks.applied_networks_to_json,
    "flows.data": flows.flows_to_json,
    "forward_data.line": forward_data.forward_to_json,
    "migration.planned": migration.migration_plan_to_json,
    "migration.moved": migration.migration_to_json,
    "migration.ended": migration.migration_end_to_json,
    "networks_data.networks": networks_data.networks_to_json,
    "no_result.as_data": no_result.no_result_to_json,
    "services_data.services": services_data.service_proof_to_json,
    "services_data.existing": services_data.existing_services_to_json,
    "store_data.state": store_data.store_status_to_json,
    "store_data.backup": store_data.backup_to_json,
    "store_data.backups": store_data.backup_list_to_json,
    "store_data.restore_plan": store_data.restore_plan_to_json,
    "store_data.restored": store_data.restore_result_to_json,
    "store_data.changed": store_data.server_change_to_json,
    "trace_data.trace": trace_data.trace_to_json,
}
"""The function that writes each report, by the label of its line in keys.txt."""


def read_released_keys():
    return dict(line.split(" ", 1) for line in RELEASED_KEYS_FILE.read_text().splitlines())


@pytest.mark.parametrize("name", WRITERS)
def test_json_report_keys_are_unchanged_since_release(name):
    assert (
        outline_keys(json.loads(json.dumps(make_sample_report(WRITERS[name])))) == read_released_keys()[name]
    )


@pytest.mark.parametrize("name", SHARED_PARTS)
def test_keys_of_json_objects_shared_by_several_reports_are_unchanged_since_release(name):
    assert SHARED_PARTS[name] == read_released_keys()[name]


def test_every_report_in_snapshot_of_released_json_keys_has_a_compatibility_test():
    assert set(read_released_keys()) == {*WRITERS, *SHARED_PARTS}


def test_status_json_key_in_swarm_is_false_by_default_and_true_for_swarm_backend():
    assert (Traits("local").data, SwarmBackend.traits.data) == ({"in_swarm": False}, {"in_swarm": True})
