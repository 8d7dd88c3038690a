"""Makes each change, asks `overweave check` and the independent probe, runs the printed fixes, and undoes
it."""

from __future__ import annotations

import json
import random
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from shlex import quote
from string import Template
from typing import Any

from tests.lab import remedies
from tests.lab.campaign import state, truth
from tests.lab.campaign.faults import HOST, Fault
from tests.lab.campaign.site import FaultLocation, Site

from overweave.core.errors import DeadlineExceeded
from overweave.lab.waiting import wait_for

OUTRIGHT, AMONG_OTHERS, AS_DIFFERENCE = "outright", "among others", "difference"
HEAL_SECONDS, FIX_SECONDS = 120, 40
"""Hosts that were cut off from each other have to find each other's gossip again."""


@dataclass(frozen=True)
class Outcome:
    """The result of injecting one fault.

    ``broken`` are the kinds of trials that failed. ``cause`` is the fault's pattern for this spot.
    """

    fault: Fault
    spot: FaultLocation
    broken: tuple[str, ...]
    report: dict[str, Any]
    cause: str
    fixes: tuple[str, ...] = ()
    """The commands that the report has printed, and that were run."""
    unfixed: str = ""
    """What was still wrong after them."""

    @property
    def red(self) -> bool:
        return not self.report["healthy"]

    @property
    def right(self) -> bool:
        intended = self.fault.own_firewall and self.broken == (truth.REMOTE_PORT,)
        return self.red == (bool(self.broken) and not intended)

    @property
    def checks(self) -> list[str]:
        """The checks whose probes failed or, if there are none, the checks that reported errors."""
        errors = [finding for finding in self.report["findings"] if finding["severity"] == "error"]
        return sorted({one["check"] for one in self.report["failures"] or errors})

    @property
    def stated_causes(self) -> list[dict[str, Any]]:
        """What the report gives as the causes of its failed probes or, if none failed, as errors."""
        failures = self.report["failures"]
        return (
            [one["cause"] for one in failures if one["cause"]]
            if failures
            else remedies.list_errors(self.report)
        )

    @property
    def wrong_causes(self) -> list[str]:
        return sorted(
            {f"{one['host']}: {one['seen']}" for one in self.stated_causes if not self._is_right(one)}
        )

    @property
    def named(self) -> str:
        """How the report shows the cause, "" for not at all. A probe's message and a remedy don't count.

        It is named outright only if the report states causes, and each of them is the right one.
        """
        if self.stated_causes and not self.wrong_causes:
            return OUTRIGHT
        if any(map(self._is_right, (*self.stated_causes, *self.report["findings"]))):
            return AMONG_OTHERS
        lines = (line for failure in self.report["failures"] for line in failure["differences"])
        return AS_DIFFERENCE if any(self._is_right({"host": "", "seen": line}) for line in lines) else ""

    def _is_right(self, finding: dict[str, Any]) -> bool:
        """Return whether a finding describes the fault, and names its host."""
        is_located = self.spot.app.host in f"{finding['host']} {finding['seen']}"
        return bool(self.cause and is_located and re.search(self.cause, finding["seen"]))


def run_campaign(site: Site, faults: Iterable[Fault], seed: int) -> Iterator[Outcome]:
    """Inject each fault and yield its outcome.

    The seed picks the order, and each fault's location regardless of which others are chosen. A fault for a
    place that the backend lacks is skipped.
    """
    order = list(faults)
    random.Random(seed).shuffle(order)
    _wait_until_healthy(site, "the start")
    for fault in order:
        spot = site.pick(random.Random(f"{seed} {fault.name}"))
        if fault.place in (namespaces := site.namespaces(spot)):
            yield _run_fault(site, fault, spot, namespaces)
            _wait_until_healthy(site, fault.name)


