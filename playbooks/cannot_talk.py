"""
Find and repair the broken hop between two containers.

When: one running container does not reach another.

What it does: the runbook traces a packet between the two containers, runs `repair`, proves the network,
and traces the packet again.

Where it stops: if the proof fails, or if the trace still shows a broken hop. You
then have to fix the fault by hand.

How to undo: nothing to undo; `overweave audit` lists the repairs.
"""

import contextlib

from overweave.cli import runbook


@runbook.cluster_task(
    name="cannot-talk",
    reports_steps=True,
    help={
        "source": "the sending container, given by its name, an id prefix, or HOST:NAME",
        "target": "the container that SOURCE can't reach, given in the same way",
    },
    positional=["source", "target"],
)
def cannot_talk(
    c: runbook.FleetContext,
    source: str,
    target: str,
    inventory: str | None = None,
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Trace, repair, prove and trace again.

    Example: overweave runbook.cannot-talk web db
    """

    def look() -> None:
        # A broken path is expected here.
        with contextlib.suppress(runbook.Exit):
            runbook.trace(c, source, target, inventory=inventory)

    def repair() -> None:
        # The proof in the next step shows whether what is left matters.
        with contextlib.suppress(runbook.Exit):
            runbook.repair(c, inventory=inventory, yes=yes, risk_quorum=risk_quorum)

    runbook.follow(
        [
            runbook.Step("look", f"follow a packet from {source} to {target}", look),
            runbook.Step("repair", "repair what has a known cause", repair),
            runbook.Step("prove", "prove all pairs of hosts", lambda: runbook.prove(c, inventory)),
            runbook.Step(
                "trace",
                f"check that {source} reaches {target}",
                lambda: runbook.trace(c, source, target, inventory=inventory),
            ),
        ],
        from_step,
        dry_run=dry_run,
    )
