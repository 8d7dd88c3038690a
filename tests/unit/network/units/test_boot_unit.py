"""The plan and the facts of the boot unit, which completes what Docker abandons at boot."""

from __future__ import annotations

import pytest

from overweave.core.command import CommandResult
from overweave.network.units import boot_unit
from overweave.remote.facts.installed.boot_unit import (
    ADDRESS_SCRIPT,
    FOLDER,
    FORMER_GOSSIP_SCRIPT,
    GOSSIP_SCRIPT,
    KEPT_DOWN,
    RESTART_FILE,
    RESTART_FILES,
    RESTART_UNIT,
    SCRIPT,
    UNIT,
    UNIT_FILE,
    BootUnit,
    question,
)
from overweave.remote.steps import InstallUnit, RemoveUnit

PEERS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}
WANTED_FILES = boot_unit.render_boot_unit_files("10.0.0.2", PEERS)


def test_boot_recovery_service_starts_after_docker_with_own_ip_as_first_argument():
    unit = WANTED_FILES[UNIT_FILE]
    assert f"\nExecStart=/bin/sh {SCRIPT} 10.0.0.2 10.0.0.1 10.0.0.3\n" in unit
    for line in (
        "After=docker.service",
        "PartOf=docker.service",
        "Type=simple",
        "TimeoutStopSec=5",
        "WantedBy=docker.service",
    ):
        assert f"\n{line}\n" in unit


@pytest.mark.parametrize(
    ("its", "why"),
    [
        (BootUnit(), boot_unit.INSTALL_REASON),
        (BootUnit(WANTED_FILES | {SCRIPT: "older"}, enabled=True), "it differs from what is wanted"),
        (BootUnit({SCRIPT: WANTED_FILES[SCRIPT]}, enabled=True), "it differs from what is wanted"),
        (BootUnit(WANTED_FILES, enabled=False), "it is disabled"),
    ],
)
def test_boot_unit_is_installed_when_missing_outdated_or_disabled(its, why):
    assert boot_unit.plan_boot_unit_install("b", its, "10.0.0.2", PEERS) == [
        InstallUnit("b", why, UNIT, WANTED_FILES, its.files, FOLDER, daemon=RESTART_UNIT)
    ]


def test_boot_unit_install_and_removal_are_idempotent():
    assert (
        boot_unit.plan_boot_unit_install("b", BootUnit(WANTED_FILES, enabled=True), "10.0.0.2", PEERS) == []
    )
    assert boot_unit.plan_boot_unit_removal("b", BootUnit()) == []
    (step,) = boot_unit.plan_boot_unit_removal("b", BootUnit(WANTED_FILES, enabled=True))
    assert step == RemoveUnit(
        "b", "the deployment created it", UNIT, (*WANTED_FILES, KEPT_DOWN, f"{KEPT_DOWN}.new"), FOLDER
    )


def test_restart_unit_stays_until_the_last_network_of_a_host_goes():
    both = BootUnit(WANTED_FILES, enabled=True, is_restart_shared=True, is_restart_enabled=True)
    assert boot_unit.plan_restart_unit_install("b", both) == []
    assert boot_unit.plan_restart_unit_removal("b", both, "") == []
    assert boot_unit.plan_boot_unit_removal("b", both)[0].files == (GOSSIP_SCRIPT, UNIT_FILE)
    routed = BootUnit(boot_unit.render_restart_unit_files(), is_restart_shared=True)
    assert boot_unit.plan_boot_unit_removal("b", routed) == []
    assert {*boot_unit.plan_restart_unit_removal("b", routed, "")[0].files} > {*RESTART_FILES, KEPT_DOWN}


def test_legacy_perl_script_is_removed_and_restored_on_rollback():
    former = BootUnit(
        {SCRIPT: "old", FORMER_GOSSIP_SCRIPT: "perl", UNIT_FILE: WANTED_FILES[UNIT_FILE]}, enabled=True
    )
    (install,), (remove,) = (
        boot_unit.plan_boot_unit_install("b", former, "10.0.0.2", PEERS),
        boot_unit.plan_boot_unit_removal("b", former),
    )
    assert f"\nrm -f {FORMER_GOSSIP_SCRIPT}\n" in install.change().words[2]
    assert f"printf %s perl > {FORMER_GOSSIP_SCRIPT}\n" in install.undo().text
    assert f"\nrm -f {RESTART_FILE} {GOSSIP_SCRIPT} {ADDRESS_SCRIPT}\n" in install.undo().text
    assert FORMER_GOSSIP_SCRIPT in remove.files


@pytest.mark.parametrize(
    ("shown", "enabled", "failed"),
    [
        ("UnitFileState=enabled\nActiveState=failed\n", True, True),
        ("UnitFileState=disabled\nActiveState=inactive\n", False, False),
        ("nonsense", False, False),
    ],
)
def test_boot_unit_query_parses_files_and_unit_state(shown, enabled, failed):
    outputs = (shown, "", "script", "", "", "unit", "", "", "")
    results = [
        CommandResult(query, 0, text, "") for query, text in zip(question.queries, outputs, strict=True)
    ]
    assert question.parse(results) == BootUnit({SCRIPT: "script", UNIT_FILE: "unit"}, enabled, failed)
