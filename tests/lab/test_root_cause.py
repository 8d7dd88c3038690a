"""Preflight, the proof, doctor and trace name one cause for one fault, and its remedy restores traffic."""

from __future__ import annotations

import re
import time

import pytest
from tests.lab.bed import open_bed
from tests.lab.marks import on_both
from tests.lab.outcome import ALL_PAIRS_GREEN, load_json_report
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

ANCHOR = "overweave-anchor-overweave-{}"
DROP_TUNNEL_PORT = "INPUT -p udp --dport 51820 -j DROP"
OPEN_FIREWALL_HINT = re.compile(r"(;|  #) or use --open-firewall$")
"""Only preflight suggests this option."""


def run_failing_task(bed, *words):
    file = bed.folder / "report.json"
    file.unlink(missing_ok=True)
    started = time.monotonic()
    ran = bed.fab(*words, "--json", str(file))
    print(f"{words[0]}, {time.monotonic() - started:.1f} s:\n{ran.out}")
    assert ran.status, ran
    return load_json_report(file), ran


def expect_single_error(bed, task):
    data, ran = run_failing_task(bed, task)
    (error,) = (finding for finding in data["findings"] if finding["severity"] == "error")
    assert ran.out.splitlines()[1].startswith(f"ERROR   {error['host']}: ")
    assert all(effect["fix"] == "" for effect in error["effects"])
    return error


def assert_common_cause(bed, host, peer, tasks=("preflight", "doctor")):
    """Assert that all tasks name the same cause, and return it. The proof runs first, before the engines
    notice the fault."""
    proof, _ = run_failing_task(bed, "validate-overlay")
    trace, _ = run_failing_task(bed, "trace", ANCHOR.format(peer), ANCHOR.format(host))
    (cause,) = proof["diagnosis"]
    errors = [trace["cause"], *(expect_single_error(bed, task) for task in tasks)]
    named = {
        (error["check"], error["host"], error["seen"], OPEN_FIREWALL_HINT.sub("", error["fix"]))
        for error in errors
    }
    assert named == {(cause["check"], cause["host"], cause["seen"], cause["fix"])}
    assert cause["host"] == host
    return errors[-1]


@on_both
def test_all_diagnostic_commands_blame_the_firewall_rule_that_drops_vxlan(deployed):
    rule = "INPUT -p udp --dport 4789 -j DROP"
    deployed.undo.append(lambda: deployed.do("host3", f"iptables -D {rule}"))
    deployed.do("host3", f"iptables -I {rule}")
    cause = assert_common_cause(deployed, "host3", "host1")
    assert (cause["check"], cause["layer"]) == ("firewall.input", "firewall")


@pytest.fixture(scope="module", params=["from the start", "later"])
def encrypted(request, tmp_path_factory):
    lab = create_fresh_lab(f"rc{SLOT}", hosts=3, subnet=f"10.95.{SLOT}.0/24", engines=["28"])
    with open_bed(lab, tmp_path_factory.mktemp("encrypted")) as bed:
        if request.param == "later":
            bed.deploy().ok()
        bed.deploy("--encrypt").ok()
        yield bed


@pytest.mark.long
def test_blocked_wireguard_port_remains_the_only_error_once_swarm_marks_node_down(encrypted):
    bed = encrypted
    bed.do("host3", f"iptables -I {DROP_TUNNEL_PORT}")
    cause = assert_common_cause(bed, "host3", "host1")
    assert "--dport 51820 -j DROP" in cause["seen"]
    wait_for(lambda: "Down" in bed.do("host1", "docker node ls"), 60, "the managers miss host3")
    cause = expect_single_error(bed, "doctor")
    assert {"swarm.node", "swarm.gossip"} <= {effect["check"] for effect in cause["effects"]}
    plan, _ = run_failing_task(bed, "repair", "--dry-run")
    assert plan["stages"] == [], "no engine restarts, and no node leaves its swarm"
    bed.do("host3", cause["fix"])
    bed.prove(ALL_PAIRS_GREEN, 180)


