"""A deployment of a routed network. No host waits for another one. Pure."""

from __future__ import annotations

import hashlib
import secrets
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property

from overweave.agent.model.routed_config import DIRECT, FLANNEL, TUNNEL, VXLAN, RoutedConfig, RoutedMember
from overweave.agent.model.segments import SegmentLedger, format_ledger
from overweave.core.command import Secret
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.model import ROUTED, Fleet
from overweave.core.render import render_template
from overweave.core.wording import format_count
from overweave.network.engines.images import provide_images
from overweave.network.planning import anchor, planner
from overweave.network.planning.network import remove_left_over_probes
from overweave.network.units.boot_unit import plan_restart_unit_install
from overweave.remote.agent import FIND_PYTHON, NO_PYTHON, bundle_program
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import CreateNetwork, InstallPackages, Plan, Stage, Step, WriteSecret, make_plan

from . import flannel, network, policy, slices
from .facts.routed import CONFIG, KEY, LEDGER, NAME, PROGRAM, START, TUNNEL_SED_SCRIPT, UNIT_FILE, RoutedFacts
from .steps.routed import RunRouted

DEFAULT_VXLAN_PORT = 8472
"""Linux's default port for VXLAN. A swarm on the same hosts uses 4789, and has rules for that port."""
START_SCRIPT = f"""\
{FIND_PYTHON}[ "$python" ] || {{ echo "{NO_PYTHON}"; exit 1; }}
exec "$python" -I -S {PROGRAM} {CONFIG} {KEY} "$@"
"""
MODE_DESCRIPTIONS = {
    VXLAN: "over VXLAN",
    DIRECT: "by direct routes",
    TUNNEL: "through the tunnel",
    FLANNEL: "over flannel",
}


