"""The task that finds what would break a deployment."""

from __future__ import annotations

from dataclasses import replace

from invoke.exceptions import Exit

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import Options
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.sections import Section
from overweave.cli.execution.session import show_report
from overweave.cli.report import not_asked
from overweave.cli.report.serialise import to_json_value
from overweave.core.errors import Refused
from overweave.core.findings import Severity
from overweave.core.not_asked import UnreachableHosts

from .deploy import PLAN_OPTIONS


@cluster_task(
    section=Section.NETWORKS,
    read_only=True,
    iterable=["compose"],
    help={
        "compose": "read this Compose file, and check the hosts' Compose; repeat the option for more projects"
    },
)
def preflight(c: FleetContext, options: Options = PLAN_OPTIONS, compose: list[str] | None = None) -> None:
    """
    Find what would break a deployment.

    Sends real VXLAN frames and tries every port that is needed, between all hosts in both directions. Checks
    identity, engine, kernel, firewall, addresses, store and clock of each host. Changes nothing. Exit code 4
    if a deployment would be refused.

    Example: overweave preflight -H host1,host2
    """
    with start_run(c, options, skip_unreachable=True) as run:
        from overweave.checks.doctor.silent import report_silent_hosts
        from overweave.checks.preflight.underlay_choices import collect_underlay_choices
        from overweave.cli.report import data, findings_text
        from overweave.deploy.preflight import run_preflight
        from overweave.fleet.layers import fold_effects

        projects = run.read_projects(compose)
        result, facts = run.gather(run_preflight, replace_network=options.replace_network)
        if projects:
            from overweave.projects.hosts.compose_program import check_builders, check_compose, gather_compose

            programs, installs = run.gather(gather_compose), options.install_docker
            found = check_compose(programs, Severity.WARNING, installs=installs)
            if any(project.has_builds for project in projects):
                found += check_builders(
                    programs, dict.fromkeys(programs), Severity.WARNING, installs=installs
                )
            result = replace(result, findings=(*result.findings, *found))
        missing = run.session.not_asked or UnreachableHosts()
        unanswered = report_silent_hosts(missing, run.session.fleet.control_plane)
        whole = replace(result, findings=tuple(fold_effects((*unanswered, *result.findings))))
        values = (
            data.preflight_to_json(whole)
            | {"chosen": to_json_value(collect_underlay_choices(facts))}
            | not_asked.not_asked_to_json(missing)
        )
        show_report(findings_text.render_preflight(whole), values, options.json)
        if not result.passed:
            raise Exit(code=Refused.exit_code)
