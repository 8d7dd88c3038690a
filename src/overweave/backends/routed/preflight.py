"""What would break a routed network."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace

from overweave.agent.model.routed_config import DIRECT, FLANNEL, RoutedConfig, RoutedMember
from overweave.checks.preflight.ipv6 import IPV6_SETTINGS, check_ipv6_settings
from overweave.checks.preflight.no_engine import check_missing_engine
from overweave.checks.probing.agent_stages import BYE, READY, StagedReport, wait_for_stage
from overweave.core.engine_versions import MIN_VERSION_FOR_ROUTED, parse_docker_version
from overweave.core.findings import Finding, error
from overweave.core.ip import is_ipv6
from overweave.core.not_asked import NAME_ALL_HOSTS
from overweave.fleet.networks import list_networks
from overweave.fleet.session import Session
from overweave.network.engines.python import will_install_python
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.network.underlay.tunnel_interface import is_in_overlay
from overweave.remote.agent import NO_PYTHON, AgentProgram
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names

from . import flannel, slices
from .clones import has_unnamed_original
from .deploy import RoutedPlanner
from .facts.routed import RoutedFacts
from .network import get_effective_mode
from .segments import check_segments
from .trial import try_filters

PROBE_STAGE_SECONDS = 10
USE_VXLAN_HINT = "take VXLAN, which works on any path: --mode vxlan"


def check_hosts(facts: FleetFacts) -> Iterator[Finding]:
    """Check that each host has a suitable engine, Python and nft, and no conflicting network."""
    network = facts.fleet.network.name
    yield from flannel.check_preconditions(facts)
    for name in facts.fleet.names:
        host = facts.hosts[name]
        if isinstance(host.engine, Absent) or isinstance(host.unit, Absent):
            yield from check_missing_engine(facts, host)
        elif parse_docker_version(host.engine.version) < MIN_VERSION_FOR_ROUTED:
            message = f"a routed network needs Docker 20.10 or later, and this is {host.engine.version}"
            yield error("engine.version", message, fix="upgrade the engine", host=name)
        if host.python.missing and not will_install_python(host):
            yield error(
                "host.python", NO_PYTHON, matters="the agent needs it", fix="install python3", host=name
            )
        if not (host.tunnel.tools.nft or host.package_manager):
            yield error("host.nftables", "it has no `nft`", fix="install nftables", host=name)
        if (config := host.part(RoutedFacts).config) and config.network != network:
            message = f"it has the routed network {config.network}, and a host can have only one"
            fix = f"use that with --network, or `overweave destroy-overlay --network {config.network}` first"
            yield error("network.attributes", message, fix=fix, host=name)
        if facts.fleet.tunnel and is_in_overlay(host):
            message = "its engine has a swarm or a cluster store, and a tunnel carries only one network"
            yield error(
                "tunnel.beside", message, fix="deploy without the tunnel, or remove that overlay", host=name
            )


def check_members(facts: FleetFacts) -> Iterator[Finding]:
    """Check that the hosts can form the routed network. Yield:

    - problems in assigning a container subnet to each host
    - an error if member hosts left out of the command would miss a change
    - in direct mode, obstacles to routing without VXLAN
    - the findings that `gather_probe_findings` has collected
    """
    if choose_advertise_addresses(facts)[1]:
        return
    planner = RoutedPlanner(facts)
    yield from planner.slices.findings
    latest, unnamed_members = (
        slices.find_newest_config(facts.fleet, facts.hosts),
        slices.list_unnamed_members(facts),
    )
    if latest and unnamed_members and latest._replace(number=0, interface="") != planner.shared:
        yield from _check_partial_change(planner, latest, unnamed_members)
    yield from _check_direct_mode(planner) if facts.fleet.routed.mode == DIRECT else ()
    yield from (problems := list(check_segments(planner.shared)))
    yield from check_shared_gateways(latest, planner.shared) if latest and not problems else ()
    for name, config in slices.collect_configs(facts.fleet, facts.hosts).items():
        if config.segments and planner.slices.numbers.get(name, config.number) != config.number:
            message = "its slice would get another number, which its blocks of the further networks depend on"
            fix = "remove those first, as with `overweave apply-networks --remove PROJECT`"
            yield error("networks.blocks", message, fix=fix, host=name)
    yield from facts.measured_by_backend


def check_shared_gateways(latest: RoutedConfig, wanted: RoutedConfig) -> Iterator[Finding]:
    """Warn of each segment whose gateway lies in the block of a host that is added."""
    remaining = wanted.find_shared_gateways()
    for segment, gateway in latest.find_shared_gateways().items():
        if segment in wanted.segments and segment not in remaining:
            from overweave.deploy.declared.host_effects import report_lost_gateway

            yield report_lost_gateway(segment.network, gateway, "a new host gets the block with that address")


def _check_partial_change(
    planner: RoutedPlanner, latest: RoutedConfig, absent: list[RoutedMember]
) -> Iterator[Finding]:
    """Yield an error if it is unsafe to change the deployed settings, ``latest``, while the ``absent``
    member hosts are left out.

    Only the member list may change without them, and only with ``--skip-unreachable`` and a majority of
    the hosts present. Any two majorities share a host, so two such runs can't assign the same subnet
    twice.
    """
    names, wanted = abbreviate_names(member.name for member in absent), planner.shared
    fix = NAME_ALL_HOSTS
    membership_fields = {key: getattr(wanted, key) for key in ("serial", "members", "retired")}
    if latest.bgp and wanted.bgp:
        membership_fields["bgp"] = latest.bgp._replace(uplinks=wanted.bgp.uplinks)
    only_hosts_change = latest._replace(number=0, interface="", **membership_fields) == wanted
    if not (only_hosts_change and planner.fleet.skip_unreachable):
        if only_hosts_change:
            fix += "; if one is only down, deploy-overlay and add-host take --skip-unreachable"
        yield error("network.members", f"the network changes, and {names} would not learn of that", fix=fix)
    # Of two halves, the one with the first slice counts as the majority.
    elif 2 * len(absent) + (min(latest.members) in absent) > len(latest.members):
        message = f"the list of hosts changes, and without {names} the others are no majority"
        yield error("network.members", message, matters="two hosts could get the same slice", fix=fix)


def _check_direct_mode(planner: RoutedPlanner) -> Iterator[Finding]:
    """Check that the settings and the hosts' links allow direct routes, without sending packets."""
    if planner.fleet.tunnel:
        yield error("route.direct", "direct routes are not encrypted", fix="leave out --mode or --encrypt")
        return
    for name in planner.slices.numbers:
        config, interfaces = planner.build_host_config(name), planner.facts.hosts[name].interfaces
        if is_ipv6(config.local_member.address):
            yield error(
                "route.direct", "direct routes need IPv4 between the hosts", fix=USE_VXLAN_HINT, host=name
            )
        elif off_link_peers := [
            peer.name for peer in config.peers if not interfaces.is_on_link(peer.address)
        ]:
            message = (
                "direct routes need all hosts on one link, "
                f"and a router is before {abbreviate_names(off_link_peers)}"
            )
            yield error("route.direct", message, fix=USE_VXLAN_HINT, host=name)
        elif config.subnet6 and not config.local_member.address6:
            message = f"direct routes for IPv6 need a global IPv6 address on {config.interface}"
            yield error("route.direct", message, fix=USE_VXLAN_HINT, host=name)


