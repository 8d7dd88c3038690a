"""The alert rules, judged by Prometheus' own promtool."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from tests.prometheus import run_promtool

from overweave.agent.model.records import FAILED, REACH, Result
from overweave.agent.monitor.sites import SiteFigure
from overweave.agent.monitor.state import MonitorState, format_monitor_metrics

MONITOR, CRON = '{job="node",instance="a",host="web1"}', '{job="node",instance="a",network="net"}'
ROUNDS, RUNS = f"overweave_round_timestamp_seconds{MONITOR}", f"overweave_check_timestamp_seconds{CRON}"
VERDICT, CHECKED = f"overweave_healthy{MONITOR}", f"overweave_healthy{CRON}"
UP, CLOSED = 'up{job="node",instance="a"}', f"overweave_ports_closed{MONITOR}"
LOCKED = f'overweave_check_incomplete{CRON[:-1]},reason="locked"}}'
HOLE = f'overweave_probe_failed{MONITOR[:-1]},check="policy.forbidden"}}'
PROBLEM = f'overweave_project_problems{MONITOR[:-1]},check="placement.unhealthy",severity="%s"}}'
SITE = f'overweave_visit_ok{MONITOR[:-1]},project="shop",url="http://shop.test/"}}'
VISIT_PROBLEM = PROBLEM.replace("placement.unhealthy", "visits.certificate")
HEALTHY_SERIES = {
    ROUNDS: "0+60x90",
    VERDICT: "1x90",
    RUNS: "0+60x90",
    CHECKED: "1x90",
    UP: "1x90",
    CLOSED: "2x90",
}
"""A monitor and cron share a node_exporter. Each series has a sample a minute, in promtool's notation."""
CASES = {
    "all is well": ({}, {1: "", 80: ""}),
    "a fault": ({VERDICT: "1x9 0x4 1x20"}, {10: "", 11: "Unhealthy", 15: ""}),
    "a hole in the policy": ({HOLE: "_x10 1x4 stale"}, {9: "", 10: "PolicyHole", 16: ""}),
    "a monitor restarts": ({VERDICT: "1x9 0 1x20"}, {10: "", 11: ""}),
    "a monitor is killed": ({ROUNDS: "0+60x9 540x9 1200+60x9"}, {11: "", 15: "MonitorStale", 21: ""}),
    "a monitor hangs": ({ROUNDS: "0+60x9 540x20", VERDICT: "1x9 0x20"}, {20: "Unhealthy"}),
    "a clock is wrong and jumps": ({ROUNDS: "-9000+60x9 90000+60x9 0+60x9"}, {9: "", 15: "", 25: ""}),
    "a scrape fails": (
        {UP: "1x9 0x80", ROUNDS: "0+60x9 stale", VERDICT: "1x9 stale"},
        {11: "", 12: "MonitorDown", 80: "MonitorDown"},
    ),
    "a monitor was never scraped": ({'up{job="overweave",instance="b"}': "0x9"}, {5: "MonitorDown"}),
    "something else is down": ({'up{job="node",instance="b"}': "0x9"}, {5: ""}),
    "a monitor is removed": ({ROUNDS: "0+60x9 stale", VERDICT: "1x9 stale"}, {15: "", 30: ""}),
    "a port closes": ({CLOSED: "2x9 3x80"}, {11: "", 12: "PortClosed", 80: ""}),
    "addresses run out": (
        {f"overweave_addresses_used_ratio{MONITOR}": "0.5x9 0.9x20"},
        {12: "", 16: "AddressesLow"},
    ),
    "a crash loop": ({PROBLEM % "error": "_x10 1x4 stale"}, {10: "", 11: "ProjectFailing", 16: ""}),
    "a site fails": (
        {SITE: "1x9 0x4 1x9", VISIT_PROBLEM % "error": "_x10 1x4 stale"},
        {10: "", 11: "SiteFailing", 16: ""},
    ),
    "a site fails for a moment": ({SITE: "1x9 0 1x9"}, {10: "", 11: ""}),
    "a certificate runs out": ({SITE: "1x30", VISIT_PROBLEM % "warning": "1x30"}, {21: "ProjectDegraded"}),
    "one crash": ({PROBLEM % "warning": "1x15 stale"}, {15: "", 21: ""}),
    "a replica stays sick": ({PROBLEM % "warning": "1x30"}, {21: "ProjectDegraded"}),
    "check is red": ({CHECKED: "1x9 0x4 1x9"}, {10: "CheckFailed", 12: "CheckFailed", 15: ""}),
    "check is locked out": ({CHECKED: "0x50", LOCKED: "1x50"}, {10: "", 31: "CheckLockedOut"}),
    "cron stops": ({RUNS: "0x90"}, {59: "", 61: "CheckStale"}),
    "nothing is scraped": (dict.fromkeys(HEALTHY_SERIES, "_"), {9: "", 11: "Absent"}),
}
"""The series that differ from `HEALTHY_SERIES`, and the only alert that fires at some minutes."""


