"""Known faults of the engines' versions, and what an upgrade brings."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from tests.golden.site import Site, inventory_of
from tests.unit.cli.report.test_backends import shown

from overweave.backends.choice import abilities
from overweave.core.command import Result
from overweave.core.render import script
from overweave.overlay.preflight.advisories import CONDITIONS, UPGRADE, engines, of_upgrade, table
from overweave.overlay.preflight.checks import findings
from overweave.remote.facts.firewalld_reload import question
from overweave.remote.facts.swarm.contents import parse_contents
from overweave.remote.facts.swarm.nodes import Cluster, SwarmFacts
from overweave.remote.firewall.iptables import parse_iptables
from overweave.remote.firewall.rules import Tool

from .test_machines import CLEAN

CLEAR = "CVE-2023-28840, CVE-2023-28841, CVE-2023-28842"
KEYS, PORT, RELOADED, USERS = "moby/moby#51951", "moby/moby#45635", "CVE-2026-115538", "CVE-2026-92542"
GOOD = "29.9.3"


def found(version, others=GOOD, *, encrypted=True, port=4789, chain="", firewalld=""):
    """Severity and source of what is wrong on host2."""
    options = {"options": {"encrypted": ""}} if encrypted else {}
    site = Site(inventory_of(3, backend="swarm", store={}, swarm={"port": port}, network=options))
    for name, box in site.boxes.items():
        box.version = version if name == "host2" else others
    tables = tuple(parse_iptables(f"*filter\n:{chain} - [0:0]\nCOMMIT\n", Tool.IPTABLES_NFT)) if chain else ()
    reload = question.parse([Result(question.queries[0], 0, firewalld, "")])
    machine = replace(CLEAN, firewall=replace(CLEAN.firewall, tables=tables), reload=reload)
    facts = replace(site.facts(), machines=dict.fromkeys(site.boxes, machine))
    return {(f.severity.value, f.matters) for f in engines(facts) if f.host == "host2"}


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
def test_an_engine_that_does_not_encrypt_all_carries_no_encrypted_network(version, leaks):
    assert (("error", CLEAR) in found(version)) is leaks
    assert found(version, encrypted=False) == set()


@pytest.mark.parametrize("version", ["25.0.13", "25.0.14", "28.2.2", "29.0.0", "29.2.0"])
def test_engines_that_name_their_keys_differently_do_not_go_together(version):
    assert ("error", KEYS) in found(version, "28.5.2")
    assert ("error", KEYS) in found(version, "29.2.1")
    assert ("error", KEYS) not in found(version, "29.1.3"), "all of them do it the same way"


@pytest.mark.parametrize("version", ["25.0.12", "25.0.15", "28.2.1", "28.3.0", "29.2.1"])
def test_the_versions_before_and_after_them_do(version):
    assert ("error", KEYS) not in found(version, "28.5.2")


def test_older_engines_encrypt_at_one_port_only():
    assert ("error", PORT) in found("24.0.2", port=4790)
    assert ("error", PORT) not in found("24.0.2")
    assert ("error", PORT) not in found("24.0.3", port=4790)


def test_firewalld_takes_the_rules_for_encryption_away():
    for chain in ("INPUT_ZONES", "INPUT_POLICIES", "filter_INPUT_ZONES"):
        assert ("warning", RELOADED) in found("29.9.2", chain=chain)
    assert ("warning", RELOADED) not in found("29.9.2", chain="filter_INPUT_POLICIES")
    assert ("warning", RELOADED) not in found("29.9.2")
    assert found(GOOD, chain="INPUT_ZONES") == set()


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
def test_direct_rules_and_the_backports_of_rhel_count(chain, firewalld, deletes):
    assert (("warning", RELOADED) in found("29.9.2", chain=chain, firewalld=firewalld)) is deletes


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
def test_published_ports_under_firewalld_and_the_dns_of_29_1(version, chain, sources):
    assert [matters.split(",")[0] for _, matters in found(version, encrypted=False, chain=chain)] == sources


def test_autolock_and_aliases_matter_only_to_a_swarm_that_has_them():
    def sources(version, autolock, aliases):
        networks = [{"Target": "id", "Aliases": aliases}]
        contents = parse_contents(
            [{"Spec": {"Name": "web", "TaskTemplate": {"Networks": networks}}}], *[()] * 4
        )
        facts = replace(swarm_of(version), swarm=SwarmFacts({}, Cluster(autolock=autolock), contents))
        return [finding.matters for finding in engines(facts)]

    assert sources("29.4.3", True, None) == ["moby/moby#52479"]
    assert sources("29.4.3", False, ["front"]) == ["moby/moby#52236"]
    assert sources("29.5.0", True, ["front"]) == []


def test_users_of_a_host_are_a_note():
    assert found("29.8.1") == {("note", USERS)}
    assert found("25.0.19") == found("29.8.2") == set()


def test_each_has_its_words():
    for advisory in table():
        assert advisory.where <= {*CONDITIONS, "swarm", "store", "encrypted"}
        assert UPGRADE in advisory.where or advisory.fix.startswith("upgrade ")
        assert all(first < mended for first, mended in advisory.versions)


def swarm_of(*versions):
    site = Site(inventory_of(len(versions), backend="swarm", store={}))
    for box, version in zip(site.boxes.values(), versions, strict=True):
        box.version = version
    return site.facts()


def test_an_engine_that_breaks_any_overlay_is_told_by_preflight_and_in_a_column():
    facts = swarm_of("28.1.1", "28.2.2", "28.3.0")
    (finding,) = (f for f in findings(facts) if f.check == "engine.advisory")
    assert (finding.host, finding.severity) == ("host2", "warning")
    rows = shown(abilities(facts.fleet, facts.hosts, engines(facts)), 200).splitlines()[:4]
    assert [row.split()[-1] for row in rows] == ["advisories", "-", "moby/moby#50232", "-"]


@pytest.mark.parametrize(
    ("now", "to", "told"),
    [
        ("26.1.5", "27", []),
        ("26.1.5", "28.5.2", ["28.5.2 drops"]),
        ("28.1.1", "28.2", ["28.2 loses"]),
        ("28.2.2", "28.3", []),
        ("28.5.2", "29.0.1", ["29.0.1 refuses", "29.0.1 keeps", "29.0.1 can't"]),
        ("28.5.2", "29", ["29, in", "29, in", "29 refuses", "29 keeps", "29 can't"]),
    ],
)
def test_an_upgrade_tells_only_what_it_brings(now, to, told):
    assert [" ".join(f.seen.split()[1:3]) for f in of_upgrade(swarm_of(now, now), to)] == told


def test_the_page_has_every_line():
    page = (Path(__file__).parents[4] / "docs/advisories.md").read_text().replace("`overweave ", "`fab ")
    lines = [line for line in script("advisories.txt").splitlines() if not line.startswith("#")]
    assert [line for line in lines if f"| {line} |" not in page] == []
