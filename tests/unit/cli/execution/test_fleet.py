"""Tests of how the command line selects the inventory and the backend."""

from __future__ import annotations

import pytest

from overweave.cli.commands import inventory as inventory_tasks
from overweave.cli.execution import fleet as choice
from overweave.cli.execution import inventory_file
from overweave.core.errors import InventoryError, UsageError


@pytest.fixture
def inventory(tmp_path):
    file = tmp_path / "fleet.yml"
    file.write_text("backend: swarm\nswarm: {managers: 1}\nhosts: {a: , b: }\n")
    return str(file)


@pytest.mark.parametrize(
    ("asked", "backend"), [("", "swarm"), ("auto", "auto"), ("consul", "consul"), ("swarm", "swarm")]
)
def test_backend_option_overrides_inventory_only_when_given(inventory, asked, backend):
    fleet = choice.load_fleet([], inventory, backend=asked)
    assert (fleet.backend, fleet.swarm.managers) == (backend, 1)
    assert choice.load_fleet(["a"], inventory, backend=asked).backend == backend


def test_backend_defaults_to_auto_without_inventory():
    assert choice.load_fleet(["a"], may_be_lab=False).backend == "auto"
    assert choice.load_fleet(["a"], may_be_lab=False, backend="swarm").backend == "swarm"


def test_encrypted_network_is_refused_with_consul_backend_option(tmp_path):
    file = tmp_path / "fleet.yml"
    file.write_text("{backend: swarm, hosts: {a: }, network: {options: {encrypted: ''}}}")
    assert choice.load_fleet([], str(file)).in_swarm
    with pytest.raises(InventoryError) as caught:
        choice.load_fleet([], str(file), backend="consul")
    assert str(caught.value) == (
        "network.options.encrypted: works in Swarm mode only: with a cluster store containers fail to join\n"
        "  -> remove it, or say `backend: swarm`"
    )


def test_backend_option_conflicting_with_store_kind_is_refused(tmp_path):
    file = tmp_path / "inventory.yml"
    file.write_text("hosts: {a: }\nstore: {kind: etcd}\n")
    with pytest.raises(UsageError) as caught:
        choice.load_fleet([], str(file), backend="consul")
    assert str(caught.value) == (
        "--backend is consul, and the inventory's store is one of etcd\n"
        "  -> leave the option out, or change `store: kind:`"
    )
    assert choice.load_fleet([], str(file), backend="etcd").store.kind == "etcd"


@pytest.mark.parametrize("asked", ["kubernetes", "Swarm", "consul "])
def test_unknown_backend_is_refused(inventory, asked):
    with pytest.raises(UsageError) as caught:
        choice.load_fleet([], inventory, backend=asked)
    assert (
        str(caught.value)
        == f"--backend: there is no '{asked}'\n  -> take auto, consul, etcd, routed or swarm"
    )
    assert caught.value.exit_code == 2


def test_no_hosts_error_suggests_named_lab_inventories(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv(inventory_file.INVENTORY_ENV_VAR, raising=False)
    (tmp_path / "inventory").mkdir()
    for name in ("lab-b", "lab-a", "example"):
        (tmp_path / f"inventory/{name}.yml").write_text("hosts: {a: }\n")
    with pytest.raises(UsageError) as caught:
        choice.load_fleet([])
    assert str(caught.value) == (
        "no hosts\n  -> give them with -H host1,host2, or take those of a lab: "
        "--inventory inventory/lab-a.yml or --inventory inventory/lab-b.yml"
    )
    with pytest.raises(UsageError) as caught:
        choice.load_fleet([], may_be_lab=False)
    assert "lab" not in str(caught.value)
    assert choice.load_fleet(["web"]).names == ("web",)


def test_missing_inventory_error_names_environment_variable(tmp_path, monkeypatch):
    monkeypatch.setenv(inventory_file.INVENTORY_ENV_VAR, str(tmp_path / "gone.yml"))
    with pytest.raises(InventoryError) as caught:
        choice.load_fleet([])
    assert str(caught.value) == (
        f"{tmp_path}/gone.yml: no such inventory\n"
        "  -> OVERWEAVE_INVENTORY in the environment names it: correct it, or `unset OVERWEAVE_INVENTORY`"
    )


def test_inventory_from_init_is_default_when_no_hosts_are_given(tmp_path, monkeypatch):
    monkeypatch.delenv(inventory_file.INVENTORY_ENV_VAR, raising=False)
    written = tmp_path / inventory_tasks.DEFAULT_INVENTORY_FILE
    written.parent.mkdir()
    written.write_text("hosts: {web: , db: }\nnetwork: {name: shop}\n")
    (tmp_path / "below").mkdir()
    monkeypatch.chdir(tmp_path / "below")
    assert choice.load_fleet([]).names == ("web", "db")
    assert choice.load_fleet([], may_be_lab=False).network.name == "shop"
    assert inventory_file.find_inventory_file([]) == written
    assert choice.load_fleet(["web"]).network.name == "overweave", "-H alone is a fleet of its own"
    assert inventory_file.find_inventory_file(["web"]) is None
    (written.parent / "lab.yml").write_text("hosts: {host1: }\n")
    assert choice.load_fleet([]).names == ("host1",)
