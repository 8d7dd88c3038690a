"""Control groups of a host, on folders that stand for the kernel's."""

from __future__ import annotations

from overweave.lab import cgroups


def test_thaw_resumes_frozen_containers_in_nested_cgroups(tmp_path):
    freezer, memory = tmp_path / "freezer/host1", tmp_path / "memory/host1"
    paused = freezer / "docker/c0ffee/freezer.state"
    for folder in (paused.parent, memory / "docker/c0ffee"):
        folder.mkdir(parents=True)
    paused.write_text("FROZEN")
    cgroups.thaw_groups([freezer, memory, tmp_path / "gone/host1"])
    assert paused.read_text() == "THAWED"
    assert not list(memory.rglob("freezer.state"))
