"""Tests of multi-step runbooks: the order of steps, stopping at a failed gate, and resuming."""

from __future__ import annotations

import json

import fabric
import pytest
from invoke.exceptions import Exit

from overweave.cli.execution.maintenance import spell_out_remedies
from overweave.cli.execution.options import READING
from overweave.cli.execution.session import show_report
from overweave.cli.runbook import FleetContext, Step, cluster_task, follow
from overweave.core.errors import FleetError, Refused, UsageError


class FakeRunbook:
    """A runbook of three steps that record their execution. ``ends`` maps step names to exceptions to
    raise."""

    def __init__(self, **ends):
        self.done, self.ends = [], ends

    def follow(self, begin=""):
        follow([Step(name, f"do {name}", lambda name=name: self._do(name)) for name in "abc"], begin)

    def _do(self, name):
        if name in self.ends:
            raise self.ends[name]
        self.done.append(name)


def test_steps_run_in_order_and_each_prints_a_progress_line(capsys):
    book = FakeRunbook()
    book.follow()
    assert book.done == ["a", "b", "c"]
    messages = [line.partition(" s  ")[2] for line in capsys.readouterr().err.splitlines()]
    assert messages == ["step 1 of 3, a: do a", "step 2 of 3, b: do b", "step 3 of 3, c: do c"]


@pytest.mark.parametrize("end", [Exit(code=1), Refused("no"), KeyboardInterrupt()])
def test_failed_step_stops_runbook_with_resume_hint(end):
    end.add_note("log: x.log")
    book = FakeRunbook(b=end)
    with pytest.raises(type(end)) as caught:
        book.follow()
    assert book.done == ["a"]
    assert caught.value.__notes__ == [
        "stopped at step 2 of 3, b: the later steps were not run\n"
        "  -> fix the cause, then run the same command with --from-step b",
        "log: x.log",
    ]


def test_resume_hint_has_the_runbooks_proviso():
    def fail():
        raise Refused("no")

    with pytest.raises(Refused) as caught:
        follow([Step("a", "", list), Step("b", "", fail)], proviso=", and with c,a in place of all")
    assert caught.value.__notes__[0].endswith("with --from-step b, and with c,a in place of all")


@pytest.mark.parametrize("count", [1, 2])
def test_remedy_with_an_option_that_the_runbook_lacks_names_the_task_that_has_it(count):
    hint = "`--move-data db` or `--move-data db --use-data db`"
    refusals = [Refused(f"refusal {number}", hint=hint) for number in range(count)]
    with (
        pytest.raises((Refused, FleetError)) as caught,
        spell_out_remedies(["overweave", "drain", "c"], ["--move-data"], "or `--stay db`"),
    ):
        raise FleetError(refusals) if refusals[1:] else refusals[0]
    remedy = "-> `--move-data db` or `overweave drain c --move-data db --use-data db`\n"
    assert (str(caught.value).count(remedy), caught.value.also) == (count, ["-> or `--stay db`"])


def test_failed_first_step_advises_rerunning_same_command():
    with pytest.raises(Exit) as caught:
        FakeRunbook(a=Exit(code=1)).follow()
    assert caught.value.__notes__ == [
        "stopped at step 1 of 3, a: the later steps were not run\n"
        "  -> fix the cause, then run the same command again"
    ]


def test_runbook_resumes_from_given_step(capsys):
    book = FakeRunbook()
    book.follow("b")
    assert book.done == ["b", "c"]
    assert "step 2 of 3, b" in capsys.readouterr().err.splitlines()[0]


def test_resuming_from_unknown_step_name_is_refused_before_any_step_runs():
    book = FakeRunbook()
    with pytest.raises(UsageError) as caught:
        book.follow("d")
    assert str(caught.value) == ("--from-step d: this runbook has no such step\n  -> its steps are a, b, c")
    assert book.done == []


@cluster_task
def look(c, options=READING):
    show_report("all is well", {"kind": "look"}, options.json)


@cluster_task(reports_steps=True)
def look_and_fail(c):
    def refuse():
        raise Refused("not today")

    steps = {"look": lambda: look(c), "refuse": refuse, "again": lambda: look(c)}
    follow([Step(name, name, run) for name, run in steps.items()])


def test_json_report_of_a_runbook_has_its_steps_and_their_reports_also_after_a_failure(capsys):
    with pytest.raises(Refused):
        look_and_fail(FleetContext(fabric.Config()), json="-")
    said = capsys.readouterr()
    report = json.loads(said.out)
    assert [step["state"] for step in report["steps"]] == ["done", "failed", "not run"]
    assert (report["reports"], report["exit_code"]) == ([{"kind": "look"}], Refused.exit_code)
    assert "all is well" in said.err


def test_dry_run_only_lists_steps(capsys):
    book = FakeRunbook()
    follow([Step(name, f"do {name}", lambda: book.done.append(1)) for name in "abc"], "b", dry_run=True)
    assert book.done == []
    assert capsys.readouterr().out == "step 2 of 3, b: do b\nstep 3 of 3, c: do c\n"
