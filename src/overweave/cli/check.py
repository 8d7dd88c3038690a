"""The task that says whether the network is fine."""

from __future__ import annotations

from overweave.cli.report import check_data, check_text, not_asked
from overweave.core.not_asked import NotAsked
from overweave.overlay.check.run import check as check_fleet

from .executor import FleetContext, Section, cluster_task
from .options import CHECKING_NETWORK, Options, exit_unless
from .runner import start
from .session import show


@cluster_task(section=Section.START, featured=1, read_only=True)
def check(c: FleetContext, options: Options = CHECKING_NETWORK) -> None:
    """
    Is my network fine? Measure it from each container.

    Probes from the network namespace of every running container on every overlay: its peers, also with
    full-size packets, their names, its egress, and its published ports. Applications notice nothing. Adds
    the findings of `fab doctor` and the proof of `fab validate-overlay`. Exit code 0 if everything was
    measured and passed.

    Example: fab check -H host1,host2
    """
    with start(c, options, skip_unreachable=True) as run:
        verdict = run.gather(check_fleet)
        missing = not_asked.data(run.session.not_asked or NotAsked())
        show(check_text.verdict(verdict), check_data.verdict(verdict) | missing, options.json)
        exit_unless(verdict.healthy)
