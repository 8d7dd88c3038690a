"""`show-inventory` prints the policy, and refuses empty values that would mean "all"."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

POLICY = (
    "routed: {slice: /25}\npolicy: [{to: {label: role=db}, allow: [{from: {name: api}, ports: 5432/tcp}]}]"
)


def run_show_inventory(text, *options):
    command = [Path(sys.executable).with_name("overweave"), "show-inventory", "--inventory", "-", *options]
    return subprocess.run(command, input=f"hosts: [a, b]\n{text}\n", capture_output=True, text=True)


def test_show_inventory_prints_policy_and_routed_settings():
    assert "rule 1: name api -> role=db tcp/5432" in run_show_inventory(POLICY).stdout
    data = json.loads(run_show_inventory(POLICY, "--json", "-").stdout)
    assert data["routed"] == {"slice": 25}
    assert data["policy"][0]["allow"] == [{"from": {"name": "api"}, "ports": ["tcp/5432"]}]


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("check: {accept: [{finding: egress, hosts: }]}", "remove the key for all hosts"),
        ("check: {accept: [{finding: egress, containers: }]}", "remove the key for all containers"),
        ("networks: {back: {driver: bridge, hosts: }}", "remove the key for all hosts"),
        ("policy: false", "`policy: []`"),
        ("policy: [{to: {}, allow: }]", "`allow: []`"),
    ],
)
def test_ambiguous_empty_value_is_refused_with_syntax_hint(text, advice):
    refused = run_show_inventory(text)
    assert (refused.returncode, advice in refused.stderr) == (2, True)
