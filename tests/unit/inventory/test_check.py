"""``check:`` of an inventory."""

import pytest

from overweave.agent.model.records import Accept, Target
from overweave.agent.model.visits import ListedVisit
from overweave.core.compose import WantedVisits
from overweave.core.errors import InventoryError
from overweave.core.model import Check
from overweave.inventory.load import parse_fleet


def parse_check_section(text):
    return parse_fleet(f"hosts: {{a: , b: }}\ncheck:\n  {text}\n").check


def test_check_section_parses_egress_probe_targets_and_rules_for_tolerated_problems():
    assert parse_check_section("") == Check()
    assert parse_check_section("egress: DB.example.com:5432").egress == (Target("db.example.com", 5432),)
    assert parse_check_section("egress: [10.0.0.1, 10.0.0.1:22, 10.0.0.1]").egress == (
        Target("10.0.0.1"),
        Target("10.0.0.1", 22),
    )
    assert parse_check_section(
        "accept: [{finding: Egress, hosts: a, containers: [007, 'vpn-*'], reason: no}]"
    ).accept == (Accept("egress", ("a",), ("007", "vpn-*"), "no"),)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("egress: https://example.com", "check.egress.0: 'https://example.com' is a URL; write HOST:PORT"),
        ("egress: ['fd00::1']", "is IPv6"),
        ("egress: db:65536", "has no TCP port"),
        ("egress: 10.0.0.256", "names no host"),
        ("egress: [443]", "names no host"),
        (f"egress: [{', '.join(f'h{n}' for n in range(21))}]", "at most 20"),
        ("accept: [{hosts: a}]", "check.accept.0.finding: is missing"),
        ("accept: [{finding: no egress}]", "is not the name of a finding"),
        ("accept: [{finding: egress, host: a}]", "did you mean 'hosts'?"),
        ("accept: [{finding: egress, hosts: [c]}]", "check.accept.0.hosts"),
        ("accept: [{finding: egress, hosts: []}]", "check.accept.0.hosts: is empty"),
    ],
)
def test_invalid_check_settings_are_refused(text, message):
    with pytest.raises(InventoryError) as refused:
        parse_check_section(text)
    assert message in str(refused.value)


def parse_visits(text):
    return parse_fleet(f"hosts: {{a: }}\ncompose:\n  - file: shop\n    visits: {text}\n").compose[0].visits


def test_visits_of_a_project_are_urls_mappings_or_off():
    assert parse_visits("") == parse_visits("true") == WantedVisits()
    assert parse_visits("off") == WantedVisits(is_off=True)
    assert parse_visits("HTTPS://Shop.test").listed == (ListedVisit("https", "shop.test", 443),)
    (listed,) = parse_visits("[{url: 'http://a:81?b#c', status: 401, text: 1.0, service: edge/proxy}]").listed
    assert listed == ListedVisit("http", "a", 81, "/?b", (401,), "1.0", "edge", "proxy")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("shop.test/up", "compose.0.visits.0.url: 'shop.test/up' is no URL such as https://"),
        ('"http://shop.test/a\\r\\nX: y"', "is no URL"),
        ("ftp://shop.test/", "is no URL"),
        ("http://shop.test:0/", "has no TCP port"),
        ("http://me:secret@shop.test/", "has a user or a password"),
        ("[{status: 200}]", "compose.0.visits.0.url: is missing"),
        ("[{url: 'http://a', status: 2xx}]", "compose.0.visits.0.status.0"),
        ("[{url: 'http://a', status: 99}]", "greater than or equal to 200"),
        ("[{url: 'http://a', txt: b}]", "did you mean 'text'?"),
        ("[{url: 'http://a', service: a/b/c}]", "is neither SERVICE nor PROJECT/SERVICE"),
    ],
)
def test_bad_visit_is_refused_with_its_key(text, message):
    with pytest.raises(InventoryError) as raised:
        parse_visits(text)
    assert message in str(raised.value)
    assert "secret" not in str(raised.value)
