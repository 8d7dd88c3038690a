"""Plans TCP MTU probing (RFC 4821) for hosts with a PMTU black hole between them. Pure.

A smaller overlay helps only the containers. The engines' own connections still fill the interface's MTU, and
hang if the path drops such segments without an ICMP error. Mode 2 starts each connection with small segments;
mode 1 would first stall it for three seconds.
"""

from __future__ import annotations

from collections.abc import Iterable

from overweave.core.render import render
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.mtu_probing import UNIT, UNIT_FILE
from overweave.remote.steps import Plan, RemoveUnit, Stage, TuneLink, make_plan

SETTING = "/proc/sys/net/ipv4/tcp_mtu_probing"
WHY = "large TCP segments between the hosts get lost without an ICMP error"


def install(facts: FleetFacts) -> Plan:
    paths = facts.pairs.paths if facts.pairs else {}
    stalled = {name for pair, path in paths.items() if path.stalls for name in pair}
    names = [name for name in facts.fleet.names if name in stalled and not facts.hosts[name].mtu_probing]
    files = {UNIT_FILE: render("mtu-probing.service.j2", setting=SETTING)} if names else {}
    steps = (TuneLink(name, WHY, UNIT, files, {}, "", "sysctl net.ipv4.tcp_mtu_probing=2") for name in names)
    return make_plan(Stage("path MTU", tuple(steps)))


def remove(facts: FleetFacts, names: Iterable[str]) -> Plan:
    having = (name for name in names if facts.hosts[name].mtu_probing)
    steps = (RemoveUnit(name, "the deployment created it", UNIT, (UNIT_FILE,)) for name in having)
    return make_plan(Stage("path MTU", tuple(steps)))
