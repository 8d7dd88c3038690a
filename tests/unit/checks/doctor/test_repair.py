"""The order in which repair inspects, asks for confirmation and acts, tested without hosts."""

from __future__ import annotations

import pytest

from overweave.checks.doctor.repair import repair_in_rounds
from overweave.core.errors import EngineError, Interrupted, UsageError
from overweave.fleet.fault import Checkup
from overweave.remote.steps import Plan, RejoinNetwork, RepairFdb, Stage, make_plan

FDB_STAGE = Stage("rows", (RepairFdb("host1", "rows", "n", "1-a", "vxlan0"),))
SECOND_FDB_STAGE = Stage("rows", (RepairFdb("host2", "rows", "n", "1-a", "vxlan0"),))
REJOIN_WEB = Stage("new addresses", (RejoinNetwork("host1", "why", "web", "n", "n"),))
REJOIN_DB = Stage("new addresses", (RejoinNetwork("host1", "why", "db", "n", "n"),))
DECLINED = UsageError("not confirmed: no")


class ScriptedRepair:
    """A repair whose successive inspections find the given stages. ``said`` logs every callback."""

    def __init__(self, *looks, answer=True, errors=()):
        self.looks, self.answer, self.said = list(looks), answer, []
        self.errors = list(errors)

    def examined(self, done):
        stages = self.looks.pop(0)
        if isinstance(stages, BaseException):
            raise stages
        self.said.append("look")
        return Checkup(("host1",), (), float(len(self.looks))), make_plan(*stages)

    def act(self, plan, done):
        self.said.append(f"do {self.named(plan)}")
        done.steps += plan.steps
        if self.errors:
            raise self.errors.pop(0)

    def ask(self, plan):
        self.said.append(f"ask {self.named(plan)}")
        if isinstance(self.answer, UsageError):
            raise self.answer
        return self.answer

    def named(self, plan):
        return " ".join(getattr(step, "container", step.host) for step in plan.steps)

    def repair(self):
        result = repair_in_rounds(
            self.examined,
            self.act,
            lambda found, plan: self.said.append(f"show {self.named(plan)}"),
            self.ask,
            lambda: self.examined(())[0],
        )
        assert self.looks == []
        return result


def test_repair_inspects_healthy_network_once_and_does_nothing():
    network = ScriptedRepair([])
    result = network.repair()
    assert (network.said, result.plan, result.done.steps) == (["look"], Plan(), [])


def test_nondisruptive_repairs_run_and_are_reported_even_if_user_declines_the_rest():
    network = ScriptedRepair([FDB_STAGE, REJOIN_WEB], [REJOIN_WEB], answer=DECLINED)
    result = network.repair()
    assert network.said == ["look", "show host1 web", "do host1", "look", "ask web"]
    assert (result.refused, result.plan, result.done.steps) == (
        DECLINED,
        Plan((FDB_STAGE,)),
        list(FDB_STAGE.steps),
    )


def test_repair_inspects_network_again_between_user_confirmation_and_applying_plan():
    network = ScriptedRepair([REJOIN_WEB], [REJOIN_WEB], [])
    result = network.repair()
    assert network.said == ["look", "show web", "ask web", "look", "do web", "look"]
    assert (result.refused, result.plan) == (None, Plan((REJOIN_WEB,)))


def test_plan_changed_during_prompt_needs_new_confirmation():
    network = ScriptedRepair([REJOIN_WEB], [REJOIN_DB], [REJOIN_DB], [])
    result = network.repair()
    assert network.said == [
        *("look", "show web", "ask web"),
        *("look", "show db", "ask db", "look", "do db", "look"),
    ]
    assert result.plan == Plan((REJOIN_DB,))


def test_repair_does_nothing_if_fault_clears_during_prompt():
    network = ScriptedRepair([REJOIN_WEB], [])
    assert network.repair().done.steps == []


def test_repair_applies_plan_without_inspecting_again_if_user_was_not_prompted():
    network = ScriptedRepair([REJOIN_WEB], [], answer=False)
    network.repair()
    assert network.said == ["look", "show web", "ask web", "do web", "look"]


def test_repair_result_lists_steps_from_every_inspect_and_fix_iteration():
    network = ScriptedRepair([FDB_STAGE, REJOIN_WEB], [REJOIN_WEB], [SECOND_FDB_STAGE], [], answer=False)
    assert network.repair().plan == Plan((FDB_STAGE, REJOIN_WEB, SECOND_FDB_STAGE))


def test_nondisruptive_repair_that_did_not_help_is_retried_only_after_disruptive_repairs():
    network = ScriptedRepair(
        [FDB_STAGE, REJOIN_WEB], [FDB_STAGE, REJOIN_WEB], [FDB_STAGE], [FDB_STAGE], answer=False
    )
    result = network.repair()
    assert network.said[2:] == [
        *("do host1", "look", "ask web", "do web", "look"),
        *("show host1", "do host1", "look"),
    ]
    assert result.plan == Plan((FDB_STAGE, REJOIN_WEB, FDB_STAGE))


FAILED = EngineError("it went wrong", status=500)


def test_repair_continues_to_disruptive_steps_after_safe_step_fails():
    """An engine with stuck threads fails at more than one thing, and its restart mends that."""
    network = ScriptedRepair(
        [FDB_STAGE, REJOIN_WEB], [FDB_STAGE, REJOIN_WEB], [REJOIN_WEB], [], errors=[FAILED]
    )
    result = network.repair()
    assert network.said == [
        *("look", "show host1 web", "do host1"),
        *("look", "ask web", "look", "do web", "look"),
    ]
    assert (result.failed, result.done.steps) == (FAILED, [*FDB_STAGE.steps, *REJOIN_WEB.steps])


def test_failed_disruptive_step_ends_repair_after_final_inspection():
    network = ScriptedRepair([REJOIN_WEB], [REJOIN_WEB], [REJOIN_WEB], errors=[FAILED])
    result = network.repair()
    assert network.said == ["look", "show web", "ask web", "look", "do web", "look"]
    assert (result.failed, result.plan, result.done.steps) == (
        FAILED,
        Plan((REJOIN_WEB,)),
        list(REJOIN_WEB.steps),
    )
    assert (result.before.seconds, result.after.seconds) == (2.0, 0.0)


@pytest.mark.parametrize("look", [FAILED, KeyboardInterrupt()])
def test_repair_reports_last_known_state_when_inspection_fails(look):
    network = ScriptedRepair([FDB_STAGE], look)
    if look is FAILED:
        network.looks.append(KeyboardInterrupt())
    result = network.repair()
    assert result.done.steps == list(FDB_STAGE.steps)
    assert result.after == result.before
    assert isinstance(result.failed, Interrupted), "Ctrl-C in the last look is one, too"


def test_interrupted_repair_skips_final_inspection():
    network = ScriptedRepair([FDB_STAGE, REJOIN_WEB], errors=[Interrupted("interrupted")])
    assert isinstance(network.repair().failed, Interrupted)
    assert network.said == ["look", "show host1 web", "do host1"]
