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

DROP_RULE_CHECKS = frozenset({"firewall.input", "firewall.output", "firewall.relay", "tunnel.firewall"})
"""The checks that find a rule which drops needed packets."""


class Layer(StrEnum):
    """The layer of the stack that a check examines. The members are ordered from the lowest up."""

    HOST = "host"
    ENGINE = "engine"
    ROUTE = "route"
    FIREWALL = "firewall"
    TUNNEL = "tunnel"
    CONTROL = "control plane"
    DATA = "data path"
    NAMES = "names"


CHECKS_BY_LAYER = {
    Layer.HOST: "host identity images kernel monitor move ports resources",
    Layer.ENGINE: "boot configuration engine engines journal",
    Layer.ROUTE: "addresses bgp covered flannel route pairs.path routed.path",
    Layer.FIREWALL: "firewall pairs policy tunnel.firewall",
    Layer.TUNNEL: "tunnel",
    Layer.CONTROL: "endpoints gossip nodes routed store swarm engines.store addresses.free addresses.use",
    Layer.DATA: "containers network networks placement rows vxlan pairs.loss pairs.mtu pairs.round-trip",
    Layer.NAMES: "addresses.hold addresses.translation endpoints.aliases proxy socket visits",
}
"""The checks of each layer, by their whole name or by the part before the dot."""
OVERLAY_OUTAGE = Outage.CONTROL | Outage.DATA
OUTAGES_CAUSED_BY_CHECK = {
    "host.silent": Outage.HOST,
    "engines.running": OVERLAY_OUTAGE,
    **dict.fromkeys(("addresses.source", "engine.ipv6", "swarm.family"), Outage.DATA),
    **dict.fromkeys(("flannel.file", "flannel.lease", "flannel.route"), Outage.DATA),
    "flannel.mtu": Outage.SIZE,
    "addresses.changed": Outage.PATH | OVERLAY_OUTAGE,
    "route.peer": Outage.PATH | OVERLAY_OUTAGE,
    "tunnel.firewall": Outage.PATH | OVERLAY_OUTAGE,
    **dict.fromkeys(("firewall.relay", "tunnel.relay"), Outage.RELAY | Outage.PATH | OVERLAY_OUTAGE),
    "tunnel.down": Outage.PATH | OVERLAY_OUTAGE,
    "tunnel.handshake": Outage.MUTUAL | Outage.PATH | OVERLAY_OUTAGE,
    "tunnel.peer": Outage.PATH | OVERLAY_OUTAGE,
    "tunnel.routes": Outage.PATH | OVERLAY_OUTAGE,
    "tunnel.mtu": Outage.SIZE,
    "pairs.path": OVERLAY_OUTAGE,
    "routed.agent": Outage.CONTROL,
    "swarm.locked": Outage.MEMBER,
    "swarm.node": Outage.MEMBER,
}
"""What an error of a check breaks, unless the finding says so itself."""
OUTAGES_EXPLAINING_CHECK = {
    **dict.fromkeys(("pairs", "tunnel.handshake", "tunnel.ways", "socket.view"), Outage.PATH),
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

_LAYER_BY_CHECK = {check: layer for layer, checks in CHECKS_BY_LAYER.items() for check in checks.split()}
_SORT_POSITIONS = {value: place for order in (Severity, Layer) for place, value in enumerate(order)}
_NO_OUTAGE = Outage(0)


def get_check_layer(check: str) -> Layer:
    """Return the layer of the network stack that the check of this name examines."""
    return _LAYER_BY_CHECK.get(check) or _LAYER_BY_CHECK.get(check.partition(".")[0], Layer.DATA)


def rank_finding(finding: Finding) -> tuple[int, int]:
    """Return a sort key that puts the most severe findings first, and among them the lowest layer."""
    return _SORT_POSITIONS[finding.severity], _SORT_POSITIONS[get_check_layer(finding.check)]


def get_caused_outages(finding: Finding) -> Outage:
    """Return the outages that a finding causes. Only errors cause any."""
    if finding.severity is not Severity.ERROR:
        return _NO_OUTAGE
    return (
        OUTAGES_CAUSED_BY_CHECK.get(finding.check, _NO_OUTAGE) if finding.breaks is None else finding.breaks
    )


def is_lost_peer_error(finding: Finding) -> bool:
    """Whether this is an error of the control plane that a dead path between hosts would explain."""
    if finding.severity is not Severity.ERROR or get_check_layer(finding.check) is not Layer.CONTROL:
        return False
    return bool(_get_explaining_outages(finding) & (Outage.CONTROL | Outage.PATH))


def find_outage_cause(
    outage: Outage, hosts: Sequence[str], causes: Iterable[Finding], relays: Relays = NO_RELAYS
) -> Finding | None:
    """Return the first of ``causes`` that explains an outage between ``hosts[0]`` and the rest of
    ``hosts``, or None.

    If ``hosts`` is empty, a cause on any host counts. ``relays`` maps host pairs to the host that forwards
    their tunnel traffic, where the cause may also lie.
    """
    relay_hosts = {relays.get(frozenset((hosts[0], other))) for other in hosts[1:]}
    for cause in causes:
        if not get_caused_outages(cause) & outage:
            continue
        if not hosts or not cause.host:
            return cause
        cause_host, *cause_peers = list_finding_hosts(cause)
        if cause_host in relay_hosts and Outage.PATH in get_caused_outages(cause):
            return cause
        if Outage.RELAY in get_caused_outages(cause):
            continue
        if cause_host in hosts and (
            not cause_peers or len(hosts) == 1 or {*hosts, *relay_hosts}.intersection(cause_peers)
        ):
            return cause
        if len(hosts) == 1 and hosts[0] in cause_peers and Outage.MUTUAL in get_caused_outages(cause):
            return cause
    return None


def fold_effects(findings: Iterable[Finding], relays: Relays = NO_RELAYS) -> list[Finding]:
    """Return the findings sorted by `rank_finding`, with each mere symptom moved into the ``effects`` of
    the finding that causes it. ``relays`` maps host pairs to the host that forwards their tunnel traffic."""
    ranked = sorted(findings, key=rank_finding)
    effects: dict[Finding, list[Finding]] = {}
    causes: list[Finding] = []
    # A cause that may be an effect itself explains others only if nothing explains it.
    for finding in sorted(
        ranked,
        key=lambda candidate: (not get_caused_outages(candidate), bool(_get_explaining_outages(candidate))),
    ):
        other_check_causes = (cause for cause in causes if cause.check != finding.check)
        if (outage := _get_explaining_outages(finding)) and (
            cause := find_outage_cause(outage, list_finding_hosts(finding), other_check_causes, relays)
        ):
            effects[cause] += (replace(finding, effects=()), *finding.effects)
        elif get_caused_outages(finding):
            effects.setdefault(finding, list(finding.effects))
            insort(causes, finding, key=rank_finding)
    nested_effects = {effect for cause_effects in effects.values() for effect in cause_effects}
    return [
        replace(candidate, effects=tuple(effects.get(candidate, ())))
        for candidate in ranked
        if candidate not in nested_effects
    ]


def list_finding_hosts(finding: Finding) -> tuple[str, ...]:
    return tuple(name for name in dict.fromkeys((finding.host, finding.peer, *finding.others)) if name)


def _get_explaining_outages(finding: Finding) -> Outage:
    """Return the outages that this finding can be a symptom of."""
    if finding.follows is not None:
        return finding.follows
    return OUTAGES_EXPLAINING_CHECK.get(finding.check) or OUTAGES_EXPLAINING_CHECK.get(
        finding.check.partition(".")[0], _NO_OUTAGE
    )
