"""The phases that put an encrypted tunnel between the hosts, replace its keys, and remove it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import cached_property
from ipaddress import IPv4Interface

from overweave.core.errors import Refused, raise_refusals
from overweave.core.frozen import frozen
from overweave.core.render import read_bundled_script, render_template
from overweave.core.shell_starts import are_as_wanted
from overweave.fleet.interface.advertise import Advertise
from overweave.fleet.interface.lookup import serves_other_network
from overweave.network.guard_script import render_guard_script
from overweave.network.planning.phases import make_plan_of
from overweave.network.required_ports import get_vxlan_udp_port, list_required_ports
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.network.underlay.tunnel_interface import (
    assign_tunnel_addresses,
    get_tunnels_by_host,
    is_tunnel_up,
    is_userspace_tunnel,
)
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.tunnel import (
    CONFIG,
    GUARD,
    GUARD_UNIT_FILE,
    INTERFACE,
    ROUTES_SCRIPT,
    SCRIPT,
    UNIT_FILE,
    WireGuardSupport,
)
from overweave.remote.facts.installed.tunnel_files import InterfaceConfig
from overweave.remote.steps import (
    ClosePorts,
    ConnectTunnel,
    InstallPackages,
    InstallTunnel,
    LeaveSwarm,
    Plan,
    ProvePairs,
    RemovePackages,
    RemoveTunnel,
    ReplaceTunnelKeys,
    RestartEngine,
    Stage,
    Step,
    make_plan,
)

from .connections import (
    TunnelTopology,
    add_recorded_survey,
    list_unnamed_peers,
    plan_tunnel_topology,
    require_all_peers_named,
)

INSTALL_REASON = "the whole overlay goes through it"
USER_SPACE_WARNING = "it runs in user space (wireguard-go), which is many times slower than in a kernel"
REMOVAL_REASON = "the deployment created it"


def plan_tunnel_install(facts: FleetFacts) -> Plan:
    """Plan to install or repair whatever the fleet's tunnel lacks; empty for a fleet without a tunnel."""
    phases = (install_packages, install_tunnels, connect_tunnels)
    return make_plan_of(phases, TunnelDeployment(facts)) if facts.fleet.tunnel else Plan()


@frozen
class TunnelDeployment:
    """The input for planning the WireGuard tunnel: the hosts' facts, and the peers, addresses and files
    derived from them."""

    facts: FleetFacts

    @cached_property
    def connections(self) -> TunnelTopology:
        """The wanted peers and relays of all hosts."""
        return plan_tunnel_topology(self.facts)

    @cached_property
    def _tunnel_addresses(self) -> Mapping[str, IPv4Interface]:
        return assign_tunnel_addresses(self.facts.fleet, self.facts.hosts)

    @cached_property
    def advertise(self) -> Mapping[str, Advertise]:
        """The address and interface that each host advertises to the others."""
        return choose_advertise_addresses(self.facts)[0]

    def render_host_files(self, name: str) -> dict[str, str]:
        """Return the wanted text of a host's tunnel files, by path."""
        tunnel = self.facts.fleet.tunnel
        assert tunnel is not None
        settings = InterfaceConfig(
            tunnel.port,
            self._tunnel_addresses[name],
            self.advertise[name].mtu,
            name in self.connections.relays,
            self.advertise[name].address if name in tunnel.keeping else "",
        )
        return render_tunnel_files(settings)


def render_tunnel_files(settings: InterfaceConfig) -> dict[str, str]:
    """Return the text of the tunnel's scripts, configuration and units, by path."""
    return {
        SCRIPT: read_bundled_script("network/tunnel/tunnel.sh"),
        GUARD: render_guard_script(),
        ROUTES_SCRIPT: read_bundled_script("network/tunnel/tunnel-routes.sh"),
        CONFIG: settings.text(),
        UNIT_FILE: render_template("network/tunnel/tunnel.service.j2", script=SCRIPT),
        GUARD_UNIT_FILE: render_template("network/tunnel/tunnel-guard-first.service.j2", guard=GUARD),
    }