def resolve_routed_settings(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
    """Return the fleet with the routed network's transport mode, VXLAN port, agent key and IPv6 setting
    filled in.

    Unspecified settings stay as the hosts have them. The key that authenticates the agents is generated only
    if no host has one.
    """
    latest, wanted = slices.find_newest_config(fleet, hosts), fleet.routed
    # A task may be about one of the further networks.
    configs = filter(None, (hosts[name].part(RoutedFacts).config for name in fleet.names))
    latest = latest or next((config for config in configs if config.find_segment(fleet.network.name)), None)
    keys = Counter(key for name in fleet.names if (key := hosts[name].part(RoutedFacts).key))
    kept_mode = DIRECT if latest and latest.mode == DIRECT and not fleet.tunnel else VXLAN
    mode = wanted.mode or (FLANNEL if flannel.is_flannel_detected(fleet, hosts, latest) else kept_mode)
    flannels_port = flannel.find_vxlan_port(fleet, hosts) if mode == FLANNEL else 0
    routed = replace(
        wanted,
        mode=mode,
        port=flannels_port or wanted.port or (latest.port if latest else DEFAULT_VXLAN_PORT),
        key=next((key for key, _ in keys.most_common(1)), None)
        or wanted.key
        or Secret(secrets.token_hex(32)),
    )
    ipv6 = bool(latest and latest.subnet6) if fleet.network.ipv6 is None else fleet.network.ipv6
    fleet = replace(fleet, routed=routed, network=replace(fleet.network, ipv6=ipv6))
    return flannel.adopt_flannel_settings(fleet, hosts, latest) if mode == FLANNEL else fleet


def uses_bgp(facts: FleetFacts) -> bool:
    """Return whether BGP is configured in the inventory or on any host. Callers import the BGP modules
    only if it is."""
    return any(facts.hosts[name].part(RoutedFacts).bgp for name in facts.fleet.names)


@frozen
class RoutedPlanner(planner.Planner):
    """Computes the per-host subnets (slices), the MTU and the agent settings for deploying a routed
    network."""

    @cached_property
    def slices(self) -> slices.SliceAssignment:
        """The assignment of container subnets (slices of the network's range) to hosts."""
        return slices.assign_slices(
            self.facts, {name: advertised.address for name, advertised in self.advertise.items()}
        )

    @cached_property
    def mtu_and_overhead(self) -> tuple[int, int]:
        """The containers' MTU, and the bytes that it leaves for VXLAN."""
        return network.compute_mtu_and_overhead(self.facts)

    @cached_property
    def shared(self) -> RoutedConfig:
        """The settings that are the same on all hosts."""
        fleet, numbers = self.fleet, self.slices.numbers
        named = (self._build_member(name, numbers[name]) for name in self.advertise if name in numbers)
        members, retired = tuple(sorted((*named, *self.slices.others))), self.slices.retired
        latest = slices.find_newest_config(fleet, self.facts.hosts)
        bgp = None
        if uses_bgp(self.facts):
            from .bgp import build_shared_bgp

            bgp = build_shared_bgp(self.facts, self.slices)
        is_new = not latest or (members, retired, bgp) != (latest.members, latest.retired, latest.bgp)
        serial = (latest.serial if latest else 0) + is_new
        return RoutedConfig(
            fleet.network.name,
            str(fleet.network.subnet),
            slices.derive_ipv6_range(fleet) if fleet.network.ipv6 else "",
            self.slices.length,
            network.get_effective_mode(fleet),
            fleet.routed.port or DEFAULT_VXLAN_PORT,
            self.mtu_and_overhead[0],
            serial,
            members,
            retired,
            bgp=bgp,
            segments=latest.segments if latest else (),
            ledger=latest.ledger if latest else SegmentLedger(),
        )

    @cached_property
    def policy_changes(self) -> Mapping[str, Step]:
        """The step that updates the access policy, for each host whose policy is not as wanted."""
        return policy.plan_policy_changes(self.facts)

    def build_host_config(self, name: str) -> RoutedConfig:
        """Return the agent's settings for one host."""
        interface = self.advertise[name].interface if self.shared.mode == DIRECT else ""
        return self.shared._replace(number=self.slices.numbers[name], interface=interface)

    def _build_member(self, name: str, number: int) -> RoutedMember:
        """Build a host's entry in the network's member list; ``number`` is the index of its subnet.

        A host keeps the name with which it joined, because a later command line may name it differently.
        """
        advertised, host = self.advertise[name], self.facts.hosts[name]
        interface = host.interfaces.named(advertised.interface)
        needs_ipv6 = (
            interface and self.fleet.network.ipv6 and network.get_effective_mode(self.fleet) == DIRECT
        )
        address6 = next((str(a.ip) for a in interface.addresses6), "") if interface and needs_ipv6 else ""
        agent = host.part(RoutedFacts)
        if agent.config:
            name = agent.config.local_member.name
        elif agent.there and (latest := slices.find_newest_config(self.fleet, self.facts.hosts)):
            name = next((member.name for member in latest.members if member.number == number), name)
        return RoutedMember(number, name, advertised.address, address6)

    def existing_networks(self) -> dict[str, NetworkFact]:
        """Return the Docker network with the wanted name, for each host that already has one."""
        named = ((name, self.facts.hosts[name].network(self.fleet.network.name)) for name in self.fleet.names)
        return {name: existing for name, existing in named if existing}


def render_agent_files(config: RoutedConfig) -> dict[str, str]:
    """Return the content of each of the agent's files, by path."""
    tunnel_peers = config.peers if config.mode == TUNNEL else ()
    subnets = (
        f"/^AllowedIPs = \\(.* \\)*{peer.address.replace('.', '[.]')}\\/32/s#$#, "
        f"{', '.join(map(str, config.slices(peer.number)))}#\n"
        for peer in tunnel_peers
    )
    return {
        START: START_SCRIPT,
        PROGRAM: bundle_program("routed", cached=True),
        # First, so that an interrupted write leaves no segment without its identity.
        LEDGER: format_ledger(config.segments, config.ledger),
        CONFIG: config.text(),
        TUNNEL_SED_SCRIPT: "".join(subnets),
        UNIT_FILE: render_template("backends/routed/routed.service.j2", name=NAME, start=START),
    }


def list_agent_keys(facts: FleetFacts) -> dict[str, Secret]:
    """Return the secret with which the hosts' agents authenticate each other, by its file's path; none under
    another backend. Raises `Refused` if an agent is not up to date."""
    if facts.fleet.backend != ROUTED:
        return {}
    key = facts.fleet.routed.key
    assert key
    for name in facts.fleet.names:
        agent = facts.hosts[name].part(RoutedFacts)
        if not agent.config or agent.key != key or plan_agent_update(name, agent, agent.config):
            hint = "run `overweave deploy-overlay` first"
            raise Refused("its agent is not as this version deploys it", host=name, hint=hint)
    return {KEY: key}


def plan_agent_update(host: str, installed: RoutedFacts, config: RoutedConfig, why: str = "") -> list[Step]:
    """Return the step that installs and starts the host's routing agent with ``config``; no step if it is up
    to date and running.

    A non-empty ``why`` forces the step, and is shown as its reason.
    """
    wanted_files = render_agent_files(config)
    changed = {
        p
        for p, text in wanted_files.items()
        if hashlib.sha256(text.encode()).hexdigest() != installed.digests.get(p)
    }
    reasons = {
        "it routes the host's slice, and serves the names of all containers": not installed.there,
        "the hosts or the settings have changed": CONFIG in changed,
        "its list of networks is outdated": changed == {LEDGER},
        "its program is not that of this version": bool(changed),
        "it does not run": not installed.runs,
        "it is disabled": not installed.enabled,
    }
    why = next((reason for reason, holds in reasons.items() if holds), "") or next(iter(installed.gaps), why)
    description = f"{' and '.join(map(str, config.slices(config.number)))}, {MODE_DESCRIPTIONS[config.mode]}"
    if config.segments:
        description += f", and {format_count(len(config.segments), 'further network')}"
    return [RunRouted(host, why, wanted_files, description, installed.there)] if why else []


def _install_agent(plan: RoutedPlanner, name: str) -> Iterator[Step]:
    """Yield the steps that install the routing agent, its shared secret and the access policy on a host. They
    work while Docker is down."""
    fleet, host = plan.fleet, plan.facts.hosts[name]
    installed, key = host.part(RoutedFacts), fleet.routed.key
    assert key
    if is_new := installed.key != key:
        why = "the agents know each other by this key"
        yield WriteSecret(name, why, KEY, key, installed.has_key_file, new_folder=True)
    yield from plan_agent_update(
        name, installed, plan.build_host_config(name), "its key is new" if is_new else ""
    )
    if name in plan.policy_changes:
        yield plan.policy_changes[name]


def _install_nft(fleet: Fleet, host: HostFacts) -> Iterator[Step]:
    """Yield the step that installs nftables, unless the host has it or gets it with the WireGuard tunnel."""
    if not (host.tunnel.tools.nft or fleet.tunnel):
        yield InstallPackages(host.name, "the routed network needs it", host.package_manager, ("nftables",))


def _repair_policy_gate(plan: RoutedPlanner, name: str) -> Iterator[Step]:
    """Yield the steps that restore nftables and the agent on a host with an access policy and a stopped
    Docker.

    On such a host, Docker does not start unless the policy can be enforced.
    """
    host = plan.facts.hosts[name]
    if host.part(RoutedFacts).policy and not host.running:
        yield from _install_nft(plan.fleet, host)
        # Without any host's settings, only the engines know the slices.
        if slices.find_newest_config(plan.fleet, plan.facts.hosts):
            yield from _install_agent(plan, name)


def _plan_host_steps(plan: RoutedPlanner, name: str) -> Iterator[Step]:
    """Yield one host's deployment steps: nftables, images, the routing agent and the Docker bridge
    network."""
    fleet, host = plan.fleet, plan.facts.hosts[name]
    yield from (*remove_left_over_probes(host), *planner.record_first_state(host))
    yield from (*_install_nft(fleet, host), *provide_images(fleet, host), *_install_agent(plan, name))
    yield from plan_restart_unit_install(name, host.boot)
    if not host.network(fleet.network.name) or any(step.host == name for step in plan.removals):
        spec = network.build_network_spec(
            fleet, plan.build_host_config(name), plan.facts.engines[name], plan.mtu_and_overhead[1]
        )
        yield CreateNetwork(name, "it is the host's slice of the network", fleet.network.name, spec)


def _plan_anchors(plan: RoutedPlanner) -> Iterator[Step]:
    """Yield the steps that give each host its anchor. Only those whose network is replaced lose theirs."""
    replaced = {step.host for step in plan.removals}
    for is_gone in (False, True):
        steps = anchor.plan_anchors(plan.facts, already_removed=is_gone, network_recreated=False)
        yield from (step for step in steps if (step.host in replaced) is is_gone)


def plan_deployment(facts: FleetFacts) -> Plan:
    """Plan the deployment of a routed network. If engines are down, plan only to start them."""
    plan = RoutedPlanner(facts)
    if engine_starts := planner.start_engines(facts):
        repairs = (step for name in facts.fleet.names for step in _repair_policy_gate(plan, name))
        return make_plan(Stage("agents", tuple(repairs)), *engine_starts.stages)
    steps = [step for name in facts.fleet.names for step in _plan_host_steps(plan, name)]
    stages = [*planner.remove_old_network(plan), Stage("slices", (*steps, *_plan_anchors(plan)))]
    if uses_bgp(facts):
        from .bgp import add_bgp_stages

        stages = add_bgp_stages(
            stages, facts, {name: plan.build_host_config(name) for name in facts.fleet.names}
        )
    return make_plan(*stages)
