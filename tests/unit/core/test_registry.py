"""Backends are found by their folders, and by the entry points of other packages."""

from __future__ import annotations

import pytest
from tests.lab import minimal_backend

from overweave.cli.fleet import fleet
from overweave.core import registry
from overweave.core.errors import InventoryError, UsageError
from overweave.inventory.load import parse_fleet
from overweave.overlay.backend import backend_of


@pytest.fixture
def installed(tmp_path, monkeypatch):
    package = tmp_path / "minimal-1.dist-info"
    package.mkdir()
    (package / "METADATA").write_text("Name: minimal\nVersion: 1\n")
    points = "minimal = tests.lab.minimal_backend:BACKEND\nswarm = nowhere:BACKEND\n"
    (package / "entry_points.txt").write_text(f"[overweave.backends]\n{points}")
    monkeypatch.syspath_prepend(tmp_path)
    registry.installed.cache_clear()
    yield
    registry.installed.cache_clear()


def test_a_name_of_a_folder_needs_no_scan_of_entry_points(installed):
    assert registry.find("swarm") == "overweave.backends.swarm.backend:BACKEND"
    assert registry.installed.cache_info().misses == 0


def test_the_inventory_and_the_option_take_a_backend_of_another_package(installed):
    assert backend_of(parse_fleet("{backend: minimal, hosts: [a]}")) is minimal_backend.BACKEND
    assert fleet(["a"], may_be_lab=False, backend="minimal").backend == "minimal"


@pytest.mark.parametrize("name", ["other", "cluster_store", "../cli"])
def test_an_unknown_name_is_refused_with_all_that_are_installed(installed, name):
    with pytest.raises(InventoryError, match=f"should be 'auto', .* or 'minimal', not '{name}'"):
        parse_fleet(f"{{backend: {name}, hosts: [a]}}")
    with pytest.raises(UsageError, match=r"take auto, consul, etcd, .*swarm or minimal"):
        fleet(["a"], may_be_lab=False, backend=name)
