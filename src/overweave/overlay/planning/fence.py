"""Plans the unit that keeps lost hosts out of a swarm's gossip. Pure.

The gossip knows nothing of nodes. An engine that was only cut off still has its keys, so the others take it
back when its link returns, although its node was removed. Its containers then get their names again.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from overweave.core.command import Change
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.render import read_bundled_script, render_template
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.fence import FOLDER, SCRIPT, UNIT, UNIT_FILE
from overweave.remote.steps import Plan, RemoveUnit, Stage, Step, abbreviate_names, make_plan
from overweave.remote.steps.base import no_undo
from overweave.remote.steps.files import FileStep
from overweave.remote.steps.units import build_unit_install

GOSSIP_CHECKS = ("pairs.tcp-7946", "pairs.udp-7946")


@frozen
class SetFence(FileStep):
    """Drop the gossip of exactly these addresses, now and after each boot."""

    addresses: tuple[str, ...]
    undo = no_undo("a host that rolled back alone would let the lost one in for all")

    def __str__(self) -> str:
        return f"drop the gossip of {abbreviate_names(self.addresses)} ({UNIT})"

    def change(self) -> Change:
        addresses = " ".join(self.addresses)
        files = {
            SCRIPT: read_bundled_script("overlay/planning/fence.sh"),
            UNIT_FILE: render_template(
                "overlay/planning/fence.service.j2", script=SCRIPT, addresses=addresses
            ),
        }
        # Without the unit's file, the next run tries again.
        start = f'start_unit reload-or-restart "$unit" 60 || {{ rm {UNIT_FILE}; exit 1; }}'
        return build_unit_install(UNIT, files, start=start)


def _plan_host_fence(host: HostFacts, wanted: Collection[str], why: str) -> list[Step]:
    if {*wanted} == host.fenced:
        return []
    if wanted:
        return [SetFence(host.name, why, tuple(sorted(wanted)))]
    return [RemoveUnit(host.name, why, UNIT, (SCRIPT, UNIT_FILE), FOLDER)]


def plan_fence(facts: FleetFacts, address: str) -> Plan:
    """Plan that all hosts drop the gossip of a lost one, unless its address now belongs to one of them."""
    hosts = facts.hosts.values() if address and not facts.host_at(address) else ()
    why = "if it returns, its old containers must not get their names again"
    steps = (step for host in hosts for step in _plan_host_fence(host, host.fenced | {address}, why))
    return make_plan(Stage("fence", tuple(steps)))


def list_fenced_hosts(facts: FleetFacts) -> set[str]:
    """Return the hosts of this run whose gossip some other one drops."""
    addresses = {address for host in facts.hosts.values() for address in host.fenced}
    return set(filter(None, map(facts.host_at, addresses)))


def plan_fence_opening(facts: FleetFacts) -> list[Step]:
    """Return the steps that let the hosts of this run into the gossip again. One whose engine is down stays
    out, because its old containers can't be seen."""
    back = {name for name in list_fenced_hosts(facts) if facts.hosts[name].running}
    return [
        step
        for host in facts.hosts.values()
        for step in _plan_host_fence(
            host, [a for a in host.fenced if facts.host_at(a) not in back], "a lost host is back"
        )
    ]


def plan_fence_removal(host: HostFacts) -> list[Step]:
    return _plan_host_fence(host, (), "the deployment created it")


def drop_fence_effects(facts: FleetFacts, findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings without those about a closed gossip port of a fenced host: the plan opens it."""
    fenced = list_fenced_hosts(facts)
    return [
        finding
        for finding in findings
        if not (finding.check in GOSSIP_CHECKS and {finding.host, finding.peer} & fenced)
    ]
