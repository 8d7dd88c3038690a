"""Backends are found by their names, also by the entry points of other packages."""

from __future__ import annotations

import pytest
from tests.lab import minimal_backend

from overweave.cli.execution.fleet import load_fleet
from overweave.core import registry
from overweave.core.errors import InventoryError, UsageError
from overweave.fleet.interface.lookup import backend_of
from overweave.inventory.load import parse_fleet


@pytest.fixture
def installed(tmp_path, monkeypatch):
    package = tmp_path / "minimal-1.dist-info"
    package.mkdir()
    (package / "METADATA").write_text("Name: minimal\nVersion: 1\n")
    points = "minimal = tests.lab.minimal_backend:BACKEND\nswarm = nowhere:BACKEND\n"
    (package / "entry_points.txt").write_text(f"[overweave.backends]\n{points}")
    monkeypatch.syspath_prepend(tmp_path)
    registry.list_installed_backends.cache_clear()
    yield
    registry.list_installed_backends.cache_clear()


def test_builtin_backend_lookup_skips_entry_point_scan(installed):
    assert registry.find_backend_path("swarm") == "overweave.backends.swarm.backend:BACKEND"
    assert registry.list_installed_backends.cache_info().misses == 0


def test_plugin_backend_can_be_selected_in_inventory_or_on_command_line(installed):
    assert backend_of(parse_fleet("{backend: minimal, hosts: [a]}")) is minimal_backend.BACKEND
    assert load_fleet(["a"], may_be_lab=False, backend="minimal").backend == "minimal"


@pytest.mark.parametrize("name", ["other", "cluster_store", "../cli"])
def test_unknown_backend_error_lists_installed_backends(installed, name):
    with pytest.raises(InventoryError, match=f"should be 'auto', .* or 'minimal', not '{name}'"):
        parse_fleet(f"{{backend: {name}, hosts: [a]}}")
    with pytest.raises(UsageError, match=r"take auto, consul, etcd, .*swarm or minimal"):
        load_fleet(["a"], may_be_lab=False, backend=name)
