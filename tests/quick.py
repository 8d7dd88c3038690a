"""Which tests `scripts/test --quick` leaves out of tests/unit and tests/golden."""

import re

import pytest

SLOW = (
    # They take about ten seconds or more, and the first one downloads packages.
    "unit/test_(package|patterns|second_try|docs_commands).py",
    # They need OpenSSH's programs.
    "unit/remote/ssh/",
    "unit/cli/test_vagrant_option.py",
    "unit/inventory/test_(ansible|recognise|ssh_config|vagrant_program).py",
    # They need Vagrant, zsh or fish.
    "unit/test_vagrant.py",
    "unit/cli/test_completion.py",
)
"""Patterns of test ids."""


def pytest_itemcollected(item):
    if any(re.search(pattern, item.nodeid) for pattern in SLOW):
        item.add_marker(pytest.mark.slow)
