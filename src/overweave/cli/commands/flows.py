"""The task that shows who talks to whom."""

from __future__ import annotations

import sys

from overweave.cli.execution import output_files
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import READING, Options, exit_unless
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import not_asked
from overweave.cli.report.networks import flows as report
from overweave.core.errors import UsageError
from overweave.core.not_asked import UnreachableHosts
from overweave.traffic.flows.gather import watch_flows

FLOWS_OPTIONS = READING.plus("network")
MAX_WATCH_SECONDS = 7 * 24 * 3600


@cluster_task(
    section=Section.INSPECT,
    help={
        "suggest": "print a policy section for the inventory that allows only the observed connections",
        "seconds": "keep watching for this many seconds, to see rarer connections",
    },
    read_only=True,
)
def flows(
    c: FleetContext, options: Options = FLOWS_OPTIONS, suggest: bool = False, seconds: float = 0.0
) -> None:
    """
    Show who talks to whom, and what the policy dropped.

    Lists the connections of the network's containers by name and port, on any backend. It knows only what
    the kernels' connection tracking remembers: open connections, and those that ended within about two
    minutes. Changes nothing. Exit code 1 if a host was not read in full.

    Example: overweave flows -H host1,host2 --suggest
    """
    if not 0 <= seconds <= MAX_WATCH_SECONDS:
        raise UsageError(
            f"--seconds {seconds:g} is out of range", hint=f"give 0 to {MAX_WATCH_SECONDS}, a week"
        )
    with start_run(c, options, skip_unreachable=True) as run:
        result = watch_flows(run.session, seconds)
        missing = run.session.not_asked or UnreachableHosts()
        policy = (
            report.format_suggested_policy(result, {host: why for host, why, _ in missing.list_reasons()})
            if suggest
            else None
        )
        values = report.flows_to_json(result, policy, all_asked=not missing)
        if policy and not run.files.on_stdout:
            # All that goes to standard output must be YAML.
            sys.stdout.write(policy)
            output_files.write_json(not_asked.add_to_report(values, missing), options.json)
        else:
            run.show(report.render_flows(result), values)
        exit_unless(not result.unread)
