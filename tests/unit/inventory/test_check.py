"""``check:`` of an inventory."""

import pytest

from overweave.agent.model.records import Accept, Target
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
