"""Tests that the --json report of a proof matches its published schema."""

from __future__ import annotations

import copy
import json
from dataclasses import replace
from pathlib import Path

import pytest
from jsonschema import Draft202012Validator
from tests.unit.cli.report.fleets import (
    HOSTILE_STRINGS,
    LEAK_MESSAGE,
    LEAKED_TRAFFIC,
    make_encrypted_proof,
    make_fleet_proof,
    make_hostile_proof,
    make_pair,
    make_two_fault_proof,
)

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import Matrix, PairResult
from overweave.checks.status import HostState, State
from overweave.cli.report import data
from overweave.core.findings import Finding, Preflight, Severity
from overweave.remote.steps import Plan, RestartEngine, Stage

REFERENCE = Path(__file__).parents[4] / "docs/reference"
SCHEMA = json.loads((REFERENCE / "proof.schema.json").read_text())


def forbid_unknown_keys(schema):
    """Return a copy of the schema that rejects undeclared keys. The published schema allows new keys."""
    if isinstance(schema, list):
        return [forbid_unknown_keys(part) for part in schema]
    if not isinstance(schema, dict):
        return schema
    stricter = {key: forbid_unknown_keys(part) for key, part in schema.items()}
    if isinstance(stricter.get("properties"), dict) and stricter.get("type") == "object":
        stricter["additionalProperties"] = False
    return stricter


VALIDATOR = Draft202012Validator(forbid_unknown_keys(SCHEMA))


def round_trip_proof_json(result):
    """Serialize a proof and parse it again, rejecting NaN and Infinity, which are not valid JSON."""

    def refuse(word):
        raise AssertionError(word)

    return json.loads(json.dumps(data.proof_to_json(result)), parse_constant=refuse)


def test_published_connectivity_report_schema_is_valid_json_schema():
    Draft202012Validator.check_schema(SCHEMA)


@pytest.mark.parametrize(
    "result",
    [
        make_fleet_proof(2),
        make_two_fault_proof(25),
        make_fleet_proof(50),
        make_encrypted_proof(host2=LEAKED_TRAFFIC),
        Matrix("n", (), (), {}),
    ],
)
def test_connectivity_report_json_matches_published_schema(result):
    VALIDATOR.validate(round_trip_proof_json(result))


def test_cleartext_packets_are_reported_per_host():
    cleartext = round_trip_proof_json(make_encrypted_proof(host2=LEAKED_TRAFFIC))["clear"]
    assert (cleartext["encryption"], cleartext["packets"], cleartext["encrypted"]) == ("ESP", 37, 285)
    assert cleartext["hosts"]["host2"] == {
        "packets": 37,
        "encrypted": 5,
        "seen": list(LEAKED_TRAFFIC.seen),
        "wrong": LEAK_MESSAGE,
    }
    assert round_trip_proof_json(make_fleet_proof(2))["clear"] is None


@pytest.mark.parametrize("word", HOSTILE_STRINGS)
def test_connectivity_report_with_hostile_strings_matches_schema(word):
    VALIDATOR.validate(round_trip_proof_json(make_hostile_proof(word)))


def test_connectivity_report_with_added_deployment_plan_matches_schema():
    VALIDATOR.validate(
        round_trip_proof_json(make_fleet_proof(3)) | {"changed": True, "plan": [{"title": "x", "steps": []}]}
    )


def test_strict_schema_rejects_missing_and_renamed_keys():
    good = round_trip_proof_json(replace(make_two_fault_proof(25), pairs=make_fleet_proof(2).pairs))
    for place in (good, good["pairs"][0], good["pairs"][0]["checks"]["dns"], good["diagnosis"][0]):
        for key in place:
            bad = copy.deepcopy(good)
            found = {id(p): q for p, q in walk_in_parallel(good, bad)}[id(place)]
            del found[key]
            assert not VALIDATOR.is_valid(bad), key
            found["new"] = place[key]
            assert not VALIDATOR.is_valid(bad), key
    assert Draft202012Validator(SCHEMA).is_valid(good | {"new": 1}), "a new key is no change of version"


def walk_in_parallel(original, duplicate):
    yield original, duplicate
    if isinstance(original, dict | list):
        for key in original if isinstance(original, dict) else range(min(len(original), 1)):
            yield from walk_in_parallel(original[key], duplicate[key])


def test_json_of_host_pair_has_overall_state_failed_checks_latency_and_loss():
    result = make_two_fault_proof(25)
    found = {(p["from"], p["to"]): p for p in round_trip_proof_json(result)["pairs"]}
    assert len(found) == 600
    assert found["host14", "host19"]["cell"] == "overlay alone fails"
    assert found["host14", "host19"]["failed"] == ["tcp", "mtu"]
    assert found["host1", "host7"]["underlay"]["udp-4789"] == {
        "ok": False,
        "detail": "0 of 3 arrived",
        "milliseconds": None,
        "loss": None,
    }
    slow = found["host3", "host22"]
    assert (slow["cell"], slow["green"]) == ("slow", True)
    assert slow["checks"]["icmp"] == {"ok": True, "detail": "41.0 ms", "milliseconds": 41.0, "loss": 0.12}


def test_connectivity_json_has_median_latency_causes_isolation_and_skipped_checks():
    found = round_trip_proof_json(make_two_fault_proof(25))
    assert (found["version"], found["kind"], found["network"]) == (1, "proof", "overweave")
    assert not found["green"]
    assert found["median"] == pytest.approx(0.26, abs=0.01)
    assert found["diagnosis"][1] == {
        "rule": "mtu",
        "where": "host14 <-> host19",
        "seen": "small packets pass, full-size ones don't",
        "fix": "set `network: mtu:` to the smallest on the path and deploy with --replace-network",
        "issues": ["moby#24906"],
        "pairs": [["host14", "host19"], ["host19", "host14"]],
    }
    assert found["causes"][1].startswith("host14 <-> host19: small packets pass, full-size ones don't (moby#")
    assert found["isolation"][0] == {
        "from": "host1",
        "to": "a container of the network other",
        "reached": "",
    }
    assert round_trip_proof_json(make_fleet_proof(50))["left_out"] == {"tcp": 1950, "mtu": 1950}


def test_manual_lists_all_json_keys_of_plan_preflight_status_and_audit_reports():
    page = (REFERENCE / "reports.md").read_text()
    state = State((HostState("h", "e", "a", True, 1, "s"),), "s", ((),), ("n",))
    step = RestartEngine("h", "why")
    for report in (
        data.plan(Plan((Stage("t", (step,)),))),
        data.preflight_to_json(Preflight(("h",), (Finding("c", Severity.ERROR, "s"),), 1.0)),
        data.status_to_json(state),
        data.audit_to_json([], {}),
    ):
        row = next(line for line in page.splitlines() if line.startswith(f"| `{report['kind']}` "))
        assert {key for key in collect_nested_keys(report) if f"`{key}`" not in row} == {"version", "kind"}


def collect_nested_keys(value):
    if isinstance(value, dict):
        return set(value).union(*map(collect_nested_keys, value.values()))
    return set().union(*map(collect_nested_keys, value)) if isinstance(value, list | tuple) else set()


def test_nan_and_infinity_become_null():
    odd = {"icmp": Verdict(True, "x", float("nan"), float("-inf"))}
    result = replace(
        make_fleet_proof(2), pairs=(PairResult("host1", "host2", odd), make_pair("host2", "host1"))
    )
    verdict = round_trip_proof_json(result)["pairs"][0]["checks"]["icmp"]
    assert (verdict["milliseconds"], verdict["loss"]) == (None, None)
