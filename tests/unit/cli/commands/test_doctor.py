"""Tests of the prompt about hosts that neither the store nor the gossip knows any more."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from overweave.backends.cluster_store.steps.endpoints import DisconnectEndpoint
from overweave.cli.commands import doctor
from overweave.core.errors import UsageError
from overweave.core.findings import error
from overweave.fleet.fault import Checkup, Fault

STEPS = tuple(DisconnectEndpoint("host1", "", n * 64, f"app{n}", "a", "overweave", "10.0.0.13") for n in "12")
FOUND = Checkup(("host1",), tuple(Fault(error("endpoints.stale", ""), (step,)) for step in STEPS), 0.0)


def test_prompt_to_declare_host_dead_names_its_address_endpoints_and_consequences():
    assert doctor.format_gone_host_prompt("10.0.0.13", STEPS) == (
        "The host at 10.0.0.13 was not asked, and neither the store nor the gossip knows it now. "
        "Disconnect its endpoints app1 (overweave), app2 (overweave); if that host does come back, stop its "
        "engine, remove /var/lib/docker/network/files/local-kv.db, and start it: otherwise no container can "
        "join there. Is it true that the host at 10.0.0.13 does not come back?"
    )


def fail_if_reported(found):
    raise AssertionError("nobody is asked")


PROMPT_SCRIPT = """\
from tests.unit.cli.commands.test_doctor import FOUND, doctor
told = []
assert doctor.GoneHosts([], yes=False, report=told.append)(FOUND) == frozenset()
assert told == [FOUND]
"""


def test_prompt_to_declare_host_dead_shows_doctor_report_and_treats_ctrl_d_as_no():
    pty_master, terminal = os.openpty()
    try:
        os.write(pty_master, b"\x04")
        process = subprocess.run(
            (sys.executable, "-c", PROMPT_SCRIPT), stdin=terminal, stderr=subprocess.PIPE, text=True
        )
    finally:
        os.close(pty_master)
        os.close(terminal)
    assert (process.returncode, process.stderr) == (
        0,
        f"{doctor.format_gone_host_prompt('10.0.0.13', STEPS)} [y/N] \n",
    )


def test_yes_option_does_not_declare_host_gone():
    assert doctor.GoneHosts([], yes=True, report=fail_if_reported)(FOUND) == frozenset()


@pytest.mark.parametrize("words", [["10.0.0.13,10.0.0.14"], ["10.0.0.13", " 10.0.0.14 "]])
def test_hosts_named_with_gone_option_are_declared_dead_without_prompting(words):
    assert doctor.GoneHosts(words, yes=False, report=fail_if_reported)(FOUND) == {"10.0.0.13", "10.0.0.14"}


def test_gone_option_requires_ipv4_address():
    with pytest.raises(UsageError) as caught:
        doctor.GoneHosts(["10.0.0.1,host3"], yes=False, report=fail_if_reported)
    assert str(caught.value) == (
        "--gone host3: this is not an IPv4 address\n"
        "  -> give the address that the host's engine advertised: `overweave doctor` names it"
    )