def list_missing_tunnel_packages(tools: WireGuardSupport) -> tuple[str, ...]:
    lacks = {
        "wireguard-tools": not tools.wg,
        "wireguard-go": not tools.kernel and not tools.program,
        "nftables": not tools.nft,
    }
    return tuple(package for package, missing in lacks.items() if missing)


def install_packages(deployment: TunnelDeployment) -> Stage:
    """Plan to install the WireGuard and nftables packages where they are missing."""
    steps = []
    for name, tunnel in get_tunnels_by_host(deployment.facts).items():
        if packages := list_missing_tunnel_packages(tools := tunnel.tools):
            why = "the tunnel needs it" if tools.kernel or tools.program else "its kernel has no WireGuard"
            steps.append(InstallPackages(name, why, deployment.facts.hosts[name].package_manager, packages))
    return Stage("packages", tuple(steps))


def install_tunnels(deployment: TunnelDeployment) -> Stage:
    """Plan to install or repair each host's WireGuard key and unit, which starts before Docker."""
    steps = []
    for name in deployment.facts.fleet.names:
        host = deployment.facts.hosts[name]
        tunnel, files = host.tunnel, deployment.render_host_files(name)
        if not tunnel.files:
            why = f"{INSTALL_REASON}; {USER_SPACE_WARNING}" if is_userspace_tunnel(host) else INSTALL_REASON
        elif not are_as_wanted(tunnel.files, files):
            why = "it differs from what is wanted"
        elif not tunnel.enabled:
            why = "it is disabled"
        elif not is_tunnel_up(host):
            why = "it is down"
        elif (link := host.interfaces.named(INTERFACE)) and link.mtu != deployment.advertise[name].mtu:
            why = f"its MTU is {link.mtu}"
        elif tunnel.unguarded:
            why = "its guard is not whole"
        elif tunnel.stops_relaying:
            why = "it does not relay"
        elif tunnel.detour and not tunnel.detour.blocking_rule:
            why = "routes lead past it"
        else:
            continue
        steps.append(InstallTunnel(name, why, files, tunnel.files))
    return Stage("tunnels", tuple(steps))


def connect_tunnels(deployment: TunnelDeployment) -> Stage:
    """Plan to exchange the hosts' WireGuard public keys, and to make their first handshakes."""
    facts, wanted = deployment.facts, deployment.connections
    hosts = get_tunnels_by_host(facts)
    if all(
        t.matches_peer_config and set(t.entries) == set(wanted.entries[name]) for name, t in hosts.items()
    ):
        return Stage("connections", ())
    new = [name for name, tunnel in hosts.items() if not tunnel.entries]
    why = "they don't know each other yet" if new else "some of them don't reach each other"
    previous = {name: tunnel.peers for name, tunnel in hosts.items()}
    return Stage(
        "connections", (ConnectTunnel("", why, wanted.entries, previous, wanted.relay_descriptions),)
    )


def list_overlay_ports(facts: FleetFacts) -> tuple[str, ...]:
    """List all ports of the overlay, in the form ``udp/4789``."""
    ports = (get_vxlan_udp_port(facts), *sorted({need.port for need in list_required_ports(facts)}))
    return tuple(f"{port.protocol}/{port.number}" for port in ports)


def plan_closing_outer_ports(facts: FleetFacts) -> Plan:
    """Plan to close the overlay's ports outside the tunnel.

    This comes last: a running overlay that moves into the tunnel needs them until then.
    """
    if not facts.fleet.tunnel:
        return Plan()
    wanted = list_overlay_ports(facts)
    steps = tuple(
        ClosePorts(name, "nobody else may send into the overlay", wanted, closed)
        for name in facts.fleet.names
        if (closed := facts.hosts[name].tunnel.closed) != wanted
    )
    return make_plan(Stage("ports", steps))


def plan_unused_tunnel_removal(facts: FleetFacts, teardown: Plan) -> Plan:
    """Plan to remove the WireGuard tunnel from all hosts, if nothing needs it after the plan ``teardown``.

    The result is empty if another routed network remains, or if an engine remains in a swarm or cluster
    store that relies on tunnel addresses.
    """
    tunnel, network = facts.fleet.tunnel, facts.fleet.network.name
    if any(serves_other_network(host, network) for host in facts.hosts.values()):
        return Plan()
    if tunnel and tunnel.keeping.issuperset(facts.fleet.names) and not list_unnamed_peers(facts):
        return plan_tunnel_removal(facts, facts.fleet.names)
    leaving = {step.host for step in teardown.steps if isinstance(step, LeaveSwarm | RestartEngine)}
    staying = (facts.hosts[name] for name in facts.fleet.names if name not in leaving)
    if any(host.uses_store or host.member.there for host in staying):
        return Plan()
    return plan_tunnel_removal(facts, facts.fleet.names)


