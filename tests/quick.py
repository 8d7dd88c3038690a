"""Which tests `scripts/test --quick` leaves out of tests/unit and tests/golden."""

import re

import pytest

SLOW = (
    # They read the whole repository, or start pytest; and the first one downloads packages.
    "unit/test_(package|patterns|second_try|claims|docs_commands|docs_output|hints|named_files).py",
    "unit/scripts/test_site.py",
    # They start an interpreter or a shell script again and again.
    "unit/cli/test_(always_written|collection|fabfile|usage).py",
    "unit/overlay/(test_boot_unit|proof/test_busybox).py",
    "unit/remote/test_(audit|lock).py",
    # Large fleets and large input, where other cases have small ones.
    "golden/test_growth.py",
    r"test_one_plan_deploys_a_clean_site.*\[25-",
    r"test_a_grid_never_takes_more_room.*-(50|100)\]",
    "test_rows_are_input_and_not_words",
    "unit/cli/report/test_any_proof.py",
    # They need OpenSSH's programs.
    "unit/remote/ssh/",
    "unit/cli/test_vagrant_option.py",
    "unit/inventory/test_(ansible|recognise|ssh_config|vagrant_program).py",
    # It downloads Prometheus.
    "unit/cli/test_alerts.py",
    # They need Vagrant, zsh or fish.
    "unit/test_vagrant.py",
    "unit/cli/test_completion.py",
)
"""Patterns of test ids."""


def pytest_itemcollected(item):
    if any(re.search(pattern, item.nodeid) for pattern in SLOW):
        item.add_marker(pytest.mark.slow)
