"""The phases that put an encrypted tunnel between the hosts, replace its keys, and remove it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import cached_property
from ipaddress import IPv4Interface

from overweave.core.errors import Refused, refuse
from overweave.core.frozen import frozen
from overweave.core.render import render, script
from overweave.overlay.addresses import Advertise, addresses
from overweave.overlay.interface.lookup import (
    serves_other_network,
)
from overweave.overlay.phases import make_plan_of
from overweave.overlay.preflight.needed_ports import needs, vxlan_udp_port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.tunnel import (
    CONFIG,
    GUARD,
    GUARD_UNIT_FILE,
    INTERFACE,
    ROUTER,
    SCRIPT,
    UNIT_FILE,
    Tools,
)
from overweave.remote.facts.tunnel_files import Settings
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

from .connections import Connections, as_reached_before, connections, refuse_part, unnamed_peers
from .interface import in_user_space, is_up, tunnel_interfaces, tunnels_of

WHY = "the whole overlay goes through it"
USER_SPACE = "it runs in user space (wireguard-go), which is many times slower than in a kernel"
MADE = "the deployment created it"


def install(facts: FleetFacts) -> Plan:
    """The plan of what the tunnel of a fleet lacks; empty for a fleet without one."""
    phases = (install_packages, install_tunnels, connect_tunnels)
    return make_plan_of(phases, Deployment(facts)) if facts.fleet.tunnel else Plan()


@frozen
class Deployment:
    """The facts of all hosts, and what follows from them for the whole tunnel."""

    facts: FleetFacts

    @cached_property
    def connections(self) -> Connections:
        return connections(self.facts)

    @cached_property
    def _interfaces(self) -> Mapping[str, IPv4Interface]:
        return tunnel_interfaces(self.facts.fleet, self.facts.hosts)

    @cached_property
    def advertise(self) -> Mapping[str, Advertise]:
        return addresses(self.facts)[0]

    def files(self, name: str) -> dict[str, str]:
        """The text of the files on a host, by path."""
        tunnel = self.facts.fleet.tunnel
        assert tunnel is not None
        settings = Settings(
            tunnel.port,
            self._interfaces[name],
            self.advertise[name].mtu,
            name in self.connections.relays,
            self.advertise[name].address if name in tunnel.keeping else "",
        )
        return files_for(settings)


def files_for(settings: Settings) -> dict[str, str]:
    """The text of the files of a tunnel, by path."""
    return {
        SCRIPT: script("tunnel.sh"),
        GUARD: script("tunnel-guard.sh"),
        ROUTER: script("tunnel-routes.sh"),
        CONFIG: settings.text(),
        UNIT_FILE: render("tunnel.service.j2", script=SCRIPT),
        GUARD_UNIT_FILE: render("tunnel-guard-first.service.j2", guard=GUARD),
    }


def missing_packages(tools: Tools) -> tuple[str, ...]:
    """The packages that a host needs for a tunnel, and lacks."""
    lacks = {
        "wireguard-tools": not tools.wg,
        "wireguard-go": not tools.kernel and not tools.program,
        "nftables": not tools.nft,
    }
    return tuple(package for package, missing in lacks.items() if missing)


def install_packages(deployment: Deployment) -> Stage:
    """Install WireGuard where it is missing."""
    steps = []
    for name, tunnel in tunnels_of(deployment.facts).items():
        if packages := missing_packages(tools := tunnel.tools):
            why = "the tunnel needs it" if tools.kernel or tools.program else "its kernel has no WireGuard"
            steps.append(InstallPackages(name, why, deployment.facts.hosts[name].package_manager, packages))
    return Stage("packages", tuple(steps))


def install_tunnels(deployment: Deployment) -> Stage:
    """Install the unit that starts the tunnel before the engine, and let each host make its key."""
    steps = []
    for name in deployment.facts.fleet.names:
        host = deployment.facts.hosts[name]
        tunnel, files = host.tunnel, deployment.files(name)
        if not tunnel.files:
            why = f"{WHY}; {USER_SPACE}" if in_user_space(host) else WHY
        elif tunnel.files != files:
            why = "it differs from what is wanted"
        elif not tunnel.enabled:
            why = "it is disabled"
        elif not is_up(host):
            why = "it is down"
        elif (link := host.interfaces.named(INTERFACE)) and link.mtu != deployment.advertise[name].mtu:
            why = f"its MTU is {link.mtu}"
        elif tunnel.unguarded:
            why = "its guard is not whole"
        elif tunnel.stops_relaying:
            why = "it does not relay"
        elif tunnel.detour and not tunnel.detour.immovable:
            why = "routes lead past it"
        else:
            continue
        steps.append(InstallTunnel(name, why, files, tunnel.files))
    return Stage("tunnels", tuple(steps))


def connect_tunnels(deployment: Deployment) -> Stage:
    """Let the hosts exchange their public keys, and make their first handshakes."""
    facts, wanted = deployment.facts, deployment.connections
    hosts = tunnels_of(facts)
    if all(t.follows_entries and set(t.entries) == set(wanted.entries[name]) for name, t in hosts.items()):
        return Stage("connections", ())
    new = [name for name, tunnel in hosts.items() if not tunnel.entries]
    why = "they don't know each other yet" if new else "some of them don't reach each other"
    previous = {name: tunnel.peers for name, tunnel in hosts.items()}
    return Stage("connections", (ConnectTunnel("", why, wanted.entries, previous, wanted.detours),))


def overlay_ports(facts: FleetFacts) -> tuple[str, ...]:
    """All ports of the overlay, as in ``udp/4789``."""
    ports = (vxlan_udp_port(facts), *sorted({need.port for need in needs(facts)}))
    return tuple(f"{port.protocol}/{port.number}" for port in ports)


def close_ports(facts: FleetFacts) -> Plan:
    """The plan that closes the overlay's ports outside of the tunnel. It comes last: a running overlay that
    moves into the tunnel needs them until then."""
    if not facts.fleet.tunnel:
        return Plan()
    wanted = overlay_ports(facts)
    steps = tuple(
        ClosePorts(name, "nobody else may send into the overlay", wanted, closed)
        for name in facts.fleet.names
        if (closed := facts.hosts[name].tunnel.closed) != wanted
    )
    return make_plan(Stage("ports", steps))


def remove_unused(facts: FleetFacts, teardown: Plan) -> Plan:
    """The plan that removes the tunnel from all hosts after a teardown; empty if an engine stays in a swarm
    or a cluster store that knows it by its address in there."""
    tunnel, network = facts.fleet.tunnel, facts.fleet.network.name
    if any(serves_other_network(host, network) for host in facts.hosts.values()):
        return Plan()
    if tunnel and tunnel.keeping.issuperset(facts.fleet.names) and not unnamed_peers(facts):
        return remove(facts, facts.fleet.names)
    leaving = {step.host for step in teardown.steps if isinstance(step, LeaveSwarm | RestartEngine)}
    staying = (facts.hosts[name] for name in facts.fleet.names if name not in leaving)
    if any(host.uses_store or host.member.there for host in staying):
        return Plan()
    return remove(facts, facts.fleet.names)


def forget(facts: FleetFacts, address: str) -> Plan:
    """The plan that lets all hosts forget the one that has, or had, this address in the overlay. Another host
    takes over as a relay. Raises `Refused` if there is none that could."""
    known = tunnels_of(facts)
    gone = {entry for tunnel in known.values() for entry in tunnel.entries if entry.advertised[0] == address}
    if not gone:
        return Plan()
    deployment = Deployment(as_reached_before(facts))
    wanted = deployment.connections
    for a, b in wanted.cut_off[:1]:
        raise Refused(
            f"{a} reaches {b} only through {next(iter(gone)).host}",
            hint="add a host that both reach; or let a router forward a port to one of them, name it in the "
            "inventory as `endpoint: HOST:PORT`, and run `fab deploy-overlay`",
        )
    entries = {name: tuple(e for e in wanted.entries[name] if e not in gone) for name in known}
    previous = {name: tunnel.peers for name, tunnel in known.items()}
    connect = ConnectTunnel("", "a host leaves", entries, previous, wanted.detours)
    return make_plan(install_tunnels(deployment), Stage("connections", (connect,)))


def leave(facts: FleetFacts, name: str, address: str) -> Plan:
    """The plan that lets the others forget a host that leaves, and then removes its tunnel. It comes after
    everything else. Raises like `forget`."""
    others = tuple(host for host in facts.fleet.hosts if host.name != name)
    forgotten = forget(facts.with_fleet(replace(facts.fleet, hosts=others)), address)
    return Plan(forgotten.stages + remove(facts, (name,)).stages)


def remove(facts: FleetFacts, names: Collection[str]) -> Plan:
    """The plan that removes the tunnel from some hosts, with the packages that came with it."""
    steps: list[Step] = []
    for name in names:
        tunnel = facts.hosts[name].tunnel
        if tunnel.files or tunnel.enabled or tunnel.running or tunnel.peers:
            steps.append(RemoveTunnel(name, MADE))
        if tunnel.packages:
            manager = facts.hosts[name].package_manager
            steps.append(RemovePackages(name, "the tunnel needed it", manager, tunnel.packages))
    return make_plan(Stage("tunnels", tuple(steps)))


def replace_keys(facts: FleetFacts) -> Plan:
    """The plan that gives all hosts new keys; empty if no host has a tunnel. Raises `Refused` unless all its
    hosts were named, and answer each other: whoever misses a new key is cut off."""
    tunnels = tunnels_of(facts)
    if not any(tunnel.settings for tunnel in tunnels.values()):
        return Plan()
    refuse_part(facts)
    refuse(
        [
            Refused("its tunnel does not reach all of its peers", host=name, hint="`fab doctor` says why")
            for name, tunnel in tunnels.items()
            if not is_up(facts.hosts[name]) or tunnel.answering < len(tunnel.entries)
        ]
    )
    keys, peers = {n: t.key for n, t in tunnels.items()}, {n: t.peers for n, t in tunnels.items()}
    return make_plan(
        Stage("keys", (ReplaceTunnelKeys("", "it was asked for", keys, peers),), guarded=True),
        Stage("proof", (ProvePairs("", "if one is red, all hosts get their keys back", facts.fleet.names),)),
    )
