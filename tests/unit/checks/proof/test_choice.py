"""Which checks a proof makes, by regular expressions."""

from __future__ import annotations

import pytest

from overweave.checks.proof.choice import ALL_CHECK_NAMES, OVERLAY_ONLY, Choice, select_checks
from overweave.checks.proof.matrix import OVERLAY_CHECKS, UNDERLAY_CHECKS
from overweave.core.errors import UsageError


def test_all_checks_are_selected_by_default():
    assert select_checks() == Choice()
    assert (select_checks().overlay, select_checks().underlay, select_checks().isolation) == (
        OVERLAY_CHECKS,
        UNDERLAY_CHECKS,
        True,
    )
    assert select_checks().whole
    assert OVERLAY_ONLY.whole
    assert (OVERLAY_ONLY.underlay, OVERLAY_ONLY.isolation, OVERLAY_ONLY.clear) == ((), False, True)


@pytest.mark.parametrize(
    ("check", "exclude", "overlay", "underlay", "isolation"),
    [
        ("^(dns|icmp)$", "", ("dns", "icmp"), (), False),
        ("icmp", "", ("icmp",), ("icmp",), False),
        ("^tcp$", "", ("tcp",), (), False),
        ("tcp", "", ("tcp",), ("tcp-7946",), False),
        ("", "^underlay|isolation", OVERLAY_CHECKS, (), False),
        ("", "tcp|mtu", ("dns", "icmp", "udp", "connect", "vxlan"), ("icmp", "udp-4789", "udp-7946"), True),
        ("dns|isol", "nothing", ("dns",), (), True),
    ],
)
def test_check_and_exclude_patterns_select_checks_by_regex_search(
    check, exclude, overlay, underlay, isolation
):
    made = select_checks(check, exclude)
    assert (made.overlay, made.underlay, made.isolation) == (overlay, underlay, isolation)
    assert made.whole is (overlay == OVERLAY_CHECKS)


def test_unencrypted_traffic_check_runs_only_alongside_a_check_that_generates_traffic():
    assert (select_checks("clear").overlay, select_checks("clear").clear) == (("icmp",), True)
    assert not select_checks("", "clear").clear
    assert not select_checks("", "clear").whole
    assert not select_checks("", "icmp|udp|connect|tcp|mtu|vxlan").clear


def test_filtering_checks_preserves_timeout_repeat_count_and_fresh_containers_flag():
    made = select_checks("dns", timeout=0.1, repeat=1000, fresh=True)
    assert (made.timeout, made.repeat, made.fresh) == (0.1, 1000, True)


@pytest.mark.parametrize(
    ("given", "message"),
    [
        (
            {"check": "dns("},
            "--check dns(: not a regular expression: missing ), unterminated subpattern at position 3\n"
            "  -> as in --check 'dns|icmp'",
        ),
        (
            {"exclude": "*"},
            "--exclude *: not a regular expression: nothing to repeat at position 0\n"
            "  -> as in --check 'dns|icmp'",
        ),
        (
            {"check": "d{99999999999}"},
            "--check d{99999999999}: not a regular expression: the repetition number is too large\n"
            "  -> as in --check 'dns|icmp'",
        ),
        (
            {"check": "underlay"},
            f"--check and --exclude leave no check of the overlay\n  -> checks: {', '.join(ALL_CHECK_NAMES)}",
        ),
        (
            {"exclude": "."},
            f"--check and --exclude leave no check of the overlay\n  -> checks: {', '.join(ALL_CHECK_NAMES)}",
        ),
        ({"timeout": 0}, "--timeout 0 is not between 0.1 and 60 s\n  -> as in --timeout 3"),
        ({"timeout": float("nan")}, "--timeout nan is not between 0.1 and 60 s\n  -> as in --timeout 3"),
        ({"timeout": 61}, "--timeout 61 is not between 0.1 and 60 s\n  -> as in --timeout 3"),
        ({"repeat": 0}, "--repeat 0 is not between 1 and 1000\n  -> as in --repeat 5"),
        ({"repeat": 1001}, "--repeat 1001 is not between 1 and 1000\n  -> as in --repeat 5"),
    ],
)
def test_invalid_check_pattern_timeout_or_repeat_is_refused(given, message):
    with pytest.raises(UsageError) as caught:
        select_checks(**given)
    assert str(caught.value) == message
