"""`show-inventory` prints the policy, and refuses empty values that would mean "all"."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

POLICY = (
    "routed: {slice: /25}\npolicy: [{to: {label: role=db}, allow: [{from: {name: api}, ports: 5432/tcp}]}]"
)


def show(text, *options):
    command = [Path(sys.executable).with_name("overweave"), "show-inventory", "--inventory", "-", *options]
    return subprocess.run(command, input=f"hosts: [a, b]\n{text}\n", capture_output=True, text=True)


def test_the_policy_and_the_routed_settings_are_shown():
    assert "rule 1: name api -> role=db tcp/5432" in show(POLICY).stdout
    data = json.loads(show(POLICY, "--json", "-").stdout)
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
def test_an_empty_value_is_refused_with_the_right_form(text, advice):
    refused = show(text)
    assert (refused.returncode, advice in refused.stderr) == (2, True)
