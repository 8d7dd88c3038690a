"""Lets each event happen, compares the verdicts with a visit, types the printed fixes, and recovers."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from tests.lab import remedies
from tests.lab.campaign.applications.events import HARMFUL
from tests.lab.campaign.applications.stack import PASSWORD, Monitors, Shop, holds_within
from tests.lab.campaign.applications.steps import Event, Step
from tests.lab.campaign.run import align_columns

OTHER_VERDICTS = ("status", "doctor", "repair --dry-run", "watch --once")
NOTICE_SECONDS, RECOVERY_SECONDS = 45, 65
"""Docker waits up to a minute before it starts a crashed container again."""
COMMAND = re.compile(rf"(overweave|sudo|df|du|mount|findmnt|kill) |{remedies.CHANGES_A_HOST.pattern}")
GIVES_UP_DATA = re.compile("--(start-empty|leave-data|use-data)")


@dataclass
class Outcome:
    """What an event has led to. ``broken`` is the truth, and ``problems`` are all but wrong verdicts."""

    event: Event
    broken: str = ""
    report: dict[str, Any] = field(default_factory=dict)
    alarms: list[str] = field(default_factory=list)
    fix: str = "-"
    problems: list[str] = field(default_factory=list)
    seconds: float = 0

    @property
    def verdicts(self) -> dict[str, str]:
        if not self.report:
            return {"check": "-", "monitor": "-"}
        green, red = ("MISS", "red") if self.broken else ("green", "FALSE ALARM")
        return {"check": green if self.report["healthy"] else red, "monitor": red if self.alarms else green}

    @property
    def is_right(self) -> bool:
        return {*self.verdicts.values()} <= {"red", "green"}


def run_event(shop: Shop, event: Event) -> Outcome:
    """Return an event's outcome, and leave the shop working, also if a step has failed."""
    print(f"\n{time.strftime('%X')} {event.name}", flush=True)
    outcome, started = Outcome(event), time.monotonic()
    try:
        try:
            (_observe_harmful if event in HARMFUL else _observe_harmless)(shop, outcome)
            _examine_report(shop, outcome)
        finally:
            _run_steps(shop, event.by_hand)
        _type_fixes(shop, outcome)
    except AssertionError as error:
        outcome.problems.append(f"a step has failed: {str(error)[-1500:]}")
    # A rollback leaves the bad version in the files, for the next `up`.
    if outcome.fix != "works" or not outcome.broken or event.release:
        _recover(shop, outcome)
    outcome.seconds = time.monotonic() - started
    print(" | ".join(format_row(outcome)), *outcome.problems, sep="\n  PROBLEM: ", flush=True)
    return outcome


def _note(text: str) -> None:
    print(f"  {time.strftime('%M:%S')} {text}", flush=True)


def _run_steps(shop: Shop, steps: Iterable[Step]) -> None:
    for step in steps:
        step(shop)


def _cause_event(shop: Shop, outcome: Outcome) -> None:
    event = outcome.event
    _run_steps(shop, event.steps)
    if event.release:
        shop.set_variables(**event.release)
        ran = shop.enter("up --timeout 60")
        _note(f"up exits with {ran.status}: {ran.said[-700:]}")
        if (ran.status != 0) != (event in HARMFUL or event.is_undone):
            outcome.problems.append(f"up exits with {ran.status}")


def _run_check(shop: Shop) -> dict[str, Any]:
    ran = shop.ask("check --json -")
    assert ran.out, ran.said
    report = json.loads(ran.out)
    assert ran.status == (0 if report["healthy"] else 1), ran.said
    _note(f"check exits with {ran.status} after {report['seconds']:.0f} s")
    for finding in report["findings"]:
        _note("{severity} {check} {host}: {seen}; FIX: {fix}".format_map(finding))
        if finding.get("log"):
            _note(f"  log: {str(finding['log'])[-300:]}")
    for failure in report["failures"][:3]:
        _note(f"failed probe: {str(failure)[:600]}")
    return report


def _observe_harmful(shop: Shop, outcome: Outcome) -> None:
    def is_broken() -> bool:
        outcome.broken = shop.visit() or ("data" if outcome.event.endangers_data else "")
        return bool(outcome.broken)

    _cause_event(shop, outcome)
    monitors = Monitors(shop.bed)
    assert holds_within(is_broken, 15), "the event has done no harm"
    # `check` comes second, as for an operator: a third crash or a failed health check takes its time.
    holds_within(lambda: bool(monitors.list_alarms()), NOTICE_SECONDS)
    _note(f"monitors: {monitors.list_alarms()}")
    # A monitor that is red only for a moment fires no alert.
    lasting = Monitors(shop.bed)
    outcome.report = _run_check(shop)
    outcome.alarms = lasting.list_alarms()
    if outcome.alarms and lasting.are_green():
        outcome.problems.append("the monitors are green again before any fix")


def _observe_harmless(shop: Shop, outcome: Outcome) -> None:
    monitors = Monitors(shop.bed)
    _cause_event(shop, outcome)
    if outcome.event.interrupts:
        holds_within(shop.works, 2 * RECOVERY_SECONDS)
        holds_within(monitors.are_green, RECOVERY_SECONDS)
        _note(f"monitors during the interruption: {monitors.list_alarms()}")
        monitors = Monitors(shop.bed)
    afterwards = Monitors(shop.bed)
    report = _run_check(shop)
    assert holds_within(lambda: afterwards.count_rounds() >= 3, 90), "a monitor ends no rounds"
    outcome.broken, outcome.report, outcome.alarms = shop.visit(), report, monitors.list_alarms()
    if outcome.broken:
        outcome.problems.append("the shop should work")


