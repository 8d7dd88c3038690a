"""Tests of preflight on hosts that the lab can't provide: old versions, missing modules, other programs."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.backends.routed.test_policy import with_policy
from tests.unit.backends.routed.test_slices import SITE
from tests.unit.checks.preflight.test_machines import machine_with_firewall, machine_with_kernel

from overweave.backends.routed import policy
from overweave.backends.routed.trial import FilterTrialReport, report_trial_failures
from overweave.checks.preflight.ipv6 import check_ipv6_settings
from overweave.checks.preflight.kernel import check_kernel_settings
from overweave.remote.packages import DockerOffer

HOST = SITE.hosts["host1"]
ROCKY = replace(HOST, package_manager="dnf")
INSTALL_MODULES_HINT = "`dnf install kernel-modules-extra-$(uname -r)`"


@pytest.mark.parametrize(
    ("trial", "nft", "release", "advice"),
    [
        ("names", "0.9.3", "5.4.0-216-generic", "upgrade nftables from 0.9.3 to 0.9.8 or later"),
        ("policy", "1.0.4", "4.18.0-553.el8", "upgrade Linux from 4.18.0-553.el8 to 5.2 or later"),
        (
            "redirect",
            "1.1.1",
            "6.12.0",
            f"`modprobe -a nft_ct nft_tproxy`; if a module is not found: {INSTALL_MODULES_HINT}",
        ),
        ("iptables", "", "6.12.0", "`modprobe iptable_filter`"),
    ],
)
def test_failed_test_load_of_firewall_rules_names_required_version_or_kernel_module(
    trial, nft, release, advice
):
    (finding,) = report_trial_failures(
        ROCKY, FilterTrialReport({trial: "No such file or directory"}, nft, release)
    )
    assert (finding.check, finding.severity) == ("kernel.filters", "error")
    assert finding.fix.startswith(advice)


@pytest.mark.parametrize("answer", ["nonsense", "[]", '[7,"",""]'])
def test_unparsable_result_of_firewall_rule_test_load_gives_only_a_note(answer):
    outcome = FilterTrialReport()
    outcome.read(["result", answer])
    assert [finding.severity for finding in report_trial_failures(HOST, outcome)] == ["note"]


def test_docker_install_is_refused_without_addrtype_module():
    facts = replace(
        SITE, hosts={"host1": ROCKY}, machines={"host1": machine_with_kernel(lacks_addrtype=True)}
    )
    assert list(check_kernel_settings(facts)) == []
    (finding,) = check_kernel_settings(replace(facts, docker_offers={"host1": DockerOffer()}))
    assert finding.severity == "error"
    assert INSTALL_MODULES_HINT in finding.fix


def test_policy_is_refused_without_br_netfilter():
    facts = replace(SITE, machines={"host1": machine_with_kernel(bridge_filter=False)})
    assert list(policy.check_policy_preconditions(facts)) == []
    errors = [
        one.check for one in policy.check_policy_preconditions(with_policy(facts)) if one.severity == "error"
    ]
    assert errors == ["policy.module"]


def test_calico_packet_mark_conflict_is_warned_about_only_if_network_has_a_policy():
    facts = replace(
        SITE, machines={"host1": machine_with_firewall(":cali-FORWARD - [0:0]\n-A FORWARD -j cali-FORWARD")}
    )
    assert list(policy.check_packet_mark_conflicts(facts)) == []
    assert [one.check for one in policy.check_packet_mark_conflicts(with_policy(facts))] == ["policy.marks"]


def test_nftables_engine_needs_ipv6_forwarding():
    host = replace(HOST, engine=replace(HOST.engine, version="29.0.0", firewall="nftables"))
    assert [one.seen for one in check_ipv6_settings(host, "no-forwarding")] == ["IPv6 forwarding is off"]
    assert list(check_ipv6_settings(host, "")) == list(check_ipv6_settings(HOST, "no-forwarding")) == []
