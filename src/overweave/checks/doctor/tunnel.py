"""Checks that the encrypted tunnel is up on every host, has all peers, and carries the overlay."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.core.findings import Finding, Outage, error, warning
from overweave.core.printable import to_safe_line
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.network.tunnel.connections import has_endpoint_moved
from overweave.network.tunnel.move import list_unrouted_hosts
from overweave.network.tunnel.phases import render_tunnel_files
from overweave.network.underlay.tunnel_interface import is_tunnel_up
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.tunnel import GUARD, GUARD_UNIT, INTERFACE, UNIT, TunnelFacts
from overweave.remote.facts.installed.tunnel_detour import MIN_RULE_PRIORITY, TunnelBypass
from overweave.remote.facts.live import Live
from overweave.remote.steps import InstallTunnel, abbreviate_names

DEPLOY_COMMAND, REPAIR_HINT = "`overweave deploy-overlay`", "`overweave repair` starts the tunnel again"
CUT_OFF_IMPACT = "no packet of the overlay passes between them"
LEAK_IMPACT = "a wrong rule or route may send the overlay in clear"
GUARD_PARTS = {
    "table": "its rules in `nft list table inet overweave`",
    "policies": "its policies in `ip xfrm policy`",
    "watcher": "overweave-guard.service, which restores it",
    "boot": f"{GUARD_UNIT}, which writes it before the engine starts",
}


def check_tunnel_interfaces(live: Live, places: Places) -> Iterator[Fault]:
    """Report tunnels that are missing, or that don't run as their configuration files say."""
    if not live.fleet.tunnel:
        return
    for name in live.fleet.names:
        host = live.facts.hosts[name]
        if not host.tunnel.settings:
            message, matters = "it has no tunnel", "the overlay is to be encrypted"
            yield Fault(error("tunnel.missing", message, matters=matters, fix=DEPLOY_COMMAND, host=name))
            continue
        files = render_tunnel_files(host.tunnel.settings)
        for finding in (*_check_tunnel_matches_config(host), *_check_guard(host)):
            # A unit that keeps restarting lacks other parts in each pass.
            step = InstallTunnel(name, finding.seen, files, host.tunnel.files)
            yield Fault(finding, (step,), subject=f"{finding.severity} of {UNIT}")
        if is_tunnel_up(host) and host.tunnel.detour and host.tunnel.detour.blocking_rule:
            yield Fault(_make_detour_finding(host, host.tunnel.detour))


def _has_version_1_guard(tunnel: TunnelFacts) -> bool:
    """Return whether the firewall rules that keep traffic inside the tunnel are of the old version, which
    lacks the chain for outgoing packets."""
    return "no_leak" not in tunnel.files.get(GUARD, "")


def _check_guard(host: HostFacts) -> Iterator[Finding]:
    """Report outdated or missing parts of the guard, which blocks overlay traffic outside the tunnel."""
    tunnel = host.tunnel
    if _has_version_1_guard(tunnel):
        message = "its guard is of an earlier version, which only closes the overlay's ports"
        yield warning(
            "tunnel.guard", message, matters=LEAK_IMPACT, fix="`overweave repair` replaces it", host=host.name
        )
        missing_parts = [part for part in tunnel.unguarded if part == "table" and tunnel.closed]
    else:
        missing_parts = [part for part in GUARD_PARTS if part in tunnel.unguarded]
    if missing_parts:
        message = f"its guard lacks {', '.join(GUARD_PARTS[part] for part in missing_parts)}"
        fix = "`overweave repair` writes the guard again"
        if not tunnel.tools.nft:
            fix = f"{DEPLOY_COMMAND} installs nftables"
        if "table" in missing_parts:
            matters = f"other machines reach the overlay's ports, and {LEAK_IMPACT}"
            yield error("tunnel.guard", message, matters=matters, fix=fix, host=host.name)
        else:
            yield warning("tunnel.guard", message, matters=LEAK_IMPACT, fix=fix, host=host.name)


def _make_detour_finding(host: HostFacts, detour: TunnelBypass) -> Finding:
    """Return the error for a rule or route that leads the overlay's packets past the tunnel."""
    matters = "its guard drops these packets, so it is cut off"
    if {"table", "policies"} <= set(host.tunnel.unguarded) or _has_version_1_guard(host.tunnel):
        matters = "its packets may leave in clear"
    fix = "`overweave repair` writes the tunnel's rules and routes again, before the others"
    if rule := detour.blocking_rule:
        fix = (
            f"`ip rule delete priority {rule.priority} {rule.words}`; if you need that rule, add it again "
            f"with a priority above {MIN_RULE_PRIORITY}, also in the settings of whatever has added it"
        )
    return error("tunnel.routes", str(detour), matters=matters, fix=fix, host=host.name)