def _examine_report(shop: Shop, outcome: Outcome) -> None:
    event, report = outcome.event, outcome.report
    if PASSWORD in json.dumps(report):
        outcome.problems.append("the report shows the password")
    if event.warning and event.warning not in (finding["check"] for finding in report["findings"]):
        outcome.problems.append(f"no warning {event.warning}")
    for command in OTHER_VERDICTS if event.asks_all else ():
        ran = shop.ask(command)
        _note(f"{command} exits with {ran.status}: {(ran.out.strip() or ran.said)[-200:]!r}")
        if (ran.status == 0) != report["healthy"]:
            outcome.problems.append(f"{command} disagrees with check")
        if PASSWORD in ran.out + ran.err:
            outcome.problems.append(f"{command} shows the password")


def _list_fixes(outcome: Outcome) -> list[tuple[str, str]]:
    """Return the host and the command of each fix. Those that only show something have to work, too."""
    report = outcome.report
    causes = [failure["cause"] for failure in report["failures"] if failure["cause"]]
    warnings = [finding for finding in report["findings"] if finding["check"] == outcome.event.warning]
    found = (
        ("" if command.startswith("overweave ") else finding["host"], command)
        for finding in (*remedies.list_errors(report), *causes, *warnings)
        for command in re.findall("`([^`]+)`", finding["fix"])
        if COMMAND.match(command)
        and not (remedies.NEEDS_A_PERSON.search(command) or GIVES_UP_DATA.search(command))
    )
    return list(dict.fromkeys(found))


def _type_fixes(shop: Shop, outcome: Outcome) -> None:
    fixes = _list_fixes(outcome)
    for address, command in fixes:
        if address:
            (host,) = (host for host in shop.bed.hosts if str(host.address) in address)
            result = host.run(("sh", "-c", command), stdin=b"y\n", timeout=120)
            has_worked, said = result.ok, result.output
        else:
            ran = shop.enter(command.removeprefix("overweave "))
            has_worked, said = ran.status == 0, ran.said or ran.out
        _note(f"typed {address} `{command}`: {said[-200:]!r}")
        if not has_worked:
            outcome.problems.append(f"`{command}` fails: {said[-700:]}")
    if fixes or not outcome.report["healthy"]:
        left = _await_recovery(shop) or ("" if _run_check(shop)["healthy"] else "check stays red")
        outcome.fix = "FAILS" if left else "works"
        if left:
            outcome.problems.append(f"after the fix, {left}")


def _await_recovery(shop: Shop, seconds: float = RECOVERY_SECONDS) -> str:
    """Wait for the shop and the monitors, and return what stays wrong; "" for nothing."""
    if not holds_within(shop.works, seconds):
        return "the shop stays down"
    monitors = Monitors(shop.bed)
    if not holds_within(monitors.are_green, seconds):
        return f"the monitors stay red: {monitors.list_alarms()}"
    return ""


def _recover(shop: Shop, outcome: Outcome) -> None:
    for step in outcome.event.undo:
        # A fix may have done a part of it.
        with suppress(AssertionError):
            step(shop)
    left = _await_recovery(shop, 25)
    if not left and outcome.fix == "FAILS" and shop.ask("check").status:
        left = "check stays red"
    if left:
        _note(f"{left}, so all containers are replaced")
        for number in (1, 2, 3):
            shop.on(number, "docker ps -aqf label=com.docker.compose.project=shop | xargs -r docker rm -f")
        ran = shop.enter("up")
        if left := _await_recovery(shop):
            outcome.problems.append(f"later events are in doubt, as {left}: {ran.said[-700:]}")


def format_row(outcome: Outcome) -> tuple[str, ...]:
    report = outcome.report
    errors = (*remedies.list_errors(report), *report["failures"]) if report else ()
    return (
        outcome.event.name + (" (listed)" if outcome.event.listed else ""),
        outcome.broken or "nothing",
        *outcome.verdicts.values(),
        outcome.fix,
        f"{outcome.seconds:.0f}",
        " ".join(sorted({error["check"] for error in errors})) or "-",
        " ".join(outcome.alarms) or "-",
    )


def format_table(outcomes: Sequence[Outcome]) -> str:
    head = ("event", "really broken", "check", "monitor", "fix", "s", "errors", "alarms")
    lines = align_columns([head, *map(format_row, outcomes)])
    judged = [outcome for outcome in outcomes if outcome.report]
    harmful = sum(bool(outcome.broken) for outcome in judged)
    lines.append(f"{harmful} events did harm, {len(judged) - harmful} none")
    for judge in ("check", "monitor"):
        misses = sum(outcome.verdicts[judge] == "MISS" for outcome in judged)
        false_alarms = sum(outcome.verdicts[judge] == "FALSE ALARM" for outcome in judged)
        lines.append(f"{judge}: {misses} misses, {false_alarms} false alarms")
    lines += (f"problem: {one.event.name}: {problem}" for one in outcomes for problem in one.problems)
    return "\n".join(lines)
