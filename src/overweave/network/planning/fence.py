"""Plans the unit that keeps lost hosts out of a swarm's gossip. Pure.

The gossip knows nothing of nodes. An engine that was only cut off still has its keys, so the others take it
back when its link returns, although its node was removed. Its containers then get their names again.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from overweave.core.command import Change, change_script
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.render import read_bundled_script, render_template
from overweave.core.shell_starts import are_as_wanted
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.fence import CHAIN, FOLDER, SCRIPT, UNIT, UNIT_FILE, Fence
from overweave.remote.steps import Plan, RemoveUnit, Stage, Step, abbreviate_names, make_plan
from overweave.remote.steps.base import no_undo
from overweave.remote.steps.files import FileStep
from overweave.remote.steps.remedy import Phase, Remedy
from overweave.remote.steps.units import build_unit_install, render_unit_removal

GOSSIP_CHECKS = ("pairs.tcp-7946", "pairs.udp-7946")
_BUNDLED_SCRIPT = "network/planning/fence.sh"


@frozen
class SetFence(FileStep):
    """Drop the gossip of exactly these addresses, now and after each boot."""

    addresses: tuple[str, ...]
    undo = no_undo("a host that rolled back alone would let the lost one in for all")

    def __str__(self) -> str:
        return f"drop the gossip of {abbreviate_names(self.addresses)} ({UNIT})"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.FIREWALL, self.host, once=True)

    def change(self) -> Change:
        files = render_fence_files(self.addresses)
        return build_unit_install(UNIT, files, start='start_unit restart "$unit" 60')


@frozen
class RemoveFence(RemoveUnit):
    """Remove the rules, and then the unit. In this order, the next run sees an interrupted removal."""

    def change(self) -> Change:
        script = 'systemctl --quiet stop "$1" 2> /dev/null\nsh -c "$2" || exit\n'
        script += render_unit_removal(self.unit, self.folder, self.files)
        return change_script(script, self.unit, read_bundled_script(_BUNDLED_SCRIPT))


def render_fence_files(addresses: Iterable[str]) -> dict[str, str]:
    words = " ".join(sorted(addresses))
    return {
        SCRIPT: read_bundled_script(_BUNDLED_SCRIPT),
        UNIT_FILE: render_template("network/planning/fence.service.j2", script=SCRIPT, addresses=words),
    }


def _describe_gap(fence: Fence, wanted: Collection[str]) -> str:
    """Say how a host's fence differs from a whole one against these addresses; "" if it does not."""
    if let_in := {*wanted} - fence.dropped:
        return f"its kernel has no fence against the gossip of {abbreviate_names(sorted(let_in))}"
    if not are_as_wanted(fence.files, render_fence_files(wanted)):
        return "its fence is of another version, or was edited"
    parts = {
        f"the right rules in the chain {CHAIN}": fence.in_chain == {*wanted},
        "the right policies in `ip xfrm policy`": fence.in_policies in (None, {*wanted}),
        f"a running {UNIT}": fence.watched,
        "its start at boot": fence.enabled,
    }
    missing = [part for part, is_there in parts.items() if not is_there]
    return f"its fence lacks {', '.join(missing)}" if missing else ""


def _plan_host_fence(host: HostFacts, wanted: Collection[str], why: str) -> list[Step]:
    if wanted:
        return [SetFence(host.name, why, tuple(sorted(wanted)))] if _describe_gap(host.fence, wanted) else []
    return [RemoveFence(host.name, why, UNIT, (SCRIPT, UNIT_FILE), FOLDER)] if host.fence.files else []


def _list_lost_addresses(facts: FleetFacts) -> set[str]:
    """Return the addresses that all members must drop, also those that were away or have joined since.

    A host that was away may have missed a return, too. So only the swarm can tell which ones are still lost.
    """
    listed = {address for host in facts.hosts.values() for address in host.fence.listed}
    if not (listed and facts.led_swarm):
        return set()
    return {a for a in listed if not facts.host_at(a)} - {node.address for node in facts.nodes.values()}


def list_fence_repairs(facts: FleetFacts) -> list[SetFence]:
    """Return a step for each host whose fence is missing, incomplete or outdated."""
    lost, steps = _list_lost_addresses(facts), []
    for host in facts.hosts.values():
        wanted = host.fence.listed.union(lost if host.member.active else ())
        if wanted and (gap := _describe_gap(host.fence, wanted)):
            steps.append(SetFence(host.name, gap, tuple(sorted(wanted))))
    return steps


def plan_fence_upkeep(facts: FleetFacts) -> Plan:
    """Plan the repairs, except where `plan_fence_opening` writes the fence anyway."""
    opening = {step.host for step in plan_fence_opening(facts)}
    return make_plan(Stage("fence", tuple(s for s in list_fence_repairs(facts) if s.host not in opening)))


def plan_fence(facts: FleetFacts, address: str) -> Plan:
    """Plan that all hosts drop the gossip of a lost one, unless its address now belongs to one of them."""
    hosts = facts.hosts.values() if address and not facts.host_at(address) else ()
    why = "if it returns, its old containers must not get their names again"
    steps = (step for host in hosts for step in _plan_host_fence(host, host.fence.listed | {address}, why))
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
        if not back.isdisjoint(map(facts.host_at, host.fenced))
        for step in _plan_host_fence(
            host, [a for a in host.fence.listed if facts.host_at(a) not in back], "a lost host is back"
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
