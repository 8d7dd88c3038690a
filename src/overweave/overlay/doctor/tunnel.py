"""Is the encrypted tunnel whole: up on every host, with all peers, and with the overlay inside?"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.core.findings import Finding, Outage, error, warning
from overweave.core.printable import one_line
from overweave.overlay.tunnel.connections import has_moved
from overweave.overlay.tunnel.interface import is_up
from overweave.overlay.tunnel.move import unrouted
from overweave.overlay.tunnel.phases import files_for
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.live import Live
from overweave.remote.facts.tunnel import GUARD, GUARD_UNIT, INTERFACE, UNIT, TunnelFacts
from overweave.remote.facts.tunnel_detour import LOWEST, Detour
from overweave.remote.steps import InstallTunnel, some

from .fault import Fault
from .places import Places

DEPLOY, REPAIR = "`fab deploy-overlay`", "`fab repair` starts the tunnel again"
CUT_OFF = "no packet of the overlay passes between them"
LEAKS = "a wrong rule or route may send the overlay in clear"
GUARD_PARTS = {
    "table": "its rules in `nft list table inet overweave`",
    "policies": "its policies in `ip xfrm policy`",
    "watcher": "overweave-guard.service, which restores it",
    "boot": f"{GUARD_UNIT}, which writes it before the engine starts",
}


def interfaces(live: Live, places: Places) -> Iterator[Fault]:
    """Tunnels that don't run as their files say."""
    if not live.fleet.tunnel:
        return
    for name in live.fleet.names:
        host = live.facts.hosts[name]
        if not host.tunnel.settings:
            seen, matters = "it has no tunnel", "the overlay is to be encrypted"
            yield Fault(error("tunnel.missing", seen, matters=matters, fix=DEPLOY, host=name))
            continue
        files = files_for(host.tunnel.settings)
        for one in (*_unlike_files(host), *_unguarded(host)):
            yield Fault(one, (InstallTunnel(name, one.seen, files, host.tunnel.files),))
        if is_up(host) and host.tunnel.detour and host.tunnel.detour.immovable:
            yield Fault(_misrouted(host, host.tunnel.detour))


def _is_of_version_1(tunnel: TunnelFacts) -> bool:
    """Whether its guard lacks the chain for packets that leave."""
    return "no_leak" not in tunnel.files.get(GUARD, "")


def _unguarded(host: HostFacts) -> Iterator[Finding]:
    tunnel = host.tunnel
    if _is_of_version_1(tunnel):
        seen = "its guard is of an earlier version, which only closes the overlay's ports"
        yield warning("tunnel.guard", seen, matters=LEAKS, fix="`fab repair` replaces it", host=host.name)
        lacks = [part for part in tunnel.unguarded if part == "table" and tunnel.closed]
    else:
        lacks = [part for part in GUARD_PARTS if part in tunnel.unguarded]
    if "table" in lacks:
        # A watcher that can't write the table comes and goes, and a fault that changes is not reported.
        lacks = [part for part in lacks if part != "watcher"]
    if lacks:
        seen = f"its guard lacks {', '.join(GUARD_PARTS[part] for part in lacks)}"
        fix = "`fab repair` writes the guard again"
        if not tunnel.tools.nft:
            fix = f"{DEPLOY} installs nftables"
        if "table" in lacks:
            matters = f"other machines reach the overlay's ports, and {LEAKS}"
            yield error("tunnel.guard", seen, matters=matters, fix=fix, host=host.name)
        else:
            yield warning("tunnel.guard", seen, matters=LEAKS, fix=fix, host=host.name)


def _misrouted(host: HostFacts, detour: Detour) -> Finding:
    matters = "its guard drops these packets, so it is cut off"
    if {"table", "policies"} <= set(host.tunnel.unguarded) or _is_of_version_1(host.tunnel):
        matters = "its packets may leave in clear"
    fix = "`fab repair` writes the tunnel's rules and routes again, before the others"
    if rule := detour.immovable:
        fix = (
            f"`ip rule delete priority {rule.priority} {rule.words}`; if you need that rule, add it again "
            f"with a priority above {LOWEST}, also in the settings of whatever has added it"
        )
    return error("tunnel.routes", str(detour), matters=matters, fix=fix, host=host.name)


