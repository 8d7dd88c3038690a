"""The unit that makes an engine wait for its address: which hosts get it, and its script with a stub `ip`."""

from __future__ import annotations

import subprocess

import pytest

from overweave.core.command import CommandResult
from overweave.core.model import Access, Host
from overweave.core.render import read_bundled_script
from overweave.network.units import address_unit
from overweave.remote.facts.installed.address_unit import (
    FOLDER,
    SCRIPT,
    UNIT,
    UNIT_FILE,
    AddressUnit,
    question,
)
from overweave.remote.steps import InstallUnit, RemoveUnit

HOST = Host("a", Access("10.0.0.1"), advertise="wg0")
FILES = address_unit.render_unit_files("wg0")


def test_systemd_unit_that_waits_for_host_ip_is_ordered_before_docker():
    unit = FILES[UNIT_FILE]
    for line in (
        "Before=docker.service",
        "WantedBy=docker.service",
        f"ExecStart=/usr/bin/env sh {SCRIPT} wg0",
    ):
        assert f"\n{line}\n" in unit


def test_only_hosts_with_explicit_advertise_address_get_systemd_unit_that_waits_for_it():
    (step,) = address_unit.plan_unit_update(HOST, AddressUnit())
    assert step == InstallUnit("a", "the engine waits for wg0 at boot", UNIT, FILES, {}, FOLDER)
    assert address_unit.plan_unit_update(HOST, AddressUnit(FILES, enabled=True)) == []
    unnamed = Host("a", Access("10.0.0.1"))
    assert address_unit.plan_unit_update(unnamed, AddressUnit()) == []
    (step,) = address_unit.plan_unit_update(unnamed, AddressUnit(FILES, enabled=True))
    assert step == RemoveUnit(
        "a", "the inventory names no address for the host", UNIT, (SCRIPT, UNIT_FILE), FOLDER
    )


@pytest.mark.parametrize(("status", "enabled"), [(0, True), (1, False)])
def test_files_and_enabled_state_of_wait_for_address_service_are_parsed_from_host_output(status, enabled):
    results = [
        CommandResult(q, status, text, "")
        for q, text in zip(question.queries, ("", "script", "unit"), strict=True)
    ]
    assert question.parse(results) == AddressUnit({SCRIPT: "script", UNIT_FILE: "unit"}, enabled)


@pytest.fixture
def wait(tmp_path):
    """Run the program with an `ip` that knows the addresses in a file, and a `sleep` that adds one."""
    known = tmp_path / "known"
    known.write_text("")

    def program(name, text):
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)

    program("ip", f'[ "$*" = "-4 -oneline address show $(cat {known})" ] && echo there')

    def run(advertise, comes, limit=120):
        program("sleep", f'echo "{comes}" > {known}')
        text = read_bundled_script("network/units/wait-for-address.sh").replace("limit=120", f"limit={limit}")
        return subprocess.run(
            ("/bin/sh", "-c", text, "sh", advertise),
            env={"PATH": f"{tmp_path}:/usr/bin:/bin"},
            capture_output=True,
            text=True,
            check=False,
        )

    return run


@pytest.mark.parametrize(("advertise", "comes"), [("wg0", "dev wg0"), ("10.0.0.1", "to 10.0.0.1")])
def test_wait_script_exits_when_address_appears(wait, advertise, comes):
    late = wait(advertise, comes)
    assert late.returncode == 0, late.stderr
    first, last = late.stdout.splitlines()
    assert first == f"Docker waits until {advertise} is there, for 120 s at most"
    assert last.startswith(f"{advertise} is there after ")
    assert wait(advertise, comes).stdout == "", "it is there already"


def test_wait_script_fails_with_message_on_timeout(wait):
    ended = wait("wg0", "dev wg1", limit=0)
    assert (ended.returncode, ended.stdout) == (1, "wg0 is not there after 0 s: Docker starts without it\n")
