"""Doctor's findings and repairs for a tunnel's guard, for routing rules that bypass the tunnel, and for
relays."""

from __future__ import annotations

import pytest
from tests.unit.network.tunnel.test_move import make_moved_site, update_tunnel

from overweave.checks.doctor.tunnel import check_tunnel_interfaces
from overweave.core.findings import Severity
from overweave.network.tunnel.phases import plan_tunnel_install
from overweave.remote.facts.installed.tunnel import CONFIG, GUARD, GUARD_UNIT_FILE
from overweave.remote.facts.installed.tunnel_detour import parse_tunnel_bypass
from overweave.remote.facts.live import Live

LOCAL, OURS = "0:\tfrom all lookup local", "4789:\tfrom all iif overweave0 lookup 4789 "
MAIN = "32766:\tfrom all lookup main"
BY_MAIN = "way 10.0.0.11 dev eth0 src 10.0.0.12 uid 0 \\    cache "
BY_52 = "way 10.0.0.11 dev tailscale0 table 52 src 100.64.0.12 uid 0 \\    cache "
WG_QUICK = (
    "4787:\tfrom all lookup main suppress_prefixlength 0",
    "4788:\tnot from all fwmark 0xca6c lookup 52",
)


def make_detour(route_line, *rules):
    return parse_tunnel_bypass("\n".join((route_line, LOCAL, *rules, MAIN)))


def diagnose_changed_host2(**changed):
    """Change host2's tunnel, and return the only fault and the hosts whose tunnel a deployment renews."""
    site = make_moved_site()
    update_tunnel(site, "host2", **changed)
    (fault,) = check_tunnel_interfaces(Live(site.facts(), {}, None), None)
    assert fault.finding.host == "host2"
    return fault, [step.host for step in plan_tunnel_install(site.facts()).steps]


@pytest.mark.parametrize(
    ("found", "seen"),
    [
        (
            make_detour(BY_MAIN, *WG_QUICK, OURS),
            "the rule `4787: from all lookup main suppress_prefixlength 0` of",
        ),
        (make_detour(BY_52, *WG_QUICK, OURS), "the rule `4788: not from all fwmark 0xca6c lookup 52` of"),
        (
            make_detour(
                "way RTNETLINK answers: Permission denied", *WG_QUICK, "4788:\tfrom all prohibit", OURS
            ),
            "the rule `4788: from all prohibit` of",
        ),
        (make_detour(BY_MAIN, OURS), "are gone (10.0.0.11 dev eth0 src 10.0.0.12)"),
        (make_detour(BY_MAIN), "are gone"),
        (make_detour("way ", WG_QUICK[0], OURS), "the rule `4787: "),
    ],
)
def test_ip_rule_bypassing_tunnel_is_named_and_repair_is_planned(found, seen):
    fault, renewed = diagnose_changed_host2(detour=found)
    assert (fault.finding.check, fault.finding.severity) == ("tunnel.routes", Severity.ERROR)
    assert seen in fault.finding.seen
    assert [step.host for step in fault.remedies] == renewed == ["host2"]


def test_ip_rule_bypassing_tunnel_at_priority_1_must_be_deleted_manually():
    fault, renewed = diagnose_changed_host2(
        detour=make_detour(BY_MAIN, "1:\tfrom all iif a;b [detached] lookup main", OURS)
    )
    assert fault.finding.fix.startswith("`ip rule delete priority 1 from all iif 'a;b' lookup main`")
    assert (fault.remedies, renewed) == ((), [])


@pytest.mark.parametrize(
    ("changed", "seen", "severity"),
    [
        ({"unguarded": ("table",)}, "lacks its rules in `nft list", Severity.ERROR),
        ({"unguarded": ("policies",)}, "lacks its policies", Severity.WARNING),
        ({"unguarded": ("watcher",)}, "lacks overweave-guard.service", Severity.WARNING),
        ({"unguarded": ("boot",)}, "before the engine starts", Severity.WARNING),
        ({"stops_relaying": ("net.ipv4.ip_forward is 0",)}, "but net.ipv4.ip_forward is 0", Severity.ERROR),
    ],
)
def test_incomplete_tunnel_leak_protection_or_disabled_ip_forward_is_reported_and_fixed(
    changed, seen, severity
):
    fault, renewed = diagnose_changed_host2(**changed)
    assert seen in fault.finding.seen
    assert fault.finding.severity is severity
    assert [step.host for step in fault.remedies] == renewed == ["host2"]


def test_outdated_leak_protection_files_are_replaced_without_changing_wireguard_config():
    files = make_moved_site().boxes["host2"].tunnel.files
    earlier = {path: text for path, text in files.items() if path != GUARD_UNIT_FILE} | {GUARD: "# earlier"}
    fault, renewed = diagnose_changed_host2(files=earlier, unguarded=("boot",))
    assert "of an earlier version" in fault.finding.seen
    (step,) = fault.remedies
    assert (step.files, step.files[CONFIG], renewed) == (files, earlier[CONFIG], ["host2"])


@pytest.mark.parametrize("flickering", ["policies", "watcher"])
def test_missing_table_stays_the_same_fault_while_other_parts_come_and_go(flickering):
    first, second = (diagnose_changed_host2(unguarded=("table", *more))[0] for more in ((), (flickering,)))
    assert first.key == second.key
