"""What doctor says of a tunnel's guard, of rules in its way and of a relay, and what repair does then."""

from __future__ import annotations

import pytest
from tests.unit.overlay.tunnel.test_move import change, moved

from overweave.core.findings import Severity
from overweave.overlay.doctor.tunnel import interfaces
from overweave.overlay.tunnel.phases import install
from overweave.remote.facts.live import Live
from overweave.remote.facts.tunnel import CONFIG, GUARD, GUARD_UNIT_FILE
from overweave.remote.facts.tunnel_detour import parse_detour

LOCAL, OURS = "0:\tfrom all lookup local", "4789:\tfrom all iif overweave0 lookup 4789 "
MAIN = "32766:\tfrom all lookup main"
BY_MAIN = "way 10.0.0.11 dev eth0 src 10.0.0.12 uid 0 \\    cache "
BY_52 = "way 10.0.0.11 dev tailscale0 table 52 src 100.64.0.12 uid 0 \\    cache "
WG_QUICK = (
    "4787:\tfrom all lookup main suppress_prefixlength 0",
    "4788:\tnot from all fwmark 0xca6c lookup 52",
)


def detour(way, *rules):
    return parse_detour("\n".join((way, LOCAL, *rules, MAIN)))


def fault_with(**changed):
    """The one fault of a fleet whose host2 is changed so, and the hosts whose tunnel a deployment renews."""
    site = moved()
    change(site, "host2", **changed)
    (fault,) = interfaces(Live(site.facts(), {}, None), None)
    assert fault.finding.host == "host2"
    return fault, [step.host for step in install(site.facts()).steps]


@pytest.mark.parametrize(
    ("found", "seen"),
    [
        (
            detour(BY_MAIN, *WG_QUICK, OURS),
            "the rule `4787: from all lookup main suppress_prefixlength 0` of",
        ),
        (detour(BY_52, *WG_QUICK, OURS), "the rule `4788: not from all fwmark 0xca6c lookup 52` of"),
        (
            detour("way RTNETLINK answers: Permission denied", *WG_QUICK, "4788:\tfrom all prohibit", OURS),
            "the rule `4788: from all prohibit` of",
        ),
        (detour(BY_MAIN, OURS), "are gone (10.0.0.11 dev eth0 src 10.0.0.12)"),
        (detour(BY_MAIN), "are gone"),
        (detour("way ", WG_QUICK[0], OURS), "the rule `4787: "),
    ],
)
def test_the_rule_in_the_way_is_named_and_repair_goes_before_it(found, seen):
    fault, renewed = fault_with(detour=found)
    assert (fault.finding.check, fault.finding.severity) == ("tunnel.routes", Severity.ERROR)
    assert seen in fault.finding.seen
    assert [step.host for step in fault.remedies] == renewed == ["host2"]


def test_repair_does_not_try_to_go_before_a_rule_that_nothing_can_precede():
    fault, renewed = fault_with(detour=detour(BY_MAIN, "1:\tfrom all iif a;b [detached] lookup main", OURS))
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
def test_what_is_missing_is_named_and_written_again(changed, seen, severity):
    fault, renewed = fault_with(**changed)
    assert seen in fault.finding.seen
    assert fault.finding.severity is severity
    assert [step.host for step in fault.remedies] == renewed == ["host2"]


def test_files_of_an_earlier_version_are_replaced_and_the_settings_stay():
    files = moved().boxes["host2"].tunnel.files
    earlier = {path: text for path, text in files.items() if path != GUARD_UNIT_FILE} | {GUARD: "# earlier"}
    fault, renewed = fault_with(files=earlier, unguarded=("boot",))
    assert "of an earlier version" in fault.finding.seen
    (step,) = fault.remedies
    assert (step.files, step.files[CONFIG], renewed) == (files, earlier[CONFIG], ["host2"])