def _check_tunnel_matches_config(host: HostFacts) -> Iterator[Finding]:
    """Report how a host's WireGuard tunnel differs from its configuration: state, peers, MTU, routes and
    relaying."""
    tunnel, name = host.tunnel, host.name
    if not is_tunnel_up(host):
        fix = f"{REPAIR_HINT}; `journalctl -u {UNIT}` says why it stopped"
        yield error("tunnel.down", "its tunnel is down", matters="it is cut off", fix=fix, host=name)
        return
    assert tunnel.settings
    assert tunnel.running
    if not tunnel.enabled:
        matters = "it is cut off after its next boot"
        yield warning("tunnel.boot", f"{UNIT} is disabled", matters=matters, fix=REPAIR_HINT, host=name)
    if tunnel.unapplied_peers:
        message = (
            "its tunnel lacks "
            f"{abbreviate_names(to_safe_line(entry.host, 60) for entry in tunnel.unapplied_peers)}"
        )
        yield error("tunnel.peer", message, matters=CUT_OFF_IMPACT, fix=REPAIR_HINT, host=name)
    if unknown := {peer.key for peer in tunnel.running.peers} - {entry.key for entry in tunnel.entries}:
        message = (
            "its tunnel accepts keys of no host of the fleet: "
            f"{to_safe_line(abbreviate_names(sorted(unknown)), 200)}"
        )
        finding = error(
            "tunnel.peer", message, matters="they reach the overlay's ports", fix=REPAIR_HINT, host=name
        )
        yield replace(finding, breaks=Outage(0))
    if (link := host.interfaces.named(INTERFACE)) and link.mtu != tunnel.settings.mtu:
        message = f"{INTERFACE} has the MTU {link.mtu}, and should have {tunnel.settings.mtu}"
        yield error(
            "tunnel.mtu", message, matters="large packets are split or lost", fix=REPAIR_HINT, host=name
        )
    detour = tunnel.detour or (
        TunnelBypass() if tunnel.routes.covers_all_hosts and not tunnel.routed else None
    )
    if detour and not detour.blocking_rule:
        yield _make_detour_finding(host, detour)
    if tunnel.stops_relaying:
        message = f"it relays for other hosts, but {' and '.join(tunnel.stops_relaying)}"
        matters = "hosts that reach each other only through it may be cut off"
        yield error("tunnel.relay", message, matters=matters, fix=REPAIR_HINT, host=name)


def check_tunnel_routes(live: Live, places: Places) -> list[Fault]:
    """Report hosts that have a WireGuard tunnel, but still route overlay traffic outside it, unencrypted."""
    message, matters = "its overlay bypasses the tunnel", "its packets leave in clear"
    return [
        Fault(
            replace(
                error("tunnel.routes", message, matters=matters, fix=DEPLOY_COMMAND, host=name),
                breaks=Outage(0),
            )
        )
        for name in list_unrouted_hosts(live.facts)
        if (tunnel := live.facts.hosts[name].tunnel).settings and not tunnel.routes.covers_all_hosts
    ]


def check_tunnel_peers(live: Live, places: Places) -> list[Fault]:
    """Report unknown keys, missing handshakes and moved endpoints between the hosts whose tunnels are up."""
    up_hosts = [
        host
        for name in live.fleet.names
        if is_tunnel_up(host := live.facts.hosts[name]) and host.tunnel.settings
    ]
    return [Fault(finding) for host in up_hosts for finding in _check_host_peers(host, up_hosts)]


def _check_host_peers(host: HostFacts, up_hosts: list[HostFacts]) -> Iterator[Finding]:
    """Report unknown keys, missing handshakes and changed endpoints among one host's WireGuard peers.
    ``up_hosts`` are the hosts whose tunnels are up."""
    tunnel = host.tunnel
    assert tunnel.running
    by_address = {address: entry for entry in tunnel.entries for address in entry.allowed}
    running = {peer.key: peer for peer in tunnel.running.peers}
    unknown = []
    for other in up_hosts:
        assert other.tunnel.settings
        address = str(other.tunnel.settings.address.ip)
        entry = by_address.get(address)
        if other is host or (entry and entry.allowed[0] != address):
            continue
        if entry is None or entry.key != other.tunnel.key:
            unknown.append(other.name)
        elif peer := running.get(entry.key):
            if not tunnel.has_session(peer) and entry.begins:
                yield _make_no_handshake_finding(
                    host, other, to_safe_line(peer.endpoint or entry.endpoint, 100)
                )
            elif tunnel.has_session(peer) and has_endpoint_moved(other, entry.endpoint, peer.endpoint):
                message = to_safe_line(f"{other.name} has moved from {entry.endpoint} to {peer.endpoint}")
                matters = "the tunnel has followed it, but tries the old address after a boot"
                yield warning("tunnel.endpoint", message, matters=matters, fix=DEPLOY_COMMAND, host=host.name)
    if unknown:
        message = f"its tunnel does not know the key of {abbreviate_names(unknown)}"
        yield error("tunnel.peer", message, matters=CUT_OFF_IMPACT, fix=DEPLOY_COMMAND, host=host.name).about(
            unknown
        )


def _make_no_handshake_finding(host: HostFacts, other: HostFacts, endpoint: str) -> Finding:
    message = f"no handshake with {other.name} at {endpoint} in the last three minutes"
    fix = f"let firewalls pass UDP to {endpoint}; {DEPLOY_COMMAND} looks for another path"
    return error("tunnel.handshake", message, matters=CUT_OFF_IMPACT, fix=fix, host=host.name).about(
        [other.name]
    )
