"""The task that shows who talks to whom."""

from __future__ import annotations

import sys

from overweave.cli.report import flows as report
from overweave.cli.report import not_asked
from overweave.core.errors import UsageError
from overweave.core.not_asked import NotAsked
from overweave.networks.flows.gather import watch_flows

from . import output_files
from .executor import FleetContext, Section, cluster_task
from .options import READING, Options, exit_unless
from .runner import start

LISTING = READING.plus("network")
MOST_SECONDS = 7 * 24 * 3600


@cluster_task(
    section=Section.INSPECT,
    help={
        "suggest": "print the policy that allows just these flows, for the inventory",
        "seconds": "keep watching for so long, to see rarer connections",
    },
    read_only=True,
)
def flows(c: FleetContext, options: Options = LISTING, suggest: bool = False, seconds: float = 0.0) -> None:
    """
    Show who talks to whom, and what the policy dropped.

    Lists the connections of the network's containers by name and port, on any backend. It knows only what
    the kernels' connection tracking remembers: open connections, and those that ended within about two
    minutes. Changes nothing. Exit code 1 if a host was not read in full.

    Example: fab flows -H host1,host2 --suggest
    """
    if not 0 <= seconds <= MOST_SECONDS:
        raise UsageError(f"--seconds {seconds:g} is out of range", hint=f"give 0 to {MOST_SECONDS}, a week")
    with start(c, options, skip_unreachable=True) as run:
        result = watch_flows(run.session, seconds)
        missing = run.session.not_asked or NotAsked()
        policy = report.policy(result, {host: why for host, why, _ in missing.lines()}) if suggest else None
        values = report.data(result, policy, all_asked=not missing)
        if policy and not run.files.on_stdout:
            # All that goes to standard output must be YAML.
            sys.stdout.write(policy)
            output_files.write_json(not_asked.added(values, missing), options.json)
        else:
            run.show(report.text(result), values)
        exit_unless(not result.unread)
