"""The rules of diagnosis, in the order in which they are tried: signs of a red pair, the cause, the remedy.

A rule explains the red pairs that show all of its ``signs`` (see `signs`) and none of ``but``. A lab test
makes each fault on real hosts (tests/lab/test_diagnosis.py).
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from overweave.core.findings import Outage

from .matrix import ESP, WIREGUARD
from .signs import (
    BACK_FDB_WRONG,
    DEVICE_DOWN,
    FDB_MISSING,
    FDB_RIGHT,
    FDB_WRONG,
    IN_TUNNEL,
    LOSSY,
    NO_NEIGHBOUR,
    SILENT,
    UNDERLAY_DEAD,
    UNSEEN,
)


@dataclass(frozen=True)
class Rule:
    """``seen`` and ``fix`` may hold ``{a}``, ``{b}`` (hosts, or the host and "the others"), ``{at_a}``,
    ``{at_b}`` (their underlay addresses), ``{vxlan}``, ``{tunnel}`` (ports), ``{why}`` and ``{largest}``.

    ``warns``: the rule is for green pairs.
    """

    name: str
    signs: frozenset[str]
    but: frozenset[str]
    seen: str
    fix: str
    issues: tuple[str, ...] = ()
    warns: bool = False


def rule(
    name: str,
    signs: set[str],
    *,
    but: set[str] | None = None,
    seen: str,
    fix: str,
    issues: tuple[str, ...] = (),
    warns: bool = False,
) -> Rule:
    return Rule(name, frozenset(signs), frozenset(but or ()), seen, fix, issues, warns)


UNEXPLAINED = rule(
    "unexplained",
    set(),
    seen="red, and no rule explains it",
    fix="`fab doctor` and `fab trace` show more",
)

IN_CLEAR = {
    ESP: rule(
        "clear",
        set(),
        seen="packets that should be encrypted leave in clear: the engine's rules for that are missing",
        fix="`systemctl restart docker` there recreates them. Before Docker 29.9.3, each reload of "
        "firewalld can remove them",
        issues=("CVE-2026-115538",),
    ),
    WIREGUARD: rule(
        "clear",
        set(),
        seen="packets leave past the tunnel, in clear",
        fix="`fab deploy-overlay` moves the overlay into the tunnel",
    ),
}
"""For hosts that send packets in clear, by what should encrypt them."""
FOLLOWS = {
    **dict.fromkeys(
        ("tunnel-path", "underlay-dead", "vxlan-port", "vxlan-swallowed", "vxlan-lost", "unexplained"),
        Outage.DATA,
    ),
    **dict.fromkeys(("gossip-port", "gossip-split", "row-missing", "names"), Outage.CONTROL),
    "mtu": Outage.SIZE,
}
"""The outage of a lower layer that shows the same signs as a rule."""
LOSS_FIX = "check load, cable and queues between {at_a} and {at_b}: `ip -s link`, `ethtool -S`"
RULES = (
    rule(
        "silent-host",
        {SILENT},
        seen="some checks could not be made there: {why}",
        fix="see `journalctl -u docker` there, then prove again",
    ),
    rule(
        "tunnel-path",
        {IN_TUNNEL, "-udp", "-u:udp-4789"},
        seen="packets don't arrive through the tunnel",
        fix="let UDP {tunnel} pass from {a} to {b}: see the firewalls and routers between them",
    ),
    rule(
        "underlay-dead",
        {"-udp", UNDERLAY_DEAD},
        seen="nothing passes on the underlay either",
        fix="check cable, switch, route and firewall between {at_a} and {at_b}",
    ),
    rule(
        "vxlan-port",
        {"-udp", "-u:udp-4789"},
        seen="VXLAN packets don't arrive on the underlay, others do",
        fix="open UDP {vxlan} from {at_a} to {at_b}; `fab preflight` names the rule that drops it",
        issues=("moby#29979", "moby#33416"),
    ),
    rule(
        "gossip-port",
        {UNSEEN, "-udp", "-u:tcp-7946"},
        seen="their engines don't see each other: the gossip's port is closed",
        fix="open TCP and UDP 7946 between {at_a} and {at_b}, then `fab repair`",
        issues=("moby#25836", "moby#35807"),
    ),
    rule(
        "gossip-port",
        {UNSEEN, "-udp", "-u:udp-7946"},
        seen="their engines don't see each other: the gossip's port is closed",
        fix="open TCP and UDP 7946 between {at_a} and {at_b}, then `fab repair`",
        issues=("moby#25836", "moby#35807"),
    ),
    rule(
        "gossip-split",
        {UNSEEN, "-udp"},
        seen="the gossip is split: their engines don't see each other",
        fix="`fab repair` fixes it without a restart",
        issues=("moby#35807", "libnetwork#962"),
    ),
    rule(
        "device-down",
        {DEVICE_DOWN},
        seen="the vxlan device in the overlay's namespace is down",
        fix="`fab trace` shows it and the command that brings it up",
    ),
    rule(
        "row-wrong",
        {FDB_WRONG},
        but={"+udp"},
        seen="the FDB entry points to another host",
        fix="`fab repair` writes the right one",
        issues=("moby#52661",),
    ),
    rule(
        "other-address",
        {FDB_WRONG, "+udp"},
        seen="packets pass, but the FDB entry points to an address that the host does not advertise",
        fix="`fab status` shows what the engines advertise; `fab repair` writes the right entry",
        issues=("moby#17248",),
    ),
    rule(
        "row-missing",
        {FDB_MISSING},
        but={"+udp"},
        seen="the FDB entry is missing",
        fix="`fab repair` writes it; if names are missing too, `fab doctor` checks the gossip",
        issues=("moby#35807", "moby#52661"),
    ),
    rule(
        "row-missing",
        {"-udp", NO_NEIGHBOUR},
        but={BACK_FDB_WRONG, "-back u:udp-4789"},
        seen="the neighbour entry is missing, and the engine finds nobody who knows the address",
        fix="`fab repair` writes it",
        issues=("moby#35807",),
    ),
    rule(
        "vxlan-swallowed",
        {"-udp", FDB_RIGHT, "+u:udp-4789"},
        but={BACK_FDB_WRONG, "+icmp", "-back u:udp-4789"},
        seen="the FDB entries are right, other VXLAN packets arrive, these don't: they come from another "
        "address than the entries have, or a device on the path is down",
        fix="`fab doctor` names routes with another source address; `fab trace` shows the hop",
    ),
    rule(
        "vxlan-lost",
        {"-udp", FDB_RIGHT},
        but={BACK_FDB_WRONG, "+icmp", "-back u:udp-4789"},
        seen="the FDB entries are right and packets don't arrive",
        fix="open UDP {vxlan} from {at_a} to {at_b}; `fab preflight` names the rule that drops it",
        issues=("moby#29979", "moby#33416"),
    ),
    rule(
        "icmp-filtered",
        {"-icmp", "+udp", "+connect"},
        but={"-back udp"},
        seen="everything passes but ping",
        fix="a rule in the containers' namespace, or of a security tool on a host, drops ICMP",
    ),
    rule(
        "icmp-filtered",
        {"-icmp", "+tcp"},
        seen="everything passes but ping",
        fix="a rule in the containers' namespace, or of a security tool on a host, drops ICMP",
    ),
    rule(
        "mtu",
        {"+icmp", "-mtu"},
        seen="small packets pass, full-size ones don't: {largest}",
        fix="{smaller_mtu}",
        issues=("libnetwork#1021", "libnetwork#2661"),
    ),
    rule(
        "checksum",
        {"+icmp", "-connect"},
        seen="ping passes and TCP doesn't",
        fix="if the NIC offloads checksums: `ethtool -K INTERFACE tx-checksum-ip-generic off` on both",
        issues=("moby#41775", "moby#46385"),
    ),
    rule(
        "loss",
        {LOSSY, "-tcp"},
        but={"-mtu"},
        seen="so many packets get lost that TCP stalls",
        fix=LOSS_FIX,
    ),
    rule(
        "stream",
        {"+icmp", "-tcp"},
        but={"-mtu"},
        seen="TCP connects and its data does not arrive whole",
        fix="if the NIC offloads segmentation: `ethtool -K INTERFACE tso off gso off` on both",
        issues=("moby#41775", "moby#46385"),
    ),
    rule(
        "names",
        {"+icmp", "-dns"},
        seen="packets pass, the name does not resolve",
        fix="`fab status` shows whether the store is reachable from {a}; `fab doctor` checks the endpoints",
        issues=("moby#19376",),
    ),
    replace(UNEXPLAINED, signs=frozenset({"-udp"}), but=frozenset({BACK_FDB_WRONG, "-back u:udp-4789"})),
    # Where only the other direction loses packets, this one lacks only answers, and the other has the cause.
    replace(UNEXPLAINED, but=frozenset({"-back udp", "-back u:udp-4789", BACK_FDB_WRONG})),
    rule(
        "loss",
        {LOSSY},
        seen="packets get lost",
        fix=LOSS_FIX,
        warns=True,
    ),
)