def gather_probe_findings(session: Session, facts: FleetFacts) -> FleetFacts:
    """Probe the hosts for problems with IPv6, packet filters, cloned disks and direct routes, and return the
    facts with these findings added."""
    leased = flannel.collect_leases(facts.fleet, facts.hosts)
    if facts.fleet.routed.mode == FLANNEL and leased and not slices.collect_configs(facts.fleet, facts.hosts):
        adopted = (
            f"its range {next(iter(leased.values())).whole}, its routes and the MTU {facts.fleet.network.mtu}"
        )
        session.progress("", f"found flannel on {abbreviate_names(leased)}: the network takes {adopted}")

    def probe_host(name: str) -> list[Finding]:
        """Check one host's IPv6 settings and packet filters, and whether it is a clone of another member."""
        settings = ask_all(session.hosts[name], IPV6_SETTINGS)[IPV6_SETTINGS] if has_ipv6 else ""
        findings = [*check_ipv6_settings(facts.hosts[name], settings), *try_filters(session, facts, name)]
        if (config := facts.hosts[name].part(RoutedFacts).config) and has_unnamed_original(
            session, facts, name
        ):
            findings.append(
                slices.report_taken_slice(name, config, f"the host at {config.local_member.address}")
            )
        return findings

    has_ipv6 = any(network.ipv6 for network in list_networks(facts))
    probe_findings = [
        finding
        for host_findings in session.each(facts.fleet.names, probe_host).all().values()
        for finding in host_findings
    ]
    if get_effective_mode(facts.fleet) == DIRECT and not choose_advertise_addresses(facts)[1]:
        planner = RoutedPlanner(facts)
        if not any(_check_direct_mode(planner)):
            with session.turn():
                probe_findings += _probe_direct_paths(session, planner)
    return replace(facts, measured_by_backend=tuple(probe_findings))


