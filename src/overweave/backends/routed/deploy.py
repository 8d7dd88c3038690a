"""A deployment of a routed network. No host waits for another one. Pure."""

from __future__ import annotations

import hashlib
import secrets
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property

from overweave.agent.routed_config import DIRECT, FLANNEL, TUNNEL, VXLAN, Config, Member
from overweave.core.command import Secret
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.core.render import render
from overweave.overlay import anchor, planner
from overweave.overlay.images import provide_images
from overweave.overlay.network import remove_left_over_probes
from overweave.remote.agent import FIND_PYTHON, NO_PYTHON, bundle
from overweave.remote.facts.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.routed import CONFIG, KEY, NAME, PROGRAM, START, SUBNETS, UNIT_FILE, RoutedFacts
from overweave.remote.steps import CreateNetwork, InstallPackages, Plan, Stage, Step, WriteSecret, make_plan
from overweave.remote.steps.routed import RunRouted

from . import flannel, network, policy, slices

PORT = 8472
"""Linux's own for VXLAN. A swarm beside it has 4789, and rules for that."""
START_SCRIPT = f"""\
{FIND_PYTHON}[ "$python" ] || {{ echo "{NO_PYTHON}"; exit 1; }}
exec "$python" -I -S {PROGRAM} {CONFIG} {KEY} "$@"
"""
HOW = {VXLAN: "over VXLAN", DIRECT: "by direct routes", TUNNEL: "through the tunnel", FLANNEL: "over flannel"}


