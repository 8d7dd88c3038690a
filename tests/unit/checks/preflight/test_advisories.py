"""Known faults of the engines' versions, and what an upgrade brings."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from tests.golden.site import Site, inventory_of
from tests.unit.cli.report.test_backends import render_backends

from overweave.backends.choice import assess_backend_support
from overweave.checks.preflight.advisories import (
    CONDITIONS,
    UPGRADE_CONDITION,
    check_engine_advisories,
    check_upgrade_advisories,
    load_advisories,
)
from overweave.checks.preflight.checks import run_preflight_checks
from overweave.core.command import CommandResult
from overweave.core.render import read_bundled_script
from overweave.remote.facts.net.firewalld_reload import question
from overweave.remote.facts.swarm.contents import parse_contents
from overweave.remote.facts.swarm.nodes import Cluster, SwarmFacts
from overweave.remote.firewall.iptables import parse_iptables
from overweave.remote.firewall.rules import Tool

from .test_machines import HEALTHY_MACHINE

CLEARTEXT_CVES = "CVE-2023-28840, CVE-2023-28841, CVE-2023-28842"
KEYS, PORT, RELOADED, USERS = "moby/moby#51951", "moby/moby#45635", "CVE-2026-115538", "CVE-2026-92542"
FIXED_VERSION = "29.9.3"


def find_host2_advisories(
    version, others=FIXED_VERSION, *, encrypted=True, port=4789, chain="", firewalld=""
):
    """Return the severity and source of each advisory that applies to host2."""
    options = {"options": {"encrypted": ""}} if encrypted else {}
    site = Site(inventory_of(3, backend="swarm", store={}, swarm={"port": port}, network=options))
    for name, box in site.boxes.items():
        box.version = version if name == "host2" else others
    tables = tuple(parse_iptables(f"*filter\n:{chain} - [0:0]\nCOMMIT\n", Tool.IPTABLES_NFT)) if chain else ()
    reload = question.parse([CommandResult(question.queries[0], 0, firewalld, "")])
    machine = replace(
        HEALTHY_MACHINE, firewall=replace(HEALTHY_MACHINE.firewall, tables=tables), reload=reload
    )
    facts = replace(site.facts(), machines=dict.fromkeys(site.boxes, machine))
    return {(f.severity.value, f.matters) for f in check_engine_advisories(facts) if f.host == "host2"}


@pytest.mark.parametrize(
    ("version", "leaks"),
    [
        ("1.13.1", True),
        ("20.10.5+dfsg1", True),
        ("20.10.24+dfsg1", False),
        ("23.0.2", True),
        ("23.0.3", False),
    ],
)
def test_engine_with_cleartext_cves_is_error_only_for_encrypted_network(version, leaks):
    assert (("error", CLEARTEXT_CVES) in find_host2_advisories(version)) is leaks
    assert find_host2_advisories(version, encrypted=False) == set()


@pytest.mark.parametrize("version", ["25.0.13", "25.0.14", "28.2.2", "29.0.0", "29.2.0"])
def test_mixing_docker_versions_with_incompatible_overlay_encryption_is_an_error(version):
    assert ("error", KEYS) in find_host2_advisories(version, "28.5.2")
    assert ("error", KEYS) in find_host2_advisories(version, "29.2.1")
    assert ("error", KEYS) not in find_host2_advisories(version, "29.1.3"), "all of them do it the same way"


@pytest.mark.parametrize("version", ["25.0.12", "25.0.15", "28.2.1", "28.3.0", "29.2.1"])
def test_docker_versions_without_overlay_encryption_compatibility_bug_are_not_flagged(version):
    assert ("error", KEYS) not in find_host2_advisories(version, "28.5.2")


def test_encryption_on_custom_vxlan_port_is_an_error_before_docker_24_0_3():
    assert ("error", PORT) in find_host2_advisories("24.0.2", port=4790)
    assert ("error", PORT) not in find_host2_advisories("24.0.2")
    assert ("error", PORT) not in find_host2_advisories("24.0.3", port=4790)


def test_firewalld_reload_cve_warning_needs_affected_firewalld_and_unfixed_docker():
    for chain in ("INPUT_ZONES", "INPUT_POLICIES", "filter_INPUT_ZONES"):
        assert ("warning", RELOADED) in find_host2_advisories("29.9.2", chain=chain)
    assert ("warning", RELOADED) not in find_host2_advisories("29.9.2", chain="filter_INPUT_POLICIES")
    assert ("warning", RELOADED) not in find_host2_advisories("29.9.2")
    assert find_host2_advisories(FIXED_VERSION, chain="INPUT_ZONES") == set()


@pytest.mark.parametrize(
    ("chain", "firewalld", "deletes"),
    [
        ("filter_INPUT_POLICIES", "direct\nfirewalld-2.3.1-1.el10_0.noarch", True),
        ("filter_INPUT_ZONES", "firewalld-1.2.1-1.el9.noarch", True),
        ("filter_INPUT_ZONES", "firewalld-1.2.5-1.el9.noarch", False),
        ("filter_INPUT_ZONES", "direct\nfirewalld-1.3.4-9.el9_5.noarch", True),
        ("filter_INPUT_ZONES", "firewalld-0.9.11-8.el8_10.noarch", True),
        ("filter_INPUT_ZONES", "firewalld-0.9.11-10.el8_10.noarch", False),
        ("filter_INPUT_ZONES", "firewalld-1.3.4-1.fc38.noarch", True),
        ("INPUT_ZONES", "firewalld-1.3.4-9.el9_5.noarch", True),
    ],
)
def test_firewalld_reload_cve_warning_accounts_for_direct_rules_and_rhel_backported_fix(
    chain, firewalld, deletes
):
    assert (
        ("warning", RELOADED) in find_host2_advisories("29.9.2", chain=chain, firewalld=firewalld)
    ) is deletes


@pytest.mark.parametrize(
    ("version", "chain", "sources"),
    [
        ("28.5.2", "INPUT_ZONES", ["moby/moby#50443"]),
        ("28.5.2", "filter_INPUT_POLICIES", []),
        ("25.0.13", "INPUT_ZONES", []),
        ("29.1.0", "INPUT_ZONES", ["moby/moby#51614"]),
        ("29.1.1", "", []),
    ],
)
def test_published_port_and_dns_advisories_match_only_affected_setups(version, chain, sources):
    assert [
        matters.split(",")[0] for _, matters in find_host2_advisories(version, encrypted=False, chain=chain)
    ] == sources


def test_docker_bugs_in_swarm_autolock_and_service_aliases_are_reported_only_if_used():
    def sources(version, autolock, aliases):
        networks = [{"Target": "id", "Aliases": aliases}]
        contents = parse_contents(
            [{"Spec": {"Name": "web", "TaskTemplate": {"Networks": networks}}}], *[()] * 4
        )
        facts = replace(make_swarm_facts(version), swarm=SwarmFacts({}, Cluster(autolock=autolock), contents))
        return [finding.matters for finding in check_engine_advisories(facts)]

    assert sources("29.4.3", True, None) == ["moby/moby#52479"]
    assert sources("29.4.3", False, ["front"]) == ["moby/moby#52236"]
    assert sources("29.5.0", True, ["front"]) == []


def test_docker_cve_that_requires_a_local_user_is_only_informational():
    assert find_host2_advisories("29.8.1") == {("note", USERS)}
    assert find_host2_advisories("25.0.19") == find_host2_advisories("29.8.2") == set()


def test_every_advisory_has_valid_conditions_fix_and_version_ranges():
    for advisory in load_advisories():
        assert advisory.where <= {*CONDITIONS, "swarm", "store", "encrypted"}
        assert UPGRADE_CONDITION in advisory.where or advisory.fix.startswith("upgrade ")
        assert all(first < mended for first, mended in advisory.versions)


def make_swarm_facts(*versions):
    site = Site(inventory_of(len(versions), backend="swarm", store={}))
    for box, version in zip(site.boxes.values(), versions, strict=True):
        box.version = version
    return site.facts()


def test_known_docker_bug_is_shown_by_both_preflight_and_backends_commands():
    facts = make_swarm_facts("28.1.1", "28.2.2", "28.3.0")
    (finding,) = (f for f in run_preflight_checks(facts) if f.check == "engine.advisory")
    assert (finding.host, finding.severity) == ("host2", "warning")
    rows = render_backends(
        assess_backend_support(facts.fleet, facts.hosts, check_engine_advisories(facts)), 200
    ).splitlines()[:4]
    assert [row.split()[-1] for row in rows] == ["advisories", "-", "moby/moby#50232", "-"]


@pytest.mark.parametrize(
    ("versions", "named"),
    [
        (("26.1.5+dfsg1", "29.10.2", "29.10.17"), []),
        (("29.11.0", "28.5.2", "29.11.0"), ["29.11.0"]),
        (("100.0.1", "30.0.0-rc.1", "29.10.2"), ["30.0.0-rc.1, 100.0.1"]),
    ],
)
def test_engines_newer_than_the_tested_ones_get_one_note_for_the_fleet(versions, named):
    findings = run_preflight_checks(make_swarm_facts(*versions))
    assert [(f.severity, f.host, f.seen) for f in findings if f.check == "engine.untested"] == [
        ("note", "", f"Docker {newer}: this Overweave was tested up to 29.10") for newer in named
    ]


@pytest.mark.parametrize(
    ("now", "to", "told"),
    [
        ("26.1.5", "27", []),
        ("26.1.5", "28.5.2", ["28.5.2 drops"]),
        ("28.1.1", "28.2", ["28.2 loses"]),
        ("28.2.2", "28.3", []),
        ("28.5.2", "29.0.1", ["29.0.1 refuses", "29.0.1 keeps", "29.0.1 can't"]),
        ("28.5.2", "29", ["29, in", "29, in", "29 refuses", "29 keeps", "29, in"]),
        ("28.5.2", "29.10", ["29.10 refuses", "29.10 keeps"]),
    ],
)
def test_upgrade_lists_only_newly_applicable_advisories(now, to, told):
    assert [
        " ".join(f.seen.split()[1:3]) for f in check_upgrade_advisories(make_swarm_facts(now, now), to)
    ] == told


def test_docs_page_lists_every_advisory():
    page = (Path(__file__).parents[4] / "docs/reference/advisories.md").read_text()
    lines = [
        line
        for line in read_bundled_script("checks/preflight/advisories.txt").splitlines()
        if not line.startswith("#")
    ]
    assert [line for line in lines if f"| {line} |" not in page] == []