@pytest.fixture(scope="module")
def rules(tmp_path_factory):
    """The file of alert rules that the program prints when there is no inventory."""
    path = tmp_path_factory.mktemp("rules") / "rules.yml"
    words = (Path(sys.executable).with_name("overweave"), "alert-rules")
    path.write_bytes(subprocess.run(words, cwd=path.parent, capture_output=True, check=True).stdout)
    return path


def run_promtool_test(rules, series, **expected):
    given = [{"series": name, "values": values} for name, values in (HEALTHY_SERIES | series).items()]
    test = {"rule_files": [rules.name], "tests": [{"interval": "1m", "input_series": given, **expected}]}
    rules.with_name("test.yml").write_text(yaml.safe_dump(test))
    return run_promtool("test", "rules", "test.yml", cwd=rules.parent)


def test_alert_rules_are_valid_tested_and_documented(rules):
    assert "SUCCESS" in run_promtool("check", "rules", "--lint-fatal", str(rules))
    names = set(re.findall(r"- alert: Overweave(\w+)", rules.read_text()))
    assert names == {name for _, firing in CASES.values() for name in firing.values() if name}
    page = (Path(__file__).parents[4] / "docs/reference/metrics.md").read_text()
    assert names == set(re.findall(r"`Overweave(\w+)`", page))


@pytest.mark.parametrize(("series", "firing"), CASES.values(), ids=CASES)
def test_each_scenario_fires_only_expected_alert(rules, series, firing):
    expected = [
        {
            "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
            "eval_time": f"{minute}m",
            "exp_samples": [{"labels": f'{{alertname="Overweave{name}"}}', "value": 1}] if name else [],
        }
        for minute, name in firing.items()
    ]
    assert "SUCCESS" in run_promtool_test(rules, series, promql_expr_test=expected)


@pytest.mark.parametrize(
    ("labels", "line"),
    [
        ('check="peers.reach",container="api",target="db"', "peers.reach failed from api to db"),
        ('check="monitor.peer",target_host="web2"', "monitor.peer failed from web1 to web2"),
        (
            'check="containers.calls",container="nginx",target="10.0.1.5:80"',
            "containers.calls failed from nginx to 10.0.1.5:80",
        ),
        ('check="monitor.engine"', "monitor.engine failed from web1"),
        ("", "No probe failed: the monitor is starting, is stopped or hangs."),
    ],
)
def test_unhealthy_alert_describes_failed_probe(rules, labels, line):
    failed = {f"overweave_probe_failed{MONITOR[:-1]},{labels}}}": "1x9"} if labels else {}
    advice = "`overweave check` finds the cause, and `overweave watch` shows since when."
    alert = {
        "exp_labels": {"job": "node", "instance": "a", "host": "web1", "severity": "critical"},
        "exp_annotations": {
            "summary": "The containers or their network are not healthy on web1",
            "description": f"{line}\n{advice}",
        },
    }
    expected = [{"eval_time": "5m", "alertname": "OverweaveUnhealthy", "exp_alerts": [alert]}]
    assert "SUCCESS" in run_promtool_test(rules, {VERDICT: "0x9", **failed}, alert_rule_test=expected)


def test_monitor_metrics_pass_promtool_check():
    failure = Result(REACH, FAILED, 'a"b\\', "web1", "new\nline", problem="no answer")
    visited = MonitorState("web1", sites=(SiteFigure("shop", 'https://a/"', False, 2e9),))
    for state in (visited, MonitorState("web1"), MonitorState("web1").apply_round([failure], 1, 1e9, 0.1)):
        assert run_promtool("check", "metrics", stdin=format_monitor_metrics(state)) == ""
