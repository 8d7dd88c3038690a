"""What preflight says of hosts that the lab can't be: old versions, missing modules, and other programs."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.backends.routed.test_policy import with_policy
from tests.unit.backends.routed.test_slices import SITE
from tests.unit.overlay.preflight.test_machines import firewall, kernel

from overweave.backends.routed import policy, preflight
from overweave.backends.routed.trial import Outcome, judge
from overweave.overlay.preflight.kernel import settings
from overweave.remote.packages import DockerOffer

HOST = SITE.hosts["host1"]
ROCKY = replace(HOST, package_manager="dnf")
EXTRA = "`dnf install kernel-modules-extra-$(uname -r)`"


@pytest.mark.parametrize(
    ("trial", "nft", "release", "advice"),
    [
        ("names", "0.9.3", "5.4.0-216-generic", "upgrade nftables from 0.9.3 to 0.9.8 or later"),
        ("policy", "1.0.4", "4.18.0-553.el8", "upgrade Linux from 4.18.0-553.el8 to 5.2 or later"),
        (
            "redirect",
            "1.1.1",
            "6.12.0",
            f"`modprobe -a nft_ct nft_tproxy`; if a module is not found: {EXTRA}",
        ),
        ("iptables", "", "6.12.0", "`modprobe iptable_filter`"),
    ],
)
def test_a_failed_trial_names_the_version_or_the_package(trial, nft, release, advice):
    (finding,) = judge(ROCKY, Outcome({trial: "No such file or directory"}, nft, release))
    assert (finding.check, finding.severity) == ("kernel.filters", "error")
    assert finding.fix.startswith(advice)


@pytest.mark.parametrize("answer", ["nonsense", "[]", '[7,"",""]'])
def test_a_trial_without_a_sensible_answer_is_only_a_note(answer):
    outcome = Outcome()
    outcome.read(["result", answer])
    assert [finding.severity for finding in judge(HOST, outcome)] == ["note"]


def test_docker_is_not_installed_on_a_kernel_without_its_modules():
    facts = replace(SITE, hosts={"host1": ROCKY}, machines={"host1": kernel(lacks_addrtype=True)})
    assert list(settings(facts)) == []
    (finding,) = settings(replace(facts, docker_offers={"host1": DockerOffer()}))
    assert finding.severity == "error"
    assert EXTRA in finding.fix


def test_a_policy_is_refused_without_br_netfilter():
    facts = replace(SITE, machines={"host1": kernel(bridge_filter=False)})
    assert list(policy.findings(facts)) == []
    errors = [one.check for one in policy.findings(with_policy(facts)) if one.severity == "error"]
    assert errors == ["policy.module"]


def test_calico_gets_a_warning_only_with_a_policy():
    facts = replace(SITE, machines={"host1": firewall(":cali-FORWARD - [0:0]\n-A FORWARD -j cali-FORWARD")})
    assert list(policy.foreign_marks(facts)) == []
    assert [one.check for one in policy.foreign_marks(with_policy(facts))] == ["policy.marks"]


def test_an_engine_with_the_nftables_backend_needs_ipv6_forwarding():
    host = replace(HOST, engine=replace(HOST.engine, version="29.0.0", firewall="nftables"))
    assert [one.seen for one in preflight._ipv6(host, ["no-forwarding"])] == ["IPv6 forwarding is off"]
    assert list(preflight._ipv6(host, [])) == list(preflight._ipv6(HOST, ["no-forwarding"])) == []
