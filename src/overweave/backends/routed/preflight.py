"""What would break a routed network."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace
from shlex import quote

from overweave.agent.routed_config import DIRECT, FLANNEL, Config, Member
from overweave.core.command import query_script
from overweave.core.engine_versions import FIRST_FOR_ROUTED, version
from overweave.core.findings import Finding, error
from overweave.core.ip import is_ipv6
from overweave.overlay.addresses import addresses
from overweave.overlay.agent_stages import BYE, READY, StagedReport, reaches
from overweave.overlay.preflight.engine import NFTABLES
from overweave.overlay.preflight.no_engine import missing
from overweave.overlay.python import gets_python
from overweave.overlay.session import Session
from overweave.overlay.tunnel.interface import is_in_overlay
from overweave.remote.agent import NO_PYTHON, Program
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import some

from . import flannel, slices
from .clones import has_unnamed_original
from .deploy import RoutedPlanner
from .network import mode_of
from .trial import try_filters

SECONDS = 10
TO_VXLAN = "take VXLAN, which works on any path: --mode vxlan"
_IPV6 = """\
cd /proc/sys/net/ipv6/conf && grep -qx 0 lo/disable_ipv6 && grep -qx 0 default/disable_ipv6 ||
  { echo off; exit; }
grep -qx 0 all/forwarding || exit 0
for link in $(ip -6 route show default proto ra | sed -n 's/.* dev \\([^ ]*\\).*/\\1/p'); do
  ! grep -qx 1 "$link/accept_ra" || echo "ra $link"