@pytest.mark.long
def test_blocked_tunnel_path_is_not_blamed_on_overlay_ports(encrypted):
    """A rule that the firewall analysis can't interpret stands in for a firewall between the hosts."""
    bed, rule = encrypted, "INPUT -m u32 --u32 '6&0xFF=17 && 20&0xFFFF=51820' -j DROP"
    bed.do("host3", f"iptables -I {rule}")
    proof, ran = run_failing_task(bed, "validate-overlay")
    assert [(cause["rule"], cause["where"]) for cause in proof["diagnosis"]] == [("tunnel-path", "to host3")]
    wait_for(lambda: "Down" in bed.do("host1", "docker node ls"), 60, "the managers miss host3")
    trace, traced = run_failing_task(bed, "trace", ANCHOR.format("host1"), ANCHOR.format("host3"))
    checkup, examined = run_failing_task(bed, "doctor")
    errors = [finding for finding in checkup["findings"] if finding["severity"] == "error"]
    # After three minutes, the hosts' own records of handshakes show it.
    assert {error["check"] for error in (trace["cause"], *errors)} <= {"pairs.path", "tunnel.handshake"}
    assert "ip neigh" not in traced.out
    said = [ran, run_failing_task(bed, "preflight")[1], examined, traced]
    assert [
        fix
        for ran in said
        for fix in re.findall(r"(?m)^ *fix\b.*\b(?:open|pass)\b.*(?:4789|7946|2377).*", ran.out)
    ] == []
    bed.do("host3", f"iptables -D {rule}")
    bed.prove(ALL_PAIRS_GREEN, 180)


@pytest.mark.long
def test_all_diagnostic_commands_blame_vpn_route_to_peers_and_printed_fix_works(tmp_path):
    lab = create_fresh_lab(f"rr{SLOT}", hosts=3, subnet=f"10.95.{50 + SLOT}.0/24", engines=["28"])
    with open_bed(lab, tmp_path) as bed:
        bed.deploy().ok()
        bed.do(
            "host2",
            "ip tuntap add vpn0 mode tun; ip link set vpn0 up; ip addr add 100.64.0.12/32 dev vpn0\n"
            f"ip rule add pref 5270 lookup 52; ip route add 10.95.{50 + SLOT}.8/29 dev vpn0 table 52",
        )
        cause = assert_common_cause(bed, "host2", "host1")
        assert "by vpn0 (table 52), not by eth0" in cause["seen"]
        bed.do("host2", re.findall("`(.*?)`", cause["fix"])[0])
        bed.prove(ALL_PAIRS_GREEN, 180)


@pytest.mark.long
def test_stopped_tunnel_is_reported_as_root_cause_and_repaired(encrypted):
    """Preflight has no error for it: a deployment starts the tunnel."""
    bed = encrypted
    bed.do("host3", "systemctl stop overweave-tunnel")
    assert assert_common_cause(bed, "host3", "host1", tasks=("doctor",))["check"] == "tunnel.down"
    bed.fab("repair", "--yes").ok()
    bed.prove(ALL_PAIRS_GREEN, 180)


@pytest.mark.long
def test_diagnosis_blames_blocked_wireguard_port_not_dockerd_waiting_for_consul(tmp_path):
    lab = create_fresh_lab(f"rs{SLOT}", hosts=3, subnet=f"10.95.{100 + SLOT}.0/24", engines=["20.10-consul"])
    with open_bed(lab, tmp_path) as bed:
        bed.write_inventory(servers=1)
        bed.deploy("--encrypt").ok()
        bed.do("host3", f"iptables -I {DROP_TUNNEL_PORT}")
        cause = expect_single_error(bed, "doctor")
        assert (cause["check"], cause["host"]) == ("tunnel.firewall", "host3")
        assert expect_single_error(bed, "preflight")["seen"] == cause["seen"]
        for words in (("validate-overlay",), ("trace", ANCHOR.format("host1"), ANCHOR.format("host3"))):
            ran = bed.fab(*words)
            print(ran)
            assert ran.status
            assert "--dport 51820 -j DROP" in " ".join((ran.out + ran.said).split())
        bed.do("host3", cause["fix"])
        bed.prove(ALL_PAIRS_GREEN, 180)
