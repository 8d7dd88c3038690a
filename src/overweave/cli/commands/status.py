"""Tasks that show the state of a fleet, who changed what on it, and Consul's own page."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from rich.console import Group

from overweave.checks.gather import FACT_MODULES, await_engines, gather_facts
from overweave.checks.status import summarize
from overweave.checks.traffic_stops import describe_stops, find_traffic_stops
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import HOSTS, READING, READING_NETWORK, Options, exit_unless
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.sections import Section
from overweave.cli.execution.session import open_session, show_report
from overweave.cli.report import data, findings_text, not_asked, status_verdict, terminal, text
from overweave.cli.report.placements import projects_to_json, render_projects
from overweave.core.errors import Refused
from overweave.core.findings import Severity
from overweave.core.not_asked import UnreachableHosts
from overweave.core.parallel import run_parallel
from overweave.core.wording import format_count
from overweave.fleet.network_gaps import describe_network_outages
from overweave.fleet.session import Session
from overweave.projects.check.placements import check_placements, drop_accepted
from overweave.remote.facts.system import audit_log


@cluster_task(section=Section.CHECK, featured=2, read_only=True)
def status(c: FleetContext, options: Options = READING_NETWORK) -> None:
    """
    Show engines, swarm or store, gossip, networks and projects.

    Ends with a verdict. Exit code 1 if something is down: an engine, a node, the store, the leader, a peer
    of the tunnel or a monitor; if a host lacks a network; if a host's kernel settings, firewall or routes
    stop traffic; if an address pool is full; or if a project has an error. Sends no packets between
    containers: `overweave validate-overlay` does.

    Example: overweave status -H host1,host2
    """
    with start_run(c, options, skip_unreachable=True, imports=FACT_MODULES) as run:
        facts = run.gather(gather_facts)
        state, missing = summarize(facts), run.session.not_asked or UnreachableHosts()
        if missing:
            # A member that seems unknown is most likely a host that does not answer.
            state = replace(state, unlisted=())
        elif state.led_elsewhere and not c.host_names:
            state = replace(state, down=(*state.down, f"the inventory has no {state.words.member}"))
        full_pools = tuple(str(pool) for pool in state.addresses if pool.used >= pool.size)
        state = replace(
            state, down=state.down + describe_network_outages(facts) + state.monitors_down + full_pools
        )
        has_projects = any(host.projects.records or host.projects.unreadable for host in facts.hosts.values())
        findings = drop_accepted(run.session, run.gather(check_placements)) if has_projects else ()
        if errors := sum(finding.severity is Severity.ERROR for finding in findings):
            state = replace(state, down=(*state.down, f"the projects have {format_count(errors, 'error')}"))
        if state.deployed:
            stops = drop_accepted(run.session, run.gather(find_traffic_stops, facts))
            state, findings = replace(state, down=state.down + describe_stops(stops)), (*stops, *findings)
        verdict_keys = {
            "findings": [*map(data.finding_to_json, findings)],
            "healthy": state.healthy and not missing,
            "verdict": status_verdict.format_status_verdict(state, missing),
        }
        report = Group(
            text.render_status(state, has_store=facts.fleet.has_store),
            *render_projects(facts),
            *findings_text.render_findings(findings),
            *status_verdict.render_status_footer(state, missing),
        )
        show_report(
            report,
            data.status_to_json(state)
            | projects_to_json(facts)
            | verdict_keys
            | not_asked.not_asked_to_json(missing),
            options.json,
        )
        exit_unless(not state.down)


def wait_for_engines(c: FleetContext, inventory: str | None = None, seconds: float = 120.0) -> bool:
    """Wait until all engines run, are registered and see each other. Returns False if that takes too long."""
    with open_session(c, inventory) as session:
        return await_engines(session, seconds)


@cluster_task(
    section=Section.CHECK,
    help={
        "last": "how many of the audit log's newest lines to show; 0 shows all",
        "run": "show only the log lines of this run of Overweave",
    },
    read_only=True,
)
def audit(c: FleetContext, options: Options = READING, last: int = 100, run: str | None = None) -> None:
    """
    Show who changed what on the hosts, and when.

    Each host keeps its own log in /var/log/overweave/audit.jsonl: the start of a run, each step with its
    outcome, and the end. A run without an end was interrupted.

    Example: overweave audit -H host1,host2 --last 20
    """

    def read_logs(session: Session) -> dict[str, audit_log.AuditLog]:
        """Read the audit log of every host, in parallel."""
        return run_parallel(
            session.fleet.names,
            lambda name: audit_log.read_audit_log(session.hosts[name], run or ""),
            cancel=session.cancel,
        ).all()

    with start_run(c, options, skip_unreachable=True) as task:
        logs = task.gather(read_logs)
        entries = audit_log.merge_audit_logs(logs.values())
        shown = entries[-last:] if last > 0 else entries
        task.show(text.render_audit_log(shown, logs), data.audit_to_json(shown, logs))


@cluster_task(
    section=Section.STORE,
    help={"port": "the port on this machine at which Consul's web page appears (default: any free port)"},
    read_only=True,
)
def consul_ui(c: FleetContext, options: Options = HOSTS, port: int = 0) -> None:
    """
    Open Consul's web page through ssh, until Ctrl-C.

    Consul's page listens on the host's own addresses only. The task forwards a local port to it.

    Example: overweave consul-ui -H host1
    """
    # Imported late: the other tasks may have no store.
    from overweave.backends.cluster_store.facts.cluster import ClusterFacts
    from overweave.backends.cluster_store.gather import gather_for_consul

    with start_run(c, options, skip_unreachable=True) as run:
        facts, session = run.gather(gather_for_consul), run.session
        host = session.hosts[session.fleet.store_host.name]
        store = session.fleet.store
        if store.external:
            raise Refused(
                "the store is not Overweave's, so its page can't be opened from here",
                hint=f"its page may be at http://{store.external_endpoint}/ui/",
            )
        if not facts.part(ClusterFacts).led_store:
            raise Refused(
                "no Consul answers here",
                host=host.host.name,
                hint="`overweave status` shows where the store is",
            )
        with host.forward(port, store.port) as local:
            run.print(f"http://127.0.0.1:{local}/ui/")
            log_in = "log in with the token that `overweave store-token FILE` writes"
            terminal.console(stderr=True).print(f"{log_in}; Ctrl-C ends it", style="dim")
            with suppress(KeyboardInterrupt):
                session.wait_for_ever()
