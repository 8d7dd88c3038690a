"""The rules of diagnosis, in the order in which they are tried: signs of a red pair, the cause, the remedy.

A rule explains the red pairs that show all of its ``signs`` (see `signs`) and none of ``but``. A lab test
makes each fault on real hosts (tests/lab/test_diagnosis.py).
"""

from __future__ import annotations

from collections.abc import Set
from dataclasses import replace

from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.findings import Outage
from overweave.core.frozen import frozen

from . import signs
from .matrix import ESP, WIREGUARD


@frozen
class Rule:
    """A diagnosis rule, which gives a cause and a fix for the pairs of hosts that show certain symptoms.

    The texts ``seen`` and ``fix`` may hold placeholders. ``{a}`` and ``{b}`` are two hosts, or one host and
    "the others", and ``{at_a}`` and ``{at_b}`` are their underlay addresses. ``{vxlan}`` and ``{tunnel}`` are
    ports. ``{why}`` says why a host took no part, and ``{largest}`` how large a packet the underlay carries.
    ``{duplicates}`` names the containers that share an address.

    - ``signs``: the symptoms that a pair must all show.
    - ``seen``: the text that describes the cause.
    - ``but``: symptoms of which a pair must show none.
    - ``issues``: public reports of the same fault.
    - ``warns``: whether the rule applies to pairs that passed.
    """

    name: str
    signs: Set[str]
    seen: str
    fix: str
    but: Set[str] = frozenset()
    issues: tuple[str, ...] = ()
    warns: bool = False


UNEXPLAINED_RULE = Rule(
    "unexplained",
    set(),
    seen="red, and no rule explains it",
    fix="`overweave doctor` and `overweave trace` show more",
)

