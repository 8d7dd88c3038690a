"""Orders findings from the lowest layer up, and folds those that only follow from another one. Pure.

A finding is an effect of an error if that error breaks what the finding depends on, at the same hosts. An
effect has no remedy: typed while the cause lasts, it would not help, and might restart a sound engine.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from enum import StrEnum
from types import MappingProxyType

from overweave.core.findings import Finding, Outage, Severity

OF_RULES = frozenset({"firewall.input", "firewall.output", "firewall.relay", "tunnel.firewall"})
"""The checks that find a rule which drops needed packets."""


class Layer(StrEnum):
    """From the lowest one up."""

    HOST = "host"
    ENGINE = "engine"
    ROUTE = "route"
    FIREWALL = "firewall"
    TUNNEL = "tunnel"
    CONTROL = "control plane"
    DATA = "data path"
    NAMES = "names"


CHECKS = {
    Layer.HOST: "host identity images kernel monitor move ports resources",
    Layer.ENGINE: "boot configuration engine engines journal",
    Layer.ROUTE: "addresses bgp covered flannel route pairs.path routed.path",
    Layer.FIREWALL: "firewall pairs policy tunnel.firewall",
    Layer.TUNNEL: "tunnel",
    Layer.CONTROL: "endpoints gossip nodes routed store swarm engines.store addresses.free addresses.use",
    Layer.DATA: "containers network rows vxlan pairs.loss pairs.mtu pairs.round-trip",
    Layer.NAMES: "endpoints.aliases",
}
"""The checks of each layer, by their whole name or by the part before the dot."""
OVERLAY = Outage.CONTROL | Outage.DATA
BREAKS = {
    "host.silent": Outage.HOST,
    "engines.running": OVERLAY,
    **dict.fromkeys(("addresses.source", "engine.ipv6", "swarm.family"), Outage.DATA),
    **dict.fromkeys(("flannel.file", "flannel.lease", "flannel.route"), Outage.DATA),
    "flannel.mtu": Outage.SIZE,
    "addresses.changed": Outage.PATH | OVERLAY,
    "route.peer": Outage.PATH | OVERLAY,
    "tunnel.firewall": Outage.PATH | OVERLAY,
    **dict.fromkeys(("firewall.relay", "tunnel.relay"), Outage.RELAY | Outage.PATH | OVERLAY),
    "tunnel.down": Outage.PATH | OVERLAY,
    "tunnel.handshake": Outage.MUTUAL | Outage.PATH | OVERLAY,
    "tunnel.peer": Outage.PATH | OVERLAY,
    "tunnel.routes": Outage.PATH | OVERLAY,
    "tunnel.mtu": Outage.SIZE,
    "pairs.path": OVERLAY,
    "routed.agent": Outage.CONTROL,
    "swarm.locked": Outage.MEMBER,
    "swarm.node": Outage.MEMBER,
}
"""What an error of a check breaks, unless the finding says so itself."""
FOLLOWS = {
    **dict.fromkeys(("pairs", "tunnel.handshake", "tunnel.ways"), Outage.PATH),
    "engines.running": Outage.START,
    "pairs.mtu": Outage.PATH | Outage.SIZE,
    # Without a leader, somebody has to decide whether lost hosts come back. So that is no effect of them.
    **dict.fromkeys(("swarm.leader", "store.leader"), Outage.CONTROL),
    **dict.fromkeys(("swarm.node", "nodes.missing"), Outage.CONTROL),
    # A repair joins islands although one port of the gossip is closed.
    "gossip.islands": Outage.PATH,
    **dict.fromkeys(("swarm.manager", "swarm.gossip"), Outage.HOST | Outage.CONTROL | Outage.MEMBER),
    **dict.fromkeys(("rows.neighbour", "rows.forwarding"), Outage.CONTROL | Outage.MEMBER),
}
"""The outages that make a check report something, unless the finding says so itself."""

Relays = Mapping[frozenset[str], str]
"""The host that forwards the tunnel's packets between two others."""
NO_RELAYS: Relays = MappingProxyType({})

_LAYERS = {check: layer for layer, checks in CHECKS.items() for check in checks.split()}
_PLACES = {value: place for order in (Severity, Layer) for place, value in enumerate(order)}
_NONE = Outage(0)


def layer_of(check: str) -> Layer:
    return _LAYERS.get(check) or _LAYERS.get(check.partition(".")[0], Layer.DATA)


def rank(finding: Finding) -> tuple[int, int]:
    """The key that sorts the most severe first, and of these the lowest layer."""
    return _PLACES[finding.severity], _PLACES[layer_of(finding.check)]


def breaks(finding: Finding) -> Outage:
    if finding.severity is not Severity.ERROR:
        return _NONE
    return BREAKS.get(finding.check, _NONE) if finding.breaks is None else finding.breaks


def loses_peers(finding: Finding) -> bool:
    """Whether this is an error of the control plane that a dead path between hosts would explain."""
    if finding.severity is not Severity.ERROR or layer_of(finding.check) is not Layer.CONTROL:
        return False
    return bool(_follows(finding) & (Outage.CONTROL | Outage.PATH))


def cause_of(
    outage: Outage, hosts: Sequence[str], causes: Iterable[Finding], relays: Relays = NO_RELAYS
) -> Finding | None:
    """The first of ``causes`` that explains an outage between the first of these hosts and the others. No
    hosts means: any."""
    between = {relays.get(frozenset((hosts[0], other))) for other in hosts[1:]}
    for cause in causes:
        if not breaks(cause) & outage:
            continue
        if not hosts or not cause.host:
            return cause
        own, *others = hosts_of(cause)
        if own in between and Outage.PATH in breaks(cause):
            return cause
        if Outage.RELAY in breaks(cause):
            continue
        if own in hosts and (not others or len(hosts) == 1 or {*hosts, *between}.intersection(others)):
            return cause
        if len(hosts) == 1 and hosts[0] in others and Outage.MUTUAL in breaks(cause):
            return cause
    return None


def folded(findings: Iterable[Finding], relays: Relays = NO_RELAYS) -> list[Finding]:
    """The findings in the order of `rank`, each with its effects inside."""
    ranked = sorted(findings, key=rank)
    effects: dict[Finding, list[Finding]] = {}
    causes: list[Finding] = []
    # A cause that may be an effect itself explains others only if nothing explains it.
    for finding in sorted(ranked, key=lambda one: (not breaks(one), bool(_follows(one)))):
        unlike = (cause for cause in causes if cause.check != finding.check)
        if (outage := _follows(finding)) and (cause := cause_of(outage, hosts_of(finding), unlike, relays)):
            effects[cause] += (replace(finding, effects=()), *finding.effects)
        elif breaks(finding):
            effects.setdefault(finding, list(finding.effects))
            insort(causes, finding, key=rank)
    inside = {effect for listed in effects.values() for effect in listed}
    return [replace(one, effects=tuple(effects.get(one, ()))) for one in ranked if one not in inside]


def hosts_of(finding: Finding) -> tuple[str, ...]:
    return tuple(name for name in dict.fromkeys((finding.host, finding.peer, *finding.others)) if name)


def _follows(finding: Finding) -> Outage:
    if finding.follows is not None:
        return finding.follows
    return FOLLOWS.get(finding.check) or FOLLOWS.get(finding.check.partition(".")[0], _NONE)
