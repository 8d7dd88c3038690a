"""Tests that a run which ends without a result still replaces the previous reports, and gives the reason."""

from __future__ import annotations

import json
import socket
from pathlib import Path
from xml.etree import ElementTree

import pytest
from jsonschema import Draft202012Validator
from prometheus_client.parser import text_string_to_metric_families
from tests.unit.cli.report.checks import make_healthy_verdict
from tests.unit.cli.report.fleets import REPORT_TIME, make_fleet_proof
from tests.unit.cli.shell.test_mistakes import ROOT, run_cli

from overweave.cli.execution import options, output_files
from overweave.cli.execution.conclusions import conclude
from overweave.cli.execution.executor import REPORT_OPTIONS
from overweave.cli.execution.required_reports import ensure_reports_written
from overweave.cli.report import not_asked
from overweave.cli.report.check import check_data, check_metrics
from overweave.cli.shell.collection import collect
from overweave.core.errors import FleetError, Refused, Unreachable
from overweave.core.not_asked import UnreachableHosts
from overweave.remote.lock import Locked

SCHEMA = Draft202012Validator(json.loads((ROOT / "docs/reference/proof.schema.json").read_text()))
TASKS = collect(ROOT)
WRITERS = [
    (name, option)
    for name in TASKS.task_names
    for option in REPORT_OPTIONS
    if any(argument.name == option for argument in TASKS[name].get_arguments())
]


@pytest.fixture
def green(tmp_path):
    """The files of a green proof, by option."""
    files = {option: str(tmp_path / f"proof.{option}") for option in options.PROOF_REPORT_HELP}
    output_files.wanted(**files).show(make_fleet_proof(3))
    return files


def make_report_arguments(files):
    return [word for option, path in files.items() for word in (f"--{option}", path)]


def read_metrics(files):
    families = text_string_to_metric_families(Path(files["prometheus"]).read_text())
    return {family.name: [(s.labels, s.value) for s in family.samples] for family in families}


def assert_red(files, reason, message, exit_code):
    data = json.loads(Path(files["json"]).read_text())
    SCHEMA.validate(data)
    assert (data["green"], data["reason"], data["exit_code"]) == (False, reason, exit_code)
    assert message in data["error"]
    assert read_metrics(files)["overweave_proof_green"] == [({"network": "overweave"}, 0)]
    assert read_metrics(files)["overweave_proof_incomplete"] == [
        ({"network": "overweave", "reason": reason}, 1)
    ]
    assert "overweave_pair_green" not in read_metrics(files)
    (failure,) = ElementTree.parse(files["junit"]).iter("failure")
    assert message in failure.get("message")
    page = Path(files["html"]).read_text()
    assert "NOT PROVEN" in page
    assert message in page
    return data


@pytest.mark.parametrize(("task", "option"), WRITERS)
def test_failing_task_overwrites_stale_report(task, option, tmp_path):
    file = tmp_path / "report"
    file.write_text("stale")
    needed = [str(tmp_path / "x") for argument in TASKS[task].get_arguments() if argument.positional]
    status, _, err = run_cli(
        task, *needed, f"--{option}", str(file), "--inventory", str(tmp_path / "none.yml")
    )
    assert status == 2, err
    assert "overweave: " in err
    assert err.partition("overweave: ")[2][:12] in file.read_text()


@pytest.mark.parametrize("task", ["validate-overlay", "deploy-overlay"])
def test_unreachable_host_replaces_earlier_passing_reports_with_failure_reports(task, green):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        status, _, _ = run_cli(
            task, "-H", f"127.0.0.1:{closed.getsockname()[1]}", *make_report_arguments(green)
        )
    assert status == 3
    data = assert_red(green, "unreachable", "Connection refused", 3)
    assert [host["host"] for host in data["not_asked"]] == data["hosts"] != []


@pytest.mark.parametrize(
    ("error", "reason", "message", "exit_code"),
    [
        (Refused("the engine is down on web2"), "refused", "the engine is down on web2", 4),
        (FleetError([Locked("in use", host="web1")]), "locked", "web1: in use", 4),
        (KeyboardInterrupt(), "interrupted", "interrupted", 130),
        (ZeroDivisionError("a bug"), "failed", "ZeroDivisionError: a bug", 1),
    ],
)
def test_any_exception_writes_failure_reports_that_give_the_reason(green, error, reason, message, exit_code):
    with pytest.raises(type(error)), ensure_reports_written("validate-overlay", green, {}):
        raise error
    assert_red(green, reason, message, exit_code)