def with_settings(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
    """What nobody names stays as the hosts have it. The key is new only if none has one."""
    latest, wanted = slices.newest(fleet, hosts), fleet.routed
    keys = Counter(key for name in fleet.names if (key := hosts[name].routed.key))
    kept = DIRECT if latest and latest.mode == DIRECT and not fleet.tunnel else VXLAN
    mode = wanted.mode or (FLANNEL if flannel.is_found(fleet, hosts, latest) else kept)
    flannels_port = flannel.vxlan_port(fleet, hosts) if mode == FLANNEL else 0
    routed = replace(
        wanted,
        mode=mode,
        port=flannels_port or wanted.port or (latest.port if latest else PORT),
        key=next((key for key, _ in keys.most_common(1)), None)
        or wanted.key
        or Secret(secrets.token_hex(32)),
    )
    ipv6 = bool(latest and latest.subnet6) if fleet.network.ipv6 is None else fleet.network.ipv6
    fleet = replace(fleet, routed=routed, network=replace(fleet.network, ipv6=ipv6))
    return flannel.with_leases(fleet, hosts, latest) if mode == FLANNEL else fleet


def uses_bgp(facts: FleetFacts) -> bool:
    """Whether the inventory or a host has BGP. Only then are its modules imported."""
    return any(facts.hosts[name].routed.bgp for name in facts.fleet.names)


@frozen
class RoutedPlanner(planner.Planner):
    @cached_property
    def slices(self) -> slices.Slices:
        return slices.assign(self.facts, {name: own.address for name, own in self.advertise.items()})

    @cached_property
    def sizes(self) -> tuple[int, int]:
        return network.sizes(self.facts)

    @cached_property
    def shared(self) -> Config:
        """The settings that are the same on all hosts."""
        fleet, numbers = self.fleet, self.slices.numbers
        named = (self._member(name, numbers[name]) for name in self.advertise if name in numbers)
        members, retired = tuple(sorted((*named, *self.slices.others))), self.slices.retired
        latest = slices.newest(fleet, self.facts.hosts)
        bgp = None
        if uses_bgp(self.facts):
            from .bgp import shared

            bgp = shared(self.facts, self.slices)
        is_new = not latest or (members, retired, bgp) != (latest.members, latest.retired, latest.bgp)
        serial = (latest.serial if latest else 0) + is_new
        return Config(
            fleet.network.name,
            str(fleet.network.subnet),
            slices.subnet6(fleet) if fleet.network.ipv6 else "",
            self.slices.length,
            network.mode_of(fleet),
            fleet.routed.port or PORT,
            self.sizes[0],
            serial,
            members,
            retired,
            bgp=bgp,
        )

    @cached_property
    def policy_changes(self) -> Mapping[str, Step]:
        return policy.changes(self.facts)

    def config(self, name: str) -> Config:
        interface = self.advertise[name].interface if self.shared.mode == DIRECT else ""
        return self.shared._replace(number=self.slices.numbers[name], interface=interface)

    def _member(self, name: str, number: int) -> Member:
        """A host keeps the name with which it joined: the next command line may call it otherwise."""
        own, host = self.advertise[name], self.facts.hosts[name]
        interface = host.interfaces.named(own.interface)
        needs_ipv6 = interface and self.fleet.network.ipv6 and network.mode_of(self.fleet) == DIRECT
        address6 = next((str(a.ip) for a in interface.addresses6), "") if interface and needs_ipv6 else ""
        if host.routed.config:
            name = host.routed.config.own.name
        elif host.routed.there and (latest := slices.newest(self.fleet, self.facts.hosts)):
            name = next((member.name for member in latest.members if member.number == number), name)
        return Member(number, name, own.address, address6)

    def existing_networks(self) -> dict[str, NetworkFact]:
        named = ((name, self.facts.hosts[name].network(self.fleet.network.name)) for name in self.fleet.names)
        return {name: existing for name, existing in named if existing}


def files(config: Config) -> dict[str, str]:
    through = config.peers if config.mode == TUNNEL else ()
    subnets = (
        f"/^AllowedIPs = \\(.* \\)*{peer.address.replace('.', '[.]')}\\/32/s#$#, "
        f"{', '.join(map(str, config.slices(peer.number)))}#\n"
        for peer in through
    )
    return {
        START: START_SCRIPT,
        PROGRAM: bundle("routed"),
        CONFIG: config.text(),
        SUBNETS: "".join(subnets),
        UNIT_FILE: render("routed.service.j2", name=NAME, start=START),
    }


def run_agent(host: str, installed: RoutedFacts, config: Config, why: str = "") -> list[Step]:
    """The step that gives a host these settings and a running agent; none if it has them, unless ``why``."""
    wanted = files(config)
    changed = {
        p
        for p, text in wanted.items()
        if hashlib.sha256(text.encode()).hexdigest() != installed.digests.get(p)
    }
    reasons = {
        "it routes the host's slice, and serves the names of all containers": not installed.there,
        "the hosts or the settings have changed": CONFIG in changed,
        "its program is not that of this version": bool(changed),
        "it does not run": not installed.runs,
        "it is disabled": not installed.enabled,
    }
    why = next((reason for reason, holds in reasons.items() if holds), "") or next(iter(installed.gaps), why)
    what = f"{' and '.join(map(str, config.slices(config.number)))}, {HOW[config.mode]}"
    return [RunRouted(host, why, wanted, what, installed.there)] if why else []


def _install_agent(plan: RoutedPlanner, name: str) -> Iterator[Step]:
    """Yield the steps that need no engine."""
    fleet, host = plan.fleet, plan.facts.hosts[name]
    installed, key = host.routed, fleet.routed.key
    assert key
    if is_new := installed.key != key:
        why = "the agents know each other by this key"
        yield WriteSecret(name, why, KEY, key, installed.has_key_file, new_folder=True)
    yield from run_agent(name, installed, plan.config(name), "its key is new" * is_new)
    if name in plan.policy_changes:
        yield plan.policy_changes[name]


def _install_nft(fleet: Fleet, host: HostFacts) -> Iterator[Step]:
    if not (host.tunnel.tools.nft or fleet.tunnel):
        yield InstallPackages(host.name, "the routed network needs it", host.package_manager, ("nftables",))


def _repair_gate(plan: RoutedPlanner, name: str) -> Iterator[Step]:
    """Yield what an engine that is down needs first: with a policy, it does not start without our files."""
    host = plan.facts.hosts[name]
    if host.routed.policy and not host.running:
        yield from _install_nft(plan.fleet, host)
        # Without any host's settings, only the engines know the slices.
        if slices.newest(plan.fleet, plan.facts.hosts):
            yield from _install_agent(plan, name)


def _prepare(plan: RoutedPlanner, name: str) -> Iterator[Step]:
    fleet, host = plan.fleet, plan.facts.hosts[name]
    yield from (*remove_left_over_probes(host), *planner.record_first_state(host))
    yield from (*_install_nft(fleet, host), *provide_images(fleet, host), *_install_agent(plan, name))
    if not host.network(fleet.network.name) or any(step.host == name for step in plan.removals):
        spec = network.spec(fleet, plan.config(name), plan.facts.engines[name], plan.sizes[1])
        yield CreateNetwork(name, "it is the host's slice of the network", fleet.network.name, spec)


def deployment(facts: FleetFacts) -> Plan:
    plan = RoutedPlanner(facts)
    if down := planner.start_engines(facts):
        repairs = (step for name in facts.fleet.names for step in _repair_gate(plan, name))
        return make_plan(Stage("agents", tuple(repairs)), *down.stages)
    steps = [step for name in facts.fleet.names for step in _prepare(plan, name)]
    anchors = anchor.anchors(facts, gone=plan.anchors_are_gone, anew=False)
    stages = [*planner.remove_old_network(plan), Stage("slices", (*steps, *anchors))]
    if uses_bgp(facts):
        from .bgp import around

        stages = around(stages, facts, {name: plan.config(name) for name in facts.fleet.names})
    return make_plan(*stages)