def plan_tunnel_peer_removal(facts: FleetFacts, address: str) -> Plan:
    """Plan to remove, from all hosts, the peer that has or had this address in the overlay.

    If it was a relay, another host takes over. Raises `Refused` if none can.
    """
    tunnels = get_tunnels_by_host(facts)
    removed_entries = {
        entry for tunnel in tunnels.values() for entry in tunnel.entries if entry.advertised[0] == address
    }
    if not removed_entries:
        return Plan()
    deployment = TunnelDeployment(add_recorded_survey(facts))
    wanted = deployment.connections
    for a, b in wanted.cut_off[:1]:
        raise Refused(
            f"{a} reaches {b} only through {next(iter(removed_entries)).host}",
            hint="add a host that both reach; or let a router forward a port to one of them, name it in the "
            "inventory as `endpoint: HOST:PORT`, and run `overweave deploy-overlay`",
        )
    entries = {name: tuple(e for e in wanted.entries[name] if e not in removed_entries) for name in tunnels}
    previous = {name: tunnel.peers for name, tunnel in tunnels.items()}
    connect = ConnectTunnel("", "a host leaves", entries, previous, wanted.relay_descriptions)
    return make_plan(install_tunnels(deployment), Stage("connections", (connect,)))


def plan_host_leaving_tunnel(facts: FleetFacts, name: str, address: str) -> Plan:
    """Plan to remove the host ``name`` from the other hosts' WireGuard peers, and then to uninstall its
    tunnel. ``address`` is the address by which the overlay knows the host.

    Apply this after the host has left the overlay. Raises like `plan_tunnel_peer_removal`.
    """
    others = tuple(host for host in facts.fleet.hosts if host.name != name)
    peer_removal = plan_tunnel_peer_removal(facts.with_fleet(replace(facts.fleet, hosts=others)), address)
    return Plan(peer_removal.stages + plan_tunnel_removal(facts, (name,)).stages)


def plan_tunnel_removal(facts: FleetFacts, names: Collection[str]) -> Plan:
    """Plan to remove the tunnel from the named hosts, with the packages that were installed for it."""
    steps: list[Step] = []
    for name in names:
        tunnel = facts.hosts[name].tunnel
        if tunnel.files or tunnel.enabled or tunnel.running or tunnel.peers:
            steps.append(RemoveTunnel(name, REMOVAL_REASON))
        if tunnel.packages:
            manager = facts.hosts[name].package_manager
            steps.append(RemovePackages(name, "the tunnel needed it", manager, tunnel.packages))
    return make_plan(Stage("tunnels", tuple(steps)))


def plan_tunnel_key_rotation(facts: FleetFacts) -> Plan:
    """Plan new WireGuard keys for all hosts; empty if no host has a tunnel.

    Raises `Refused` unless all hosts of the tunnel were named and reach each other: a host that misses a new
    key is cut off.
    """
    tunnels = get_tunnels_by_host(facts)
    if not any(tunnel.settings for tunnel in tunnels.values()):
        return Plan()
    require_all_peers_named(facts)
    raise_refusals(
        [
            Refused(
                "its tunnel does not reach all of its peers", host=name, hint="`overweave doctor` says why"
            )
            for name, tunnel in tunnels.items()
            if not is_tunnel_up(facts.hosts[name]) or tunnel.session_count < len(tunnel.entries)
        ]
    )
    keys, peers = {n: t.key for n, t in tunnels.items()}, {n: t.peers for n, t in tunnels.items()}
    return make_plan(
        Stage("keys", (ReplaceTunnelKeys("", "it was asked for", keys, peers),), guarded=True),
        Stage("proof", (ProvePairs("", "if one is red, all hosts get their keys back", facts.fleet.names),)),
    )
