"""The dry-run plan, and engine restarts in batches with a health gate after each batch."""

from __future__ import annotations

import re

import pytest
from tests.lab.bed import DROP_IN
from tests.lab.host_state import diff_persistent_state
from tests.lab.marks import on_current
from tests.lab.outcome import ALL_PAIRS_GREEN, load_json_report
from tests.lab.test_take_back import install_engine_fault

pytestmark = pytest.mark.lab

ROLLOUT_EVENT = re.compile(r"(\w+) +restart the engine|health gate of ([\w, ]+):|proof: \d+ directed pairs")


def list_rollout_events(output):
    """Return the restarts, gates and proofs in the order of the output; a repeated proof counts once."""
    events = [m[1] or m[2] or "proof" for m in ROLLOUT_EVENT.finditer(output)]
    return [
        word for last, word in zip(("", *events), events, strict=False) if (last, word) != ("proof", "proof")
    ]


def test_dry_run_prints_plan_and_changes_nothing(clean):
    before = clean.state()
    file = clean.folder / "dry.json"
    ran = clean.fab("deploy-overlay", "--dry-run", "--json", str(file)).ok()
    assert diff_persistent_state(before, clean.state()) == []
    assert clean.state() == before
    assert ran.out == clean.fab("plan-overlay").ok().out
    assert "      +++ as it will be\n" in clean.fab("plan-overlay", "--verbose").ok().out
    assert "\nengines that restart: host1, host2, host3\n" in ran.out
    plan = load_json_report(file)
    assert (plan["kind"], plan["empty"]) == ("plan", False)
    titles = [stage["title"] for stage in plan["stages"]]
    assert titles[:4] == ["guard", "configuration and store", "engines", "gate"]
    writes = [s for stage in plan["stages"] for s in stage["steps"] if s.get("path") == DROP_IN]
    assert [step["host"] for step in writes] == ["host1", "host2", "host3"]


@pytest.mark.long
def test_deploy_starts_stopped_engine_then_prints_remaining_plan(clean):
    clean.do("host1", "systemctl stop docker.socket docker")
    ran = clean.deploy()
    assert ran.status == 0, ran
    _, first, second = ran.out.split("\nengines that restart: ")
    assert first.startswith("host1\n")
    assert DROP_IN not in first, "it would point at a store that may never come"
    assert second.startswith("host1, host2, host3\n")
    assert f"write {DROP_IN}" in second
    assert ALL_PAIRS_GREEN in second


@pytest.mark.long
def test_each_batch_of_restarted_hosts_is_health_checked_before_the_next_batch(clean):
    ran = clean.deploy("--batch", "1")
    assert ran.status == 0, ran
    assert ALL_PAIRS_GREEN in ran.out
    assert list_rollout_events(ran.err) == ["host1", "host1", "host2", "host2", "host3", "host3", "proof"]
    # With a network there, a gate proves the pairs of its batch too.
    for name in ("host1", "host2", "host3"):
        clean.do(name, f"echo '# as of another release' >> {DROP_IN}; systemctl daemon-reload")
    ran = clean.deploy("--batch", "34%")
    assert ran.status == 0, ran
    assert list_rollout_events(ran.err) == [
        *("host1", "host1", "proof"),
        *("host2", "host2", "proof"),
        *("host3", "host3", "proof"),
    ]


@pytest.mark.long
def test_failed_batch_stops_deploy_and_keeps_earlier_batches(clean):
    install_engine_fault(clean, "host2", "exit 1")
    before = clean.state()
    ran = clean.deploy("--batch", "1")
    assert ran.status == 5, ran
    assert list_rollout_events(ran.err) == ["host1", "host1", "host2"]
    assert "\n  changes rolled back on host2, host3" in ran.said
    # What has passed its gate stays: host1 carries the store, and the next run goes on from there.
    now = clean.state()
    del now["host1"]
    assert diff_persistent_state(before, now) == []
    assert "--cluster-store" in clean.do("host1", "tr '\\0' ' ' < /proc/$(pidof dockerd)/cmdline")
    clean.mend()
    ran = clean.deploy("--batch", "1")
    assert ran.status == 0, ran
    assert ALL_PAIRS_GREEN in ran.out


@on_current
@pytest.mark.parametrize("batch", ["0", "-1", "0%", "101%", "some", "1.5"])
def test_batch_option_rejects_invalid_count_or_percentage(clean, batch):
    ran = clean.deploy(f"--batch={batch}")
    assert ran.status == 2, ran
    assert ran.said == (
        f"overweave: --batch: '{batch}' is neither a number of hosts nor a share of them\n"
        "  -> as in --batch 1 or --batch 25%"
    )
