"""Each diagnosis rule is triggered by a fault on lab hosts, and only the right cause is reported."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest
from tests.lab.marks import CURRENT, CURRENT_ID
from tests.lab.outcome import ALL_PAIRS_GREEN, load_json_report
from tests.lab.overlays import enter_overlay
from tests.lab.slot import NET

from overweave.checks.proof.rules import RULES

pytestmark = pytest.mark.lab

IN_OVERLAY = enter_overlay()
ANCHOR = "$(docker ps -qf label=io.overweave.anchor)"
IN_ANCHOR = f"nsenter --net=/proc/$(docker inspect -f '{{{{.State.Pid}}}}' {ANCHOR})/ns/net"
INNER_TCP = "-p udp --dport 4789 -m u32 --u32 '56&0xFF=6'"
"""The protocol of the packet inside: behind 20 bytes of IP, 8 of UDP, 8 of VXLAN, 14 of Ethernet, 9 of IP."""
INNER_UDP = INNER_TCP.replace("=6", "=17")


@dataclass(frozen=True)
class DiagnosedFault:
    """A fault to inject, and the diagnosis that it should get.

    ``broke`` and ``mended`` are the scripts, by host, that inject and undo the fault. ``where`` is the
    location of the cause, and ``green`` says that the proof still passes. ``checks`` are the lower-layer
    checks that are reported, one cause each.
    """

    rule: str
    where: str
    broke: dict[str, str]
    mended: dict[str, str] = field(default_factory=dict)
    seen: str = ""
    green: bool = False
    checks: tuple[str | None, ...] = (None,)


def make_iptables_scripts(host, *rules, inside=""):
    """Return the scripts that insert iptables rules on a host and delete them again."""
    return {
        "broke": {host: "\n".join(f"{inside} iptables -I {rule}" for rule in rules)},
        "mended": {host: "\n".join(f"{inside} iptables -D {rule}" for rule in rules)},
    }


def format_fdb_redirect(host, peer, vtep):
    """Return a script that sends a host's packets for another host's anchor to the given VTEP."""
    address = f"{{address of {peer}}}"
    find = (
        f"mac=$({IN_OVERLAY} ip neigh show {address} | sed -n 's/.*lladdr \\([^ ]*\\).*/\\1/p' | head -n 1)\n"
        f'dev=$({IN_OVERLAY} bridge fdb show | sed -n "s/^$mac dev \\([^ ]*\\) dst.*/\\1/p" | head -n 1)\n'
    )
    return find + f"{IN_OVERLAY} bridge fdb replace $mac dev $dev dst {vtep} self permanent"


def format_fdb_delete(peer):
    """Return a command that deletes the FDB entry for another host's anchor. The MAC derives from the
    address."""
    return f"{IN_OVERLAY} bridge fdb del {format_anchor_mac(peer)} dev vxlan0"


def format_anchor_mac(peer):
    return f"$(printf 02:42:%02x:%02x:%02x:%02x $(echo {{address of {peer}}} | tr . ' '))"


def format_fdb_restore(peer, vtep):
    return f"{IN_OVERLAY} bridge fdb replace {format_anchor_mac(peer)} dev vxlan0 dst {vtep} self permanent"


VETH = f"$({IN_OVERLAY} ip -o link show type veth | sed 's/^[0-9]*: \\([^@]*\\)@.*/\\1/')"


FAULTS = [
    DiagnosedFault(
        "silent-host",
        "host2",
        {"host2": "mv /usr/bin/nsenter /usr/bin/nsenter.away"},
        {"host2": "mv /usr/bin/nsenter.away /usr/bin/nsenter"},
        "some checks could not be made there: its checks ended early",
    ),
    DiagnosedFault(
        "underlay-dead",
        "host2 <-> host3",
        **make_iptables_scripts("host2", f"INPUT -s {NET}.13 -j DROP", f"OUTPUT -d {NET}.13 -j DROP"),
        checks=("firewall.input", "firewall.output"),
    ),
    DiagnosedFault(
        "vxlan-port",
        "host2 -> host1",
        **make_iptables_scripts("host1", f"INPUT -s {NET}.12 -p udp --dport 4789 -j DROP"),
        checks=("firewall.input",),
    ),
    DiagnosedFault(
        "vxlan-port",
        "to host3",
        **make_iptables_scripts("host3", "INPUT -p udp --dport 4789 -j DROP"),
        checks=("firewall.input",),
    ),
    DiagnosedFault(
        "row-wrong",
        "host1 -> host2",
        {"host1": format_fdb_redirect("host1", "host2", f"{NET}.13")},
        {"host1": format_fdb_redirect("host1", "host2", f"{NET}.12")},
    ),
    DiagnosedFault(
        "device-down",
        "host2",
        {"host2": f"{IN_OVERLAY} ip link set vxlan0 down"},
        {"host2": f"{IN_OVERLAY} ip link set vxlan0 up"},
    ),
    DiagnosedFault(
        "row-missing",
        "host1 <-> host2",
        {"host1": format_fdb_delete("host2"), "host2": format_fdb_delete("host1")},
        {
            "host1": format_fdb_restore("host2", f"{NET}.12"),
            "host2": format_fdb_restore("host1", f"{NET}.11"),
        },
    ),
    DiagnosedFault(
        "vxlan-swallowed",
        "host2",
        {"host2": f"{IN_OVERLAY} ip link set {VETH} nomaster"},
        {"host2": f"{IN_OVERLAY} ip link set {VETH} master br0"},
    ),
    DiagnosedFault(
        "icmp-filtered", "host3", **make_iptables_scripts("host3", "INPUT -p icmp -j DROP", inside=IN_ANCHOR)
    ),
    DiagnosedFault(
        "mtu",
        "host2",
        {"host2": "ip link set eth0 mtu 1400"},
        {"host2": "ip link set eth0 mtu 1500"},
        "small packets pass, full-size ones don't: the underlay carries 1400 bytes at most",
    ),
    # Bad checksums take UDP, too.
    DiagnosedFault(
        "checksum",
        "from host3",
        **make_iptables_scripts("host3", f"OUTPUT {INNER_TCP} -j DROP", f"OUTPUT {INNER_UDP} -j DROP"),
    ),
    DiagnosedFault(
        "stream",
        "from host3",
        **make_iptables_scripts("host3", f"OUTPUT {INNER_TCP} -m length --length 400:65535 -j DROP"),
    ),
    DiagnosedFault(
        "names",
        "from host2",
        **make_iptables_scripts("host2", "OUTPUT -d 127.0.0.11 -j DROP", inside=IN_ANCHOR),
    ),
    DiagnosedFault(
        "other-address",
        "host1 -> host2",
        {
            "host2": f"ip address add {NET}.99/24 dev eth0",
            "host1": format_fdb_redirect("host1", "host2", f"{NET}.99"),
        },
        {
            "host1": format_fdb_redirect("host1", "host2", f"{NET}.12"),
            "host2": f"ip address del {NET}.99/24 dev eth0",
        },
    ),
    DiagnosedFault(
        "loss",
        "to host3",
        **make_iptables_scripts(
            "host3",
            "INPUT -p icmp --icmp-type echo-request -m length --length 84 "
            "-m statistic --mode nth --every 3 --packet 0 -j DROP",
            inside=IN_ANCHOR,
        ),
        green=True,
    ),
]


@pytest.fixture(scope="module")
def no_rows_left(bed):
    """Clean the bed afterwards: stale FDB and neighbour entries would misdirect new containers
    (moby#52661)."""
    yield
    bed.make_clean()


CURRENT_ENGINE_FAULTS = [fault for fault in FAULTS if fault.rule == "mtu"]
"""test_root_cause.py has the firewall, and test_trace.py the entries."""


@pytest.mark.parametrize(
    ("bed", "fault"),
    [
        *(pytest.param(CURRENT, f, id=f"{CURRENT_ID}-{f.rule}") for f in CURRENT_ENGINE_FAULTS),
        *(pytest.param(None, f, id=f"{f.rule} {f.where}", marks=pytest.mark.long) for f in FAULTS),
    ],
    indirect=["bed"],
    scope="module",
)
def test_diagnosis_reports_only_injected_fault(no_rows_left, deployed, fault):
    addresses = {
        f"{{address of {name}}}": deployed.do(
            name,
            f"docker inspect -f '{{{{.NetworkSettings.Networks.overweave.IPAddress}}}}' {ANCHOR}",
        ).strip()
        for name in ("host1", "host2", "host3")
    }

    def do(scripts):
        for name, script in scripts.items():
            for mark, address in addresses.items():
                script = script.replace(mark, address)
            deployed.do(name, script)

    deployed.undo.append(lambda: do(fault.mended))
    do(fault.broke)
    file = deployed.folder / "proof.json"
    ran = deployed.fab("validate-overlay", "--timeout", "1", "--json", str(file))
    report = load_json_report(file)
    assert ran.status == (0 if fault.green else 1), ran
    named = [(cause["rule"], cause["where"], cause.get("check")) for cause in report["diagnosis"]]
    assert named == [(fault.rule, fault.where, check) for check in fault.checks], ran.out
    assert fault.seen in report["diagnosis"][0]["seen"]
    deployed.mend()
    ran = deployed.fab("validate-overlay", "--json", str(file))
    assert (ran.status, load_json_report(file)["diagnosis"]) == (0, []), ran
    assert ALL_PAIRS_GREEN in ran.out


@pytest.mark.long
def test_validation_passes_despite_forward_drop_but_is_refused_while_consul_is_down(no_rows_left, deployed):
    """FORWARD closed, a route over the subnet: docs/troubleshooting.md says so. Without the store,
    engines show no network that could be proven."""
    deployed.undo.append(
        lambda: deployed.do("host2", "iptables -D FORWARD -j DROP; ip route del 10.211.0.0/16")
    )
    deployed.do("host2", f"iptables -I FORWARD -j DROP; ip route add 10.211.0.0/16 via {NET}.13")
    assert ALL_PAIRS_GREEN in deployed.fab("validate-overlay").ok().out
    deployed.undo.append(lambda: deployed.do("host1", "docker start consul"))
    deployed.do("host1", "docker stop -t 2 consul")
    ran = deployed.fab("validate-overlay")
    assert (ran.status, ran.said) == (
        4,
        "overweave: the store does not answer, and engines show no overlay network without it: "
        "host1, host2, host3\n"
        "  -> `overweave status` shows the store; `overweave deploy-overlay` starts it; running containers "
        "go on",
    )


def test_every_diagnosis_rule_is_covered_by_an_injected_fault_or_exempted():
    """Exempt are the rules for gossip, which need a restart (test_faults.py), for the tunnel
    (test_root_cause.py), for a duplicate address (test_compose.py) and for fleets without Python."""
    elsewhere = {
        "tunnel-path",
        "gossip-port",
        "gossip-split",
        "vxlan-lost",
        "unexplained",
        "duplicate-address",
    }
    assert {rule.name for rule in RULES} == {fault.rule for fault in FAULTS} | elsewhere
