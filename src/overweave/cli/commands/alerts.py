"""The task that prints the alert rules."""

from __future__ import annotations

import sys

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.sections import Section
from overweave.core.render import read_bundled_script


@cluster_task(section=Section.CHECK, read_only=True)
def alert_rules(c: FleetContext) -> None:
    """
    Print alert rules for Prometheus.

    They fit the monitors, whether Prometheus scrapes them or their textfiles, and the file that `overweave
    check` writes from cron. Needs no hosts.

    Example: overweave alert-rules > /etc/prometheus/overweave.yml
    """
    sys.stdout.write(read_bundled_script("cli/commands/alerts.yml"))