@dataclass
class _ArrivalReport(StagedReport):
    """A direct-route probe's report. ``came`` has the source addresses whose packets arrived."""

    came: set[str] = field(default_factory=set)

    def read_result(self, words: list[str]) -> None:
        """Note the source address of a test packet that arrived, from one split line of the probe's
        output."""
        self.came.add(words[1])


def _probe_direct_paths(session: Session, planner: RoutedPlanner) -> Iterator[Finding]:
    """Send packets with container addresses between all hosts, and report those that don't arrive.

    Clouds and some switches drop packets whose addresses are not those of the hosts.
    """
    config, token = planner.shared, secrets.token_hex(8)
    member_by_host: Mapping[str, RoutedMember] = {
        name: planner.build_host_config(name).local_member for name in planner.slices.numbers
    }
    gateways = {name: config.gateways(member.number)[0] for name, member in member_by_host.items()}
    programs: dict[str, AgentProgram[_ArrivalReport]] = {}

    def advance_to_stage(name: str, lines: list[str], wanted: str) -> bool:
        """Send commands to a host's probe program, and return whether it reports the state ``wanted`` in
        time."""
        programs[name].send_lines(lines)
        return wait_for_stage(programs[name], wanted, PROBE_STAGE_SECONDS, session.clock, session.cancel)

    with ExitStack() as stack:

        def start_probe(name: str) -> bool:
            """Start the probe program on a host, and return whether it became ready."""
            program = AgentProgram(
                session.hosts[name], "direct", token, (), _ArrivalReport(), seconds=60 + len(member_by_host)
            )
            programs[name] = stack.enter_context(closing(program))
            return advance_to_stage(name, [], READY)

        ready = [
            name for name, is_ready in session.each(member_by_host, start_probe).all().items() if is_ready
        ]
        for name in ready:
            programs[name].send_lines(
                f"send {gateways[name]} {gateways[target]} {member_by_host[target].address}"
                for target in ready
                if target != name
            )
        done = session.each(ready, lambda name: advance_to_stage(name, ["end"], BYE)).all()
    for name in member_by_host:
        if not done.get(name):
            why = NO_PYTHON if programs[name].no_python else programs[name].report.failed or "no answer"
            yield error(
                "route.direct", f"direct routes could not be tried: {why}", fix=USE_VXLAN_HINT, host=name
            )
        elif lost := [
            n for n in ready if n != name and done[n] and gateways[n] not in programs[name].report.came
        ]:
            yield error(
                "route.direct",
                f"packets between containers' addresses don't arrive from {abbreviate_names(lost)}",
                matters="the network between the hosts filters by address, as clouds do",
                fix=f"turn its check of source and destination off; or {USE_VXLAN_HINT}",
                host=name,
            )