CLEARTEXT_RULES = {
    ESP: Rule(
        "clear",
        set(),
        seen="packets that should be encrypted leave in clear: the engine's rules for that are missing",
        fix=f"`{RESTART_COMMAND}` there recreates them. Before Docker 29.9.3, each reload of "
        "firewalld can remove them",
        issues=("CVE-2026-115538",),
    ),
    WIREGUARD: Rule(
        "clear",
        set(),
        seen="packets leave past the tunnel, in clear",
        fix="`overweave deploy-overlay` moves the overlay into the tunnel",
    ),
}
"""The rules for hosts that send unencrypted packets, keyed by what should encrypt them."""
OUTAGE_BY_RULE = {
    **dict.fromkeys(
        ("tunnel-path", "underlay-dead", "vxlan-port", "vxlan-swallowed", "vxlan-lost", "unexplained"),
        Outage.DATA,
    ),
    **dict.fromkeys(("gossip-port", "gossip-split", "row-missing", "names"), Outage.CONTROL),
    "mtu": Outage.SIZE,
}
"""The outage of a lower layer that shows the same signs as a rule."""
UNKNOWN_CAUSE = "the cause is unknown"
GUESSING_RULES = frozenset(
    ("vxlan-port", "vxlan-swallowed", "vxlan-lost", "checksum", "stream", "unexplained")
)
"""The rules that name a symptom, and admit that they don't know its cause."""
GOSSIP_PORT_RULE = Rule(
    "gossip-port",
    {signs.UNSEEN, "-udp", "-u:tcp-7946"},
    seen="their engines don't see each other: the gossip's port is closed",
    fix="open TCP and UDP 7946 between {at_a} and {at_b}, then `overweave repair`",
    issues=("moby#25836", "moby#35807"),
)
ICMP_FILTERED_RULE = Rule(
    "icmp-filtered",
    {"-icmp", "+tcp"},
    seen="everything passes but ping",
    fix="a rule in the containers' namespace, or of a security tool on a host, drops ICMP",
)
LOSS_FIX = "check load, cable and queues between {at_a} and {at_b}: `ip -s link`, `ethtool -S`"
RULES = (
    Rule(
        "silent-host",
        {signs.SILENT},
        seen="some checks could not be made there: {why}",
        fix="see `journalctl -u docker` there, then prove again",
    ),
    Rule(
        "tunnel-path",
        {signs.IN_TUNNEL, "-udp", "-u:udp-4789"},
        seen="packets don't arrive through the tunnel",
        fix="let UDP {tunnel} pass from {a} to {b}: see the firewalls and routers between them",
    ),
    Rule(
        "underlay-dead",
        {"-udp", signs.UNDERLAY_DEAD},
        seen="nothing passes on the underlay either",
        fix="check cable, switch, route and firewall between {at_a} and {at_b}",
    ),
    Rule(
        "vxlan-port",
        {"-udp", "-u:udp-4789"},
        seen="VXLAN packets don't arrive on the underlay, others do",
        fix="open UDP {vxlan} from {at_a} to {at_b}; if `overweave preflight` names no rule, the cause is "
        "unknown",
        issues=("moby#29979", "moby#33416"),
    ),
    GOSSIP_PORT_RULE,
    replace(GOSSIP_PORT_RULE, signs={signs.UNSEEN, "-udp", "-u:udp-7946"}),
    Rule(
        "gossip-split",
        {signs.UNSEEN, "-udp"},
        seen="the gossip is split: their engines don't see each other",
        fix="`overweave repair` fixes it without a restart",
        issues=("moby#35807", "libnetwork#962"),
    ),
    Rule(
        "device-down",
        {signs.DEVICE_DOWN},
        seen="the vxlan device in the overlay's namespace is down",
        fix="`overweave trace` shows it and the command that brings it up",
    ),
    Rule(
        "duplicate-address",
        {signs.DUPLICATE},
        seen="{duplicates}",
        fix="give one of them another address; `overweave doctor` says which",
        issues=("moby#33402",),
    ),
    Rule(
        "row-wrong",
        {signs.FDB_WRONG},
        but={"+udp"},
        seen="the FDB entry points to another host",
        fix="`overweave repair` writes the right one",
        issues=("moby#52661",),
    ),
    Rule(
        "other-address",
        {signs.FDB_WRONG, "+udp"},
        seen="packets pass, but the FDB entry points to an address that the host does not advertise",
        fix="`overweave status` shows what the engines advertise; `overweave repair` writes the right entry",
        issues=("moby#17248",),
    ),
    Rule(
        "row-missing",
        {signs.FDB_MISSING},
        but={"+udp"},
        seen="the FDB entry is missing",
        fix="`overweave repair` writes it; if names are missing too, `overweave doctor` checks the gossip",
        issues=("moby#35807", "moby#52661"),
    ),
    Rule(
        "row-missing",
        {"-udp", signs.NO_NEIGHBOUR},
        but={signs.BACK_FDB_WRONG, "-back u:udp-4789"},
        seen="the neighbour entry is missing, and the engine finds nobody who knows the address",
        fix="`overweave repair` writes it",
        issues=("moby#35807",),
    ),
    Rule(
        "vxlan-swallowed",
        {"-udp", signs.FDB_RIGHT, "+u:udp-4789"},
        but={signs.BACK_FDB_WRONG, "+icmp", "-back u:udp-4789"},
        seen=f"the FDB entries are right, other VXLAN packets arrive, these don't: {UNKNOWN_CAUSE}",
        fix="`overweave trace` shows the hop that drops them",
    ),
    Rule(
        "vxlan-lost",
        {"-udp", signs.FDB_RIGHT},
        but={signs.BACK_FDB_WRONG, "+icmp", "-back u:udp-4789"},
        seen="the FDB entries are right and packets don't arrive",
        fix="open UDP {vxlan} from {at_a} to {at_b}; if `overweave preflight` names no rule, the cause is "
        "unknown",
        issues=("moby#29979", "moby#33416"),
    ),
    replace(ICMP_FILTERED_RULE, signs={"-icmp", "+udp", "+connect"}, but={"-back udp"}),
    ICMP_FILTERED_RULE,
    Rule(
        "mtu",
        {"+icmp", "-mtu"},
        seen="small packets pass, full-size ones don't: {largest}",
        fix="{smaller_mtu}",
        issues=("libnetwork#1021", "libnetwork#2661"),
    ),
    Rule(
        "checksum",
        {"+icmp", "-connect"},
        but={"-back udp"},
        seen="ping passes and TCP doesn't",
        fix="cause unknown; to rule out the NIC: `ethtool -K INTERFACE tx-checksum-ip-generic off` on both",
        issues=("moby#41775", "moby#46385"),
    ),
    Rule(
        "loss",
        {signs.LOSSY, "-tcp"},
        but={"-mtu"},
        seen="so many packets get lost that TCP stalls",
        fix=LOSS_FIX,
    ),
    Rule(
        "stream",
        {"+icmp", "-tcp"},
        but={"-mtu", "-back udp"},
        seen="TCP connects and its data does not arrive whole",
        fix="cause unknown; to rule out the NIC: `ethtool -K INTERFACE tso off gso off` on both",
        issues=("moby#41775", "moby#46385"),
    ),
    Rule(
        "names",
        {signs.ROUTED, "+icmp", "-dns"},
        seen="packets pass, the name does not resolve",
        fix="`overweave doctor` checks the agents, and shows the last error of that on {a}",
    ),
    Rule(
        "names",
        {"+icmp", "-dns"},
        seen="packets pass, the name does not resolve",
        fix="`overweave status` shows whether the store is reachable from {a}; `overweave doctor` checks "
        "the endpoints",
        issues=("moby#19376",),
    ),
    replace(UNEXPLAINED_RULE, signs={"-udp"}, but={signs.BACK_FDB_WRONG, "-back u:udp-4789"}),
    # Where only the other direction loses packets, this one lacks only answers, and the other has the cause.
    replace(UNEXPLAINED_RULE, but={"-back udp", "-back u:udp-4789", signs.BACK_FDB_WRONG}),
    Rule("loss", {signs.LOSSY}, seen="packets get lost", fix=LOSS_FIX, warns=True),
)
