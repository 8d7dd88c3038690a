"""The kernel settings, rules and routes of a host that stop the traffic of its containers."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.agent.routed.forwarding import ENABLE_FORWARDING_SCRIPT
from overweave.checks.preflight.forwarding import (
    BRIDGE_FILTER_CHECK,
    FORWARDING_CHECK,
    check_forwarding_in_use,
    list_disabled_settings,
)
from overweave.core.command import Change, change_script
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.network.engines.restarts import RESTART_BY_REPAIR
from overweave.remote.facts.live import Live
from overweave.remote.facts.net.forwarding import BRIDGE_FILTER, format_setting
from overweave.remote.steps import Step
from overweave.remote.steps.base import no_undo
from overweave.remote.steps.files import FileStep
from overweave.remote.steps.remedy import Phase, Remedy

from .engines import plan_engine_restart


@frozen
class EnableSettings(FileStep):
    """Set ``settings``, which are paths below /proc/sys/net, to 1 until the next boot."""

    settings: tuple[str, ...]
    undo = no_undo("it restores what the engine has set")

    def __str__(self) -> str:
        return "sysctl " + " ".join(f"{format_setting(setting)}=1" for setting in self.settings)

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.KERNEL, (self.host, self.settings))

    def change(self) -> Change:
        return change_script(ENABLE_FORWARDING_SCRIPT, *self.settings)


def check_host_traffic(live: Live, places: Places) -> Iterator[Fault]:
    """Report what keeps hosts from forwarding, with the steps that repair it."""
    for finding in check_forwarding_in_use(live.facts):
        fix, steps = _plan_remedies(live, finding)
        # A second pass would judge the same facts.
        yield Fault(replace(finding, fix=fix), steps, moment=0)


def _plan_remedies(live: Live, finding: Finding) -> tuple[str, tuple[Step, ...]]:
    """Return a finding's fix, with the step that turns its settings on or has its engine write its rules."""
    name = finding.host
    if finding.fix == RESTART_BY_REPAIR:
        return plan_engine_restart(live, name, finding.seen, live.facts.engines[name])
    host, settings = live.facts.hosts[name], live.facts.machines[name].forwarding
    off = {FORWARDING_CHECK: list_disabled_settings(host, settings), BRIDGE_FILTER_CHECK: [BRIDGE_FILTER]}
    paths = tuple(off.get(finding.check, ()))
    return finding.fix, (EnableSettings(name, "it stops packets", paths),) if paths else ()