done
echo no-forwarding
"""


def hosts(facts: FleetFacts) -> Iterator[Finding]:
    network = facts.fleet.network.name
    yield from flannel.refusals(facts)
    for name in facts.fleet.names:
        host = facts.hosts[name]
        if isinstance(host.engine, Absent) or isinstance(host.unit, Absent):
            yield from missing(facts, host)
        elif version(host.engine.version) < FIRST_FOR_ROUTED:
            seen = f"a routed network needs Docker 20.10 or later, and this is {host.engine.version}"
            yield error("engine.version", seen, fix="upgrade the engine", host=name)
        if host.python.missing and not gets_python(host):
            yield error(
                "host.python", NO_PYTHON, matters="the agent needs it", fix="install python3", host=name
            )
        if not (host.tunnel.tools.nft or host.package_manager):
            yield error("host.nftables", "it has no `nft`", fix="install nftables", host=name)
        if (config := host.routed.config) and config.network != network:
            seen = f"it has the routed network {config.network}, and a host can have only one"
            fix = f"use that with --network, or `fab destroy-overlay --network {config.network}` first"
            yield error("network.attributes", seen, fix=fix, host=name)
        if facts.fleet.tunnel and is_in_overlay(host):
            seen = "its engine has a swarm or a cluster store, and a tunnel carries only one network"
            yield error(
                "tunnel.beside", seen, fix="deploy without the tunnel, or remove that overlay", host=name
            )


def members(facts: FleetFacts) -> Iterator[Finding]:
    """Slices, and hosts that would not learn of a change."""
    if addresses(facts)[1]:
        return
    plan = RoutedPlanner(facts)
    yield from plan.slices.findings
    latest, others = slices.newest(facts.fleet, facts.hosts), slices.unnamed(facts)
    if latest and others and latest._replace(number=0, interface="") != plan.shared:
        yield from _check_partial_change(plan, latest, others)
    yield from _direct_links(plan) if facts.fleet.routed.mode == DIRECT else ()
    yield from facts.measured_by_backend


def _check_partial_change(plan: RoutedPlanner, latest: Config, absent: list[Member]) -> Iterator[Finding]:
    """Only the list of hosts may change without some of them, and only with a majority. Two majorities share
    a host, which knows the slices that the earlier run has given out."""
    names, wanted = some(member.name for member in absent), plan.shared
    fix = f"name all hosts; if one is gone: `fab remove-host {quote(absent[0].name)} --dead`"
    lists = {key: getattr(wanted, key) for key in ("serial", "members", "retired", "bgp")}
    only_hosts_change = latest._replace(number=0, interface="", **lists) == wanted
    if not (only_hosts_change and plan.fleet.skip_unreachable):
        if only_hosts_change:
            fix += "; if it is only down, deploy-overlay and add-host take --skip-unreachable"
        yield error("network.members", f"the network changes, and {names} would not learn of that", fix=fix)
    # Of two halves, the one with the first slice counts as the majority.
    elif 2 * len(absent) + (min(latest.members) in absent) > len(latest.members):
        seen = f"the list of hosts changes, and without {names} the others are no majority"
        yield error("network.members", seen, matters="two hosts could get the same slice", fix=fix)


def _direct_links(plan: RoutedPlanner) -> Iterator[Finding]:
    if plan.fleet.tunnel:
        yield error("route.direct", "direct routes are not encrypted", fix="leave out --mode or --encrypt")
        return
    for name in plan.slices.numbers:
        config, interfaces = plan.config(name), plan.facts.hosts[name].interfaces
        if is_ipv6(config.own.address):
            yield error("route.direct", "direct routes need IPv4 between the hosts", fix=TO_VXLAN, host=name)
        elif far := [peer.name for peer in config.peers if not interfaces.is_on_link(peer.address)]:
            seen = f"direct routes need all hosts on one link, and a router is before {some(far)}"
            yield error("route.direct", seen, fix=TO_VXLAN, host=name)
        elif config.subnet6 and not config.own.address6:
            seen = f"direct routes for IPv6 need a global IPv6 address on {config.interface}"
            yield error("route.direct", seen, fix=TO_VXLAN, host=name)


def measure(session: Session, facts: FleetFacts) -> FleetFacts:
    """The facts with the findings that need more questions, or packets."""
    leased = flannel.leases(facts.fleet, facts.hosts)
    if facts.fleet.routed.mode == FLANNEL and leased and not slices.configs(facts.fleet, facts.hosts):
        taken = (
            f"its range {next(iter(leased.values())).whole}, its routes and the MTU {facts.fleet.network.mtu}"
        )
        session.progress("", f"found flannel on {some(leased)}: the network takes {taken}")

    def examine(name: str) -> list[Finding]:
        words = session.hosts[name].ask(query_script(_IPV6))[0].stdout.split() if has_ipv6 else []
        findings = [*_ipv6(facts.hosts[name], words), *try_filters(session, facts, name)]
        if (config := facts.hosts[name].routed.config) and has_unnamed_original(session, facts, name):
            findings.append(slices.report_taken_slice(name, config, f"the host at {config.own.address}"))
        return findings

    has_ipv6 = facts.fleet.network.ipv6
    found = [one for its in session.each(facts.fleet.names, examine).all().values() for one in its]
    if mode_of(facts.fleet) == DIRECT and not addresses(facts)[1]:
        plan = RoutedPlanner(facts)
        if not any(_direct_links(plan)):
            with session.turn():
                found += _direct_paths(session, plan)
    return replace(facts, measured_by_backend=tuple(found))


def _ipv6(host: HostFacts, words: list[str]) -> Iterator[Finding]:
    name = host.name
    if "no-forwarding" in words and NFTABLES.is_on(host):
        yield error(
            "kernel.ipv6",
            "IPv6 forwarding is off",
            matters="an engine with the nftables backend does not turn it on, and refuses the network",
            fix="`sysctl -w net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.forwarding=1`, and in "
            "/etc/sysctl.d",
            host=name,
        )
    match words:
        case ["off"]:
            fix = "`sysctl -w net.ipv6.conf.lo.disable_ipv6=0 net.ipv6.conf.default.disable_ipv6=0`"
            yield error("kernel.ipv6", "IPv6 is turned off", fix=f"{fix}, and in /etc/sysctl.d", host=name)
        case ["ra", link, *_] if link.replace(".", "").replace("-", "").isalnum():
            yield error(
                "kernel.ipv6",
                f"its default route of IPv6 comes from router advertisements on {link}",
                matters="the engine turns forwarding on, and the kernel then drops that route",
                fix=f"`sysctl -w net/ipv6/conf/{link}/accept_ra=2`, and in /etc/sysctl.d",
                host=name,
            )


@dataclass
class _Arrivals(StagedReport):
    came: set[str] = field(default_factory=set)

    def read_result(self, words: list[str]) -> None:
        self.came.add(words[1])


def _direct_paths(session: Session, plan: RoutedPlanner) -> Iterator[Finding]:
    """Clouds and some switches drop packets whose addresses are not those of the hosts."""
    config, token = plan.shared, secrets.token_hex(8)
    named: Mapping[str, Member] = {name: plan.config(name).own for name in plan.slices.numbers}
    gateways = {name: config.gateways(member.number)[0] for name, member in named.items()}
    programs: dict[str, Program[_Arrivals]] = {}

    def stage(name: str, lines: list[str], wanted: str) -> bool:
        programs[name].tell(lines)
        return reaches(programs[name], wanted, SECONDS, session.clock, session.cancel)

    with ExitStack() as stack:

        def start(name: str) -> bool:
            program = Program(session.hosts[name], "direct", token, (), _Arrivals(), seconds=60 + len(named))
            programs[name] = stack.enter_context(closing(program))
            return stage(name, [], READY)

        ready = [name for name, is_ready in session.each(named, start).all().items() if is_ready]
        for name in ready:
            programs[name].tell(
                f"send {gateways[name]} {gateways[to]} {named[to].address}" for to in ready if to != name
            )
        done = session.each(ready, lambda name: stage(name, ["end"], BYE)).all()
    for name in named:
        if not done.get(name):
            why = NO_PYTHON if programs[name].no_python else programs[name].report.failed or "no answer"
            yield error("route.direct", f"direct routes could not be tried: {why}", fix=TO_VXLAN, host=name)
        elif lost := [
            n for n in ready if n != name and done[n] and gateways[n] not in programs[name].report.came
        ]:
            yield error(
                "route.direct",
                f"packets between containers' addresses don't arrive from {some(lost)}",
                matters="the network between the hosts filters by address, as clouds do",
                fix=f"turn its check of source and destination off; or {TO_VXLAN}",
                host=name,
            )
