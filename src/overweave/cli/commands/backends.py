"""The task that shows which backends the hosts support."""

from __future__ import annotations

from overweave.backends import choice
from overweave.backends.choice import FleetBackendSupport
from overweave.checks.gather import gather_facts
from overweave.checks.preflight import advisories
from overweave.checks.preflight.engine import SWARM_BLOCKING_SETTINGS
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import READING, Options
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import data, text
from overweave.core.errors import Refused


@cluster_task(section=Section.INSPECT, read_only=True)
def backends(c: FleetContext, options: Options = READING) -> None:
    """
    Show which backends each host supports.

    A cluster store in Consul or etcd needs Docker up to 20.10, built with support for it. The engines' own
    swarm needs Docker 1.13 or later, and a routed network 20.10 or later. Also shows what a
    deployment would choose, and known faults of the engines' versions. Exit code 4 if no backend fits all
    hosts.

    Example: overweave backends -H host1,host2
    """
    with start_run(c, options, skip_unreachable=True) as run:
        facts = run.gather(gather_facts)
        abilities = choice.assess_backend_support(
            run.session.fleet, facts.hosts, advisories.check_engine_advisories(facts)
        )
        run.show(text.render_backends(abilities), data.backends_to_json(abilities))
        if not abilities.fits:
            raise _make_no_backend_refusal(abilities)


def _make_no_backend_refusal(abilities: FleetBackendSupport) -> Refused:
    """Build the error that no backend works on all hosts, naming the hosts at fault and the remedies."""
    blocking_hosts = [host.host for host in abilities.hosts if abilities.chosen in host.cannot]
    reasons = [host.cannot[abilities.chosen] for host in abilities.hosts if abilities.chosen in host.cannot]
    settings = {
        setting.reason: setting.title for setting in SWARM_BLOCKING_SETTINGS if setting.reason in reasons
    }
    setting_hints = [
        f"turn {' and '.join(settings.values())} off: `overweave preflight --backend swarm` says how"
    ]
    upgrade_hints = ["upgrade those engines"] if any(reason not in settings for reason in reasons) else []
    return Refused(
        f"no backend fits all hosts: {', '.join(blocking_hosts)} can't have {abilities.chosen}",
        hint=", ".join(
            [*(setting_hints if settings else []), *upgrade_hints, "or make an overlay of the others alone"]
        ),
    )