def _unlike_files(host: HostFacts) -> Iterator[Finding]:
    tunnel, name = host.tunnel, host.name
    if not is_up(host):
        fix = f"{REPAIR}; `journalctl -u {UNIT}` says why it stopped"
        yield error("tunnel.down", "its tunnel is down", matters="it is cut off", fix=fix, host=name)
        return
    assert tunnel.settings
    assert tunnel.running
    if not tunnel.enabled:
        matters = "it is cut off after its next boot"
        yield warning("tunnel.boot", f"{UNIT} is disabled", matters=matters, fix=REPAIR, host=name)
    if tunnel.lacking:
        seen = f"its tunnel lacks {some(one_line(entry.host, 60) for entry in tunnel.lacking)}"
        yield error("tunnel.peer", seen, matters=CUT_OFF, fix=REPAIR, host=name)
    if unknown := {peer.key for peer in tunnel.running.peers} - {entry.key for entry in tunnel.entries}:
        seen = f"its tunnel accepts keys of no host of the fleet: {one_line(some(sorted(unknown)), 200)}"
        finding = error("tunnel.peer", seen, matters="they reach the overlay's ports", fix=REPAIR, host=name)
        yield replace(finding, breaks=Outage(0))
    if (link := host.interfaces.named(INTERFACE)) and link.mtu != tunnel.settings.mtu:
        seen = f"{INTERFACE} has the MTU {link.mtu}, and should have {tunnel.settings.mtu}"
        yield error("tunnel.mtu", seen, matters="large packets are split or lost", fix=REPAIR, host=name)
    detour = tunnel.detour or (Detour() if tunnel.routes.whole and not tunnel.routed else None)
    if detour and not detour.immovable:
        yield _misrouted(host, detour)
    if tunnel.stops_relaying:
        seen = f"it relays for other hosts, but {' and '.join(tunnel.stops_relaying)}"
        matters = "hosts that reach each other only through it may be cut off"
        yield error("tunnel.relay", seen, matters=matters, fix=REPAIR, host=name)


def routes(live: Live, places: Places) -> list[Fault]:
    """Hosts that have a tunnel, and have not moved into it."""
    seen, matters = "its overlay bypasses the tunnel", "its packets leave in clear"
    return [
        Fault(replace(error("tunnel.routes", seen, matters=matters, fix=DEPLOY, host=name), breaks=Outage(0)))
        for name in unrouted(live.facts)
        if (tunnel := live.facts.hosts[name].tunnel).settings and not tunnel.routes.whole
    ]


def peers(live: Live, places: Places) -> list[Fault]:
    """What hosts whose tunnels are up know of each other."""
    up = [host for name in live.fleet.names if is_up(host := live.facts.hosts[name]) and host.tunnel.settings]
    return [Fault(finding) for host in up for finding in _of_peers(host, up)]


def _of_peers(host: HostFacts, up: list[HostFacts]) -> Iterator[Finding]:
    tunnel = host.tunnel
    assert tunnel.running
    by_address = {address: entry for entry in tunnel.entries for address in entry.allowed}
    running = {peer.key: peer for peer in tunnel.running.peers}
    unknown = []
    for other in up:
        assert other.tunnel.settings
        address = str(other.tunnel.settings.address.ip)
        entry = by_address.get(address)
        if other is host or (entry and entry.allowed[0] != address):
            continue
        if entry is None or entry.key != other.tunnel.key:
            unknown.append(other.name)
        elif peer := running.get(entry.key):
            if not tunnel.answers(peer) and entry.begins:
                yield _silent(host, other, one_line(peer.endpoint or entry.endpoint, 100))
            elif tunnel.answers(peer) and has_moved(other, entry.endpoint, peer.endpoint):
                seen = one_line(f"{other.name} has moved from {entry.endpoint} to {peer.endpoint}")
                matters = "the tunnel has followed it, but tries the old address after a boot"
                yield warning("tunnel.endpoint", seen, matters=matters, fix=DEPLOY, host=host.name)
    if unknown:
        seen = f"its tunnel does not know the key of {some(unknown)}"
        yield error("tunnel.peer", seen, matters=CUT_OFF, fix=DEPLOY, host=host.name).about(unknown)


def _silent(host: HostFacts, other: HostFacts, endpoint: str) -> Finding:
    seen = f"no handshake with {other.name} at {endpoint} in the last three minutes"
    fix = f"let firewalls pass UDP to {endpoint}; {DEPLOY} looks for another path"
    return error("tunnel.handshake", seen, matters=CUT_OFF, fix=fix, host=host.name).about([other.name])