def _run_fault(site: Site, fault: Fault, spot: FaultLocation, namespaces: dict[str, str]) -> Outcome:
    variables = site.variables(spot, namespaces)
    assignments = " ".join(f"{name}={quote(value)}" for name, value in variables.items())

    def shell(script: str) -> str:
        inside = f"nsenter --net={namespaces[fault.place]}"
        return site.bed.do(spot.app.host, f"{assignments} {inside} sh -euc {quote(script)}")

    before, apps = state.read_namespace_state(shell), site.apps
    fixes, unfixed = [], ""
    try:
        shell(fault.script)
        site.forget()
        with ThreadPoolExecutor(1) as pool:
            probing = pool.submit(truth.find_failing_trials, site)
            ran = site.bed.fab("check", "--json", inventory=site.inventory)
        failing = probing.result()
        # The agent of a routed network repairs some faults between the first trials and the verdict.
        if failing and ran.status == 0:
            failing = truth.find_failing_trials(site)
        if ran.out and (fixes := remedies.list_fixes(json.loads(ran.out))):
            unfixed = _run_fixes(site, spot, fixes)
    finally:
        # A fix that has restarted containers has also replaced their interfaces and rules.
        if apps == site.apps:
            shell(f"set +e\n{fault.undo}\ntrue" if fixes else fault.undo)
            state.restore(shell, before)
        elif fault.place == HOST:
            shell(f"set +e\n{fault.undo}\ntrue")
        site.forget()
    assert ran.out, f"{fault.name}: {ran.err}"
    (site.bed.folder / f"{re.sub(r'[^A-Za-z0-9]+', '-', fault.name)}.json").write_text(ran.out)
    report = json.loads(ran.out)
    assert ran.status == (0 if report["healthy"] else 1), f"{fault.name}: {ran.err}"
    cause = Template(fault.cause).substitute({name: re.escape(value) for name, value in variables.items()})
    broken = tuple(sorted({trial.kind for trial in failing}))
    return Outcome(fault, spot, broken, report, cause, tuple(command for _, command in fixes), unfixed)


def _run_fixes(site: Site, spot: FaultLocation, fixes: Sequence[tuple[str, str]]) -> str:
    """Run the commands as they were printed, and return what is wrong afterwards; "" for nothing."""
    others = [app for app in site.apps if app.host != spot.app.host]
    try:
        for host, command in fixes:
            remedies.run_fix(site.bed, host or spot.app.host, command, inventory=site.inventory)
        site.find_apps()
        site.forget()
        assert all(app in site.apps for app in others), "containers of other hosts have restarted"
        _wait_until_healthy(site, "the fix", FIX_SECONDS)
        site.bed.fab("check", inventory=site.inventory).ok()
    except AssertionError as e:
        return str(e)[:1500]
    return ""


def _wait_until_healthy(site: Site, after: str, seconds: float = HEAL_SECONDS) -> None:
    with suppress(DeadlineExceeded):
        wait_for(lambda: not truth.find_failing_trials(site), seconds, "a healthy fleet")
        return
    failed = [f"{trial.source}: {trial.command}" for trial in truth.find_failing_trials(site)]
    assert not failed, f"after {after}: {failed}"


def format_outcome_row(outcome: Outcome) -> tuple[str, ...]:
    fault, verdict = outcome.fault, "red" if outcome.red else "green"
    return (
        fault.name,
        fault.kind,
        f"{fault.place} of {outcome.spot.app.name}",
        ", ".join(outcome.broken) or "nothing",
        verdict if outcome.right else f"FALSE {verdict.upper()}",
        " ".join(outcome.checks) or "-",
        (outcome.named or "NO") if outcome.broken else "-",
        "FAILS" if outcome.unfixed else "works" if outcome.fixes else "-",
        f"{outcome.report['seconds']:.0f}",
    )


def align_columns(rows: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, cells, widths)).rstrip() for cells in rows]


def format_outcome_table(outcomes: Sequence[Outcome]) -> str:
    head = ("change", "kind", "where", "really broken", "verdict", "check", "cause named", "fix", "s")
    rows = [
        head,
        *map(
            format_outcome_row, sorted(outcomes, key=lambda outcome: (not outcome.broken, outcome.fault.kind))
        ),
    ]
    broke = [outcome for outcome in outcomes if outcome.broken]
    named = Counter(outcome.named for outcome in broke)
    wrong = [outcome for outcome in outcomes if not outcome.right]
    return "\n".join(
        (
            *align_columns(rows),
            f"{len(broke)} changes broke something, {len(outcomes) - len(broke)} nothing",
            f"false green: {sum(not outcome.red for outcome in wrong)}, "
            f"false red: {sum(outcome.red for outcome in wrong)}",
            *(
                f"known limit: {outcome.fault.name}: {outcome.fault.limit}"
                for outcome in wrong
                if outcome.fault.limit
            ),
            f"fixes run: {sum(bool(outcome.fixes) for outcome in outcomes)}",
            *(
                f"fix fails: {outcome.fault.name}: {outcome.fixes}: {outcome.unfixed}"
                for outcome in outcomes
                if outcome.unfixed
            ),
            *(f"other cause: {one.fault.name}: {cause}" for one in broke for cause in one.wrong_causes),
            f"of {len(broke)} causes, {named[OUTRIGHT]} are named outright, {named[AMONG_OTHERS]} among "
            f"other findings, and {named[AS_DIFFERENCE]} only as a difference",
        )
    )
