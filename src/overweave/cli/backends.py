"""The task that shows which backends the hosts support."""

from __future__ import annotations

from overweave.backends import choice
from overweave.backends.choice import Abilities
from overweave.cli.report import data, text
from overweave.core.errors import Refused
from overweave.overlay.gather import gather_facts
from overweave.overlay.preflight import advisories
from overweave.overlay.preflight.engine import FORBIDDING_SWARM

from .executor import FleetContext, Section, cluster_task
from .options import READING, Options
from .runner import start


@cluster_task(section=Section.INSPECT, read_only=True)
def backends(c: FleetContext, options: Options = READING) -> None:
    """
    Show which backends each host supports.

    A cluster store in Consul or etcd needs Docker up to 20.10, built with support for it. The engines' own
    swarm needs Docker 1.13 or later, and a routed network 20.10 or later. Also shows what a
    deployment would choose, and known faults of the engines' versions. Exit code 4 if no backend fits all
    hosts.

    Example: fab backends -H host1,host2
    """
    with start(c, options, skip_unreachable=True) as run:
        facts = run.gather(gather_facts)
        abilities = choice.abilities(run.session.fleet, facts.hosts, advisories.engines(facts))
        run.show(text.backends(abilities), data.backends(abilities))
        if not abilities.fits:
            raise _refused(abilities)


def _refused(abilities: Abilities) -> Refused:
    in_the_way = [host.host for host in abilities.hosts if abilities.chosen in host.cannot]
    reasons = [host.cannot[abilities.chosen] for host in abilities.hosts if abilities.chosen in host.cannot]
    settings = {setting.reason: setting.title for setting in FORBIDDING_SWARM if setting.reason in reasons}
    turn_off = [f"turn {' and '.join(settings.values())} off: `fab preflight --backend swarm` says how"]
    others = ["upgrade those engines"] if any(reason not in settings for reason in reasons) else []
    return Refused(
        f"no backend fits all hosts: {', '.join(in_the_way)} can't have {abilities.chosen}",
        hint=", ".join([*(turn_off if settings else []), *others, "or make an overlay of the others alone"]),
    )
