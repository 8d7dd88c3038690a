"""Kernel limits are raised for the first lab and restored after the last. External changes are kept."""

from __future__ import annotations

import pytest

from overweave.lab.machine import MIN_KERNEL_LIMITS, Machine

ORIGINAL_LIMITS = {
    "fs/inotify/max_user_instances": 128,
    "fs/inotify/max_user_watches": 1000000,
    "net/ipv4/neigh/default/gc_thresh3": 1024,
    "net/ipv4/neigh/default/gc_thresh2": 512,
    "net/ipv4/neigh/default/gc_thresh1": 128,
}


@pytest.fixture
def machine(tmp_path):
    """Return a machine with temporary folders in place of the kernel's. Its /proc/sys has no IPv6."""
    fake_machine = Machine(*(tmp_path / name for name in ("sys", "netns", "shared")))
    for name, value in ORIGINAL_LIMITS.items():
        (fake_machine.limits / name).parent.mkdir(parents=True, exist_ok=True)
        (fake_machine.limits / name).write_text(f"{value}\n")
    return fake_machine


def read_limits(machine):
    return {name: int((machine.limits / name).read_text()) for name in ORIGINAL_LIMITS}


@pytest.fixture
def labs(tmp_path):
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "lab.json").write_text("{}")
    return tmp_path / "one", tmp_path / "two"


RAISED_LIMITS = {name: max(value, MIN_KERNEL_LIMITS[name]) for name, value in ORIGINAL_LIMITS.items()}


def test_kernel_limits_are_raised_once_and_restored_after_last_lab(machine, labs):
    one, two = labs
    machine.register_lab(one)
    assert read_limits(machine) == RAISED_LIMITS
    machine.register_lab(two)
    machine.register_lab(two)
    machine.leave(one)
    assert read_limits(machine) == RAISED_LIMITS
    machine.leave(two)
    assert read_limits(machine) == ORIGINAL_LIMITS
    assert not machine.shared.exists()


def test_sysctl_limits_are_restored_even_if_another_lab_was_deleted_without_teardown(machine, labs):
    one, two = labs
    machine.register_lab(one)
    machine.register_lab(two)
    (one / "lab.json").unlink()
    machine.leave(two)
    assert read_limits(machine) == ORIGINAL_LIMITS


def test_externally_changed_kernel_limit_is_not_restored(machine, labs):
    machine.register_lab(labs[0])
    changed = machine.limits / "net/ipv4/neigh/default/gc_thresh3"
    changed.write_text("100000")
    machine.leave(labs[0])
    assert read_limits(machine) == {**ORIGINAL_LIMITS, "net/ipv4/neigh/default/gc_thresh3": 100000}


def test_sysctl_limits_reset_by_reboot_are_raised_again_and_restored_at_teardown(machine, labs):
    machine.register_lab(labs[0])
    for name, value in ORIGINAL_LIMITS.items():
        (machine.limits / name).write_text(str(value))
    machine.register_lab(labs[0])
    assert read_limits(machine) == RAISED_LIMITS
    machine.leave(labs[0])
    assert read_limits(machine) == ORIGINAL_LIMITS


@pytest.mark.parametrize("existed", [True, False])
def test_netns_folder_is_removed_only_if_lab_created_folder(machine, labs, existed):
    if existed:
        machine.netns.mkdir()
    machine.register_lab(labs[0])
    machine.netns.mkdir(exist_ok=True)
    machine.leave(labs[0])
    assert machine.netns.exists() == existed
