"""How long `check` takes on three hosts: next to `doctor` and `validate-overlay` of an earlier revision,
and with ten times the containers."""

from __future__ import annotations

import time
from collections.abc import Sequence
from statistics import median

from benchmarks.targets import Target, conclude
from benchmarks.tools import install_revision, parse_revision
from benchmarks.workload import deployed, parser_of
from overweave.agent.check.survey import YOUNG_SECONDS

HOSTS, FACTOR = 3, 10
WITHOUT_CHECK = "5f140571"
"""The last revision that has no `check`."""


def main(words: Sequence[str]) -> int:
    parser = parser_of("check", __doc__)
    parser.add_argument(
        "--against",
        type=parse_revision,
        default=WITHOUT_CHECK,
        metavar="REVISION",
        help="default: %(default)s",
    )
    parser.add_argument("--containers", type=int, default=20, help="on each host, to compare (default: 20)")
    parser.add_argument("--few", type=int, default=6, help="on each host, then ten times that (default: 6)")
    parser.add_argument("--runs", type=int, default=5, help="of each (default: %(default)s)")
    wanted = parser.parse_args(words)
    checkout, few, many = install_revision(wanted.against), wanted.few, wanted.few * FACTOR
    now: dict[int, float] = {}
    with deployed(HOSTS, wanted.subnet) as workload:
        for count in sorted({few, wanted.containers, many}):
            workload.start(range(max(now, default=0), count))
            time.sleep(YOUNG_SECONDS)
            older = ("doctor", "validate-overlay") if count == wanted.containers else ()
            tasks = {"check": None} | dict.fromkeys(older, checkout)
            # In turns, so that other work on the machine hits all alike. The first turn compiles the modules.
            _, *turns = (
                {task: workload.must(task, checkout=its).seconds for task, its in tasks.items()}
                for _ in range(wanted.runs + 1)
            )
            medians = {task: median(turn[task] for turn in turns) for task in tasks}
            figures = ", ".join(f"{task} {seconds:.2f} s" for task, seconds in medians.items())
            print(f"{HOSTS} hosts with {count} containers each, medians: {figures}", flush=True)
            now[count] = medians.pop("check")
            if older:
                ratio = now[count] / sum(medians.values())
    return conclude(
        Target(f"check, against doctor and validate-overlay of {wanted.against[:8]}", 1, "x", ratio),
        Target(
            f"check with {many} containers on each host, against {few}", FACTOR, "x", now[many] / now[few]
        ),
    )