def test_aborted_check_is_unhealthy_in_every_format(green):
    Path(green["prometheus"]).write_text(
        check_metrics.format_check_metrics(make_healthy_verdict(), "shop", REPORT_TIME)
    )
    assert run_cli("check", "--inventory", f"{green['json']}.none", *make_report_arguments(green))[0] == 2
    data = json.loads(Path(green["json"]).read_text())
    assert data.keys() > check_data.verdict_to_json(make_healthy_verdict()).keys()
    assert (data["kind"], data["healthy"], data["reason"]) == ("check", False, "usage")
    assert [finding["seen"] for finding in data["findings"]] == [data["error"]]
    assert read_metrics(green)["overweave_healthy"] == [({"network": "shop"}, 0)]
    assert read_metrics(green)["overweave_check_incomplete"] == [({"network": "shop", "reason": "usage"}, 1)]
    assert not {"overweave_probes", "overweave_proof_green"} & set(read_metrics(green))
    assert ElementTree.parse(green["junit"]).getroot().get("failures") == "1"
    assert "NOT HEALTHY" in Path(green["html"]).read_text()


def test_error_message_is_escaped_in_reports(green):
    with pytest.raises(Refused), ensure_reports_written("validate-overlay", green, {}):
        raise Refused('<script>\x1b\noverweave_proof_green{network="x"} 1')
    assert read_metrics(green)["overweave_proof_green"] == [({"network": "overweave"}, 0)]
    assert "<script>" not in Path(green["html"]).read_text()
    assert ElementTree.parse(green["junit"]).getroot().get("failures") == "1"


def test_failure_metrics_reuse_network_label_of_last_run_if_inventory_is_missing(green):
    file = Path(green["prometheus"])
    file.write_text(file.read_text().replace('network="overweave"', 'network="shop"'))
    assert run_cli("validate-overlay", "--inventory", f"{file}.none", *make_report_arguments(green))[0] == 2
    assert read_metrics(green)["overweave_proof_green"] == [({"network": "shop"}, 0)]


def test_one_unwritable_output_file_makes_the_other_reports_show_failure(green, tmp_path):
    status, _, err = run_cli(
        "deploy-overlay", *make_report_arguments(green), "--timeline", f"{tmp_path}/none/t.svg"
    )
    assert (status, err.count("No such file")) == (2, 1)
    assert_red(green, "usage", "No such file", 2)


@pytest.mark.parametrize("dry", [("deploy-overlay", "--dry-run"), ("--dry", "deploy-overlay")])
def test_dry_run_leaves_metrics_unchanged_and_writes_json_without_pass_or_fail(green, dry):
    before = read_metrics(green)
    assert run_cli(*dry, *make_report_arguments(green))[0] == 2
    assert read_metrics(green) == before
    data = json.loads(Path(green["json"]).read_text())
    assert (data["kind"], "green" in data) == ("no-result", False)


def test_later_error_does_not_overwrite_written_result(green):
    def prove_then_fail():
        output_files.wanted(**green).show(make_fleet_proof(2))
        raise Refused("later")

    with pytest.raises(Refused), ensure_reports_written("validate-overlay", green, {}):
        prove_then_fail()
    assert len(read_metrics(green)["overweave_pair_green"]) == 2


def test_connectivity_proof_of_single_host_does_not_pass_and_is_skipped_in_junit(green):
    with ensure_reports_written("deploy-overlay", green, {}):
        conclude(make_fleet_proof(1), output_files.wanted(**green), lambda host, what: None)
    assert read_metrics(green)["overweave_proof_green"] == [({"network": "overweave"}, 0)]
    (skipped,) = ElementTree.parse(green["junit"]).iter("skipped")
    assert "is the only one here" in skipped.get("message")


def test_connectivity_result_is_marked_incomplete_if_a_host_was_unreachable(green):
    proof, messages = make_fleet_proof(2), []
    missing = UnreachableHosts((*proof.hosts, "web9"), {"web9": Unreachable("no answer", host="web9")})
    conclude(proof, output_files.wanted(**green), lambda host, message: messages.append(message), missing)
    assert messages == ["incomplete: web9 was not asked; the 2 other hosts reach each other"]
    assert read_metrics(green)["overweave_proof_incomplete"][0][0]["reason"] == "unreachable"

    assert not_asked.add_to_report({"green": True}, missing)["green"] is False
