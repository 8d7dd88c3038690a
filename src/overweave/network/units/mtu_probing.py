"""Plans TCP MTU probing (RFC 4821) for hosts with a PMTU black hole between them. Pure.

A smaller overlay helps only the containers. The engines' own connections still fill the interface's MTU, and
hang if the path drops such segments without an ICMP error. Mode 2 starts each connection with small segments;
mode 1 would first stall it for three seconds.
"""

from __future__ import annotations

from collections.abc import Iterable

from overweave.core.command import Change
from overweave.core.frozen import frozen
from overweave.core.render import render_template
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.mtu_probing import SYSCTL_PATH, UNIT, UNIT_FILE
from overweave.remote.steps import Plan, RemoveUnit, Stage, TuneLink, make_plan
from overweave.remote.steps.base import no_undo
from overweave.remote.steps.files import FileStep
from overweave.remote.steps.units import build_unit_install

MTU_PROBING_REASON = "large TCP segments between the hosts get lost without an ICMP error"


@frozen
class RestoreMtuProbing(FileStep):
    """Enable the installed unit, and run it again."""

    undo = no_undo("it restores what an earlier deployment has set")

    def __str__(self) -> str:
        return f"restart {UNIT}"

    def change(self) -> Change:
        return build_unit_install(UNIT, {}, start='start_unit restart "$unit" 60')


def list_mtu_probing_repairs(facts: FleetFacts) -> list[RestoreMtuProbing]:
    why = "net.ipv4.tcp_mtu_probing is 0 again"
    return [RestoreMtuProbing(name, why) for name, host in facts.hosts.items() if host.mtu_probing_lost]


def plan_mtu_probing_install(facts: FleetFacts) -> Plan:
    """Plan to turn on TCP MTU probing on the hosts at both ends of each path on which TCP connects, but
    large segments get lost."""
    paths = facts.pairs.paths if facts.pairs else {}
    stalled = {name for pair, path in paths.items() if path.stalls for name in pair}
    names = [name for name in facts.fleet.names if name in stalled and not facts.hosts[name].mtu_probing]
    files = (
        {UNIT_FILE: render_template("network/units/mtu-probing.service.j2", setting=SYSCTL_PATH)}
        if names
        else {}
    )
    steps = (
        TuneLink(name, MTU_PROBING_REASON, UNIT, files, {}, "", "sysctl net.ipv4.tcp_mtu_probing=2")
        for name in names
    )
    return make_plan(Stage("path MTU", (*steps, *list_mtu_probing_repairs(facts))))


def plan_mtu_probing_removal(facts: FleetFacts, names: Iterable[str]) -> Plan:
    probing_hosts = (name for name in names if facts.hosts[name].mtu_probing)
    steps = (RemoveUnit(name, "the deployment created it", UNIT, (UNIT_FILE,)) for name in probing_hosts)
    return make_plan(Stage("path MTU", tuple(steps)))
