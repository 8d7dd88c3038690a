"""A run that can't test replaces the reports of the last one, and says why."""

from __future__ import annotations

import json
import socket
from pathlib import Path
from xml.etree import ElementTree

import pytest
from jsonschema import Draft202012Validator
from prometheus_client.parser import text_string_to_metric_families
from tests.unit.cli.report.checks import healthy
from tests.unit.cli.report.fleets import AT, fleet
from tests.unit.cli.test_mistakes import ROOT, run

from overweave.cli import options, output_files
from overweave.cli.always_written import always_written
from overweave.cli.collection import collect
from overweave.cli.executor import REPORTS
from overweave.cli.overlay import conclude
from overweave.cli.report import check_data, check_metrics, not_asked
from overweave.core.errors import FleetError, Refused, Unreachable
from overweave.core.not_asked import NotAsked
from overweave.remote.lock import Locked

SCHEMA = Draft202012Validator(json.loads((ROOT / "docs/reference/proof.schema.json").read_text()))
TASKS = collect(ROOT)
WRITERS = [
    (name, option)
    for name in TASKS.task_names
    for option in REPORTS
    if any(argument.name == option for argument in TASKS[name].get_arguments())
]


@pytest.fixture
def green(tmp_path):
    """The files of a green proof, by option."""
    files = {option: str(tmp_path / f"proof.{option}") for option in options.PROOF}
    output_files.wanted(**files).show(fleet(3))
    return files


def words(files):
    return [word for option, path in files.items() for word in (f"--{option}", path)]


def metrics(files):
    families = text_string_to_metric_families(Path(files["prometheus"]).read_text())
    return {family.name: [(s.labels, s.value) for s in family.samples] for family in families}


def assert_red(files, reason, message, exit_code):
    data = json.loads(Path(files["json"]).read_text())
    SCHEMA.validate(data)
    assert (data["green"], data["reason"], data["exit_code"]) == (False, reason, exit_code)
    assert message in data["error"]
    assert metrics(files)["overweave_proof_green"] == [({"network": "overweave"}, 0)]
    assert metrics(files)["overweave_proof_incomplete"] == [({"network": "overweave", "reason": reason}, 1)]
    assert "overweave_pair_green" not in metrics(files)
    (failure,) = ElementTree.parse(files["junit"]).iter("failure")
    assert message in failure.get("message")
    page = Path(files["html"]).read_text()
    assert "NOT PROVEN" in page
    assert message in page
    return data


@pytest.mark.parametrize(("task", "option"), WRITERS)
def test_every_task_replaces_every_report(task, option, tmp_path):
    file = tmp_path / "report"
    file.write_text("stale")
    needed = [str(tmp_path / "x") for argument in TASKS[task].get_arguments() if argument.positional]
    status, _, err = run(task, *needed, f"--{option}", str(file), "--inventory", str(tmp_path / "none.yml"))
    assert status == 2, err
    assert err.removeprefix("overweave: ")[:12] in file.read_text()


@pytest.mark.parametrize("task", ["validate-overlay", "deploy-overlay"])
def test_hosts_that_do_not_answer_turn_a_green_proof_red(task, green):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        status, _, _ = run(task, "-H", f"127.0.0.1:{closed.getsockname()[1]}", *words(green))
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
def test_however_it_ends(green, error, reason, message, exit_code):
    with pytest.raises(type(error)), always_written("validate-overlay", green, {}):
        raise error
    assert_red(green, reason, message, exit_code)


def test_a_check_that_could_not_run_is_not_healthy_in_any_format(green):
    Path(green["prometheus"]).write_text(check_metrics.metrics(healthy(), "shop", AT))
    assert run("check", "--inventory", f"{green['json']}.none", *words(green))[0] == 2
    data = json.loads(Path(green["json"]).read_text())
    assert data.keys() > check_data.verdict(healthy()).keys()
    assert (data["kind"], data["healthy"], data["reason"]) == ("check", False, "usage")
    assert [finding["seen"] for finding in data["findings"]] == [data["error"]]
    assert metrics(green)["overweave_healthy"] == [({"network": "shop"}, 0)]
    assert metrics(green)["overweave_check_incomplete"] == [({"network": "shop", "reason": "usage"}, 1)]
    assert not {"overweave_probes", "overweave_proof_green"} & set(metrics(green))
    assert ElementTree.parse(green["junit"]).getroot().get("failures") == "1"
    assert "NOT HEALTHY" in Path(green["html"]).read_text()


def test_a_message_stays_text(green):
    with pytest.raises(Refused), always_written("validate-overlay", green, {}):
        raise Refused('<script>\x1b\noverweave_proof_green{network="x"} 1')
    assert metrics(green)["overweave_proof_green"] == [({"network": "overweave"}, 0)]
    assert "<script>" not in Path(green["html"]).read_text()
    assert ElementTree.parse(green["junit"]).getroot().get("failures") == "1"


def test_a_broken_inventory_keeps_the_series_of_the_last_run(green):
    file = Path(green["prometheus"])
    file.write_text(file.read_text().replace('network="overweave"', 'network="shop"'))
    assert run("validate-overlay", "--inventory", f"{file}.none", *words(green))[0] == 2
    assert metrics(green)["overweave_proof_green"] == [({"network": "shop"}, 0)]


def test_a_file_that_can_not_be_written_does_not_keep_the_others_green(green, tmp_path):
    status, _, err = run("deploy-overlay", *words(green), "--timeline", f"{tmp_path}/none/t.svg")
    assert (status, err.count("No such file")) == (2, 1)
    assert_red(green, "usage", "No such file", 2)


@pytest.mark.parametrize("dry", [("deploy-overlay", "--dry-run"), ("--dry", "deploy-overlay")])
def test_a_dry_run_claims_neither_green_nor_red(green, dry):
    before = metrics(green)
    assert run(*dry, *words(green))[0] == 2
    assert metrics(green) == before
    data = json.loads(Path(green["json"]).read_text())
    assert (data["kind"], "green" in data) == ("no-result", False)


def test_a_result_that_was_written_stays(green):
    def prove_then_fail():
        output_files.wanted(**green).show(fleet(2))
        raise Refused("later")

    with pytest.raises(Refused), always_written("validate-overlay", green, {}):
        prove_then_fail()
    assert len(metrics(green)["overweave_pair_green"]) == 2


def test_a_single_host_is_not_green_and_fails_no_test(green):
    with always_written("deploy-overlay", green, {}):
        conclude(fleet(1), output_files.wanted(**green), lambda host, what: None)
    assert metrics(green)["overweave_proof_green"] == [({"network": "overweave"}, 0)]
    (skipped,) = ElementTree.parse(green["junit"]).iter("skipped")
    assert "is the only one here" in skipped.get("message")


def test_proven_is_not_the_last_word_without_a_host(green):
    proof, said = fleet(2), []
    missing = NotAsked((*proof.hosts, "web9"), {"web9": Unreachable("no answer", host="web9")})
    conclude(proof, output_files.wanted(**green), lambda host, what: said.append(what), missing)
    assert said == ["incomplete: web9 was not asked; the 2 other hosts reach each other"]
    assert metrics(green)["overweave_proof_incomplete"][0][0]["reason"] == "unreachable"

    assert not_asked.added({"green": True}, missing)["green"] is False
