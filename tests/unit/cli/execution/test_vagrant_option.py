"""Tests of --vagrant: hosts come from Vagrant and other settings from an inventory."""

from __future__ import annotations

import os
from pathlib import Path

import fabric
import pytest

from overweave.cli.execution import fleet as choice
from overweave.cli.execution import inventory_file
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.shell.collection import collect
from overweave.core.errors import InventoryError, UsageError
from overweave.core.model import Access

FAKE_VAGRANT_SCRIPT = """\
#!/bin/sh
case $1 in
status) for name in 1 2 3; do printf '1,host%s,provider-name,virtualbox\\n' $name; done
        printf '1,host%s,state,%s\\n' 1 running 2 running 3 not_created ;;
ssh-config) shift; for name; do
    printf 'Host %s\\n  HostName 127.0.0.1\\n  Port 22%s\\n  User vagrant\\n' "$name" "${name#host}"
    done ;;
esac
"""


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    """The current directory, with a Vagrantfile and a fake vagrant program that reports its machines."""
    (tmp_path / "vagrant").mkdir()
    (tmp_path / "vagrant/Vagrantfile").touch()
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/vagrant").write_text(FAKE_VAGRANT_SCRIPT)
    (tmp_path / "bin/vagrant").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    monkeypatch.delenv("VAGRANT_DOTFILE_PATH", raising=False)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def write_vagrant_inventory(folder, text):
    (folder / "wanted.yml").write_text(text)
    return f"vagrant:{folder}/wanted.yml"


def test_running_vagrant_machines_become_hosts_that_use_eth1_for_cluster_traffic(checkout):
    fleet = choice.load_fleet([], "vagrant:")
    assert fleet.names == ("host1", "host2")
    host = fleet.host("host2")
    assert host.advertise == "eth1"
    kept = checkout / "vagrant/.vagrant/machines/host2/virtualbox/known_hosts"
    assert host.access == Access("127.0.0.1", "vagrant", 222, None, kept, key_learnt=True)


def test_host_selection_uses_vagrant_machines_and_ignores_lab_inventory(checkout):
    (checkout / "inventory").mkdir()
    (checkout / "inventory/lab.yml").write_text("hosts: {host2: {address: 10.96.0.12}}\n")
    fleet = choice.load_fleet(["host2"], "vagrant:")
    assert [host.access.address for host in fleet.hosts] == ["127.0.0.1"]
    with pytest.raises(UsageError) as caught:
        choice.load_fleet(["web1"], "vagrant:")
    assert str(caught.value) == (f"{checkout}/vagrant has no machine 'web1'\n  -> it has host1, host2, host3")


def test_inventory_adds_settings_but_vagrant_decides_ssh_access(checkout):
    file = write_vagrant_inventory(
        checkout,
        "hosts: {host2: {store: true, advertise: eth2, address: 10.9.9.9}}\n"
        "images: {probe: 'busybox:1', archives: {'busybox:1': busybox.tar}}\n",
    )
    fleet = choice.load_fleet([], file)
    assert [(host.store, host.advertise, host.access.port) for host in fleet.hosts] == [
        (False, "eth1", 221),
        (True, "eth2", 222),
    ]
    assert fleet.host("host2").access.address == "127.0.0.1"
    assert fleet.images.archives["busybox:1"].path == checkout / "busybox.tar"
    assert inventory_file.find_inventory_file((), file) == checkout / "wanted.yml"
    assert inventory_file.find_inventory_file((), "vagrant:") is None


def test_inventory_host_without_running_machine_is_refused(checkout):
    with pytest.raises(InventoryError) as caught:
        choice.load_fleet([], write_vagrant_inventory(checkout, "hosts: {web1: }\n"))
    assert str(caught.value) == (
        f"{checkout}/wanted.yml: line 1: hosts.web1: is no machine that runs\n"
        "  -> those that run are host1, host2"
    )


@pytest.mark.parametrize("text", ["hosts: host1\n", "hosts: {host1: eth1}\n"])
def test_malformed_hosts_section_raises_inventory_error(checkout, text):
    with pytest.raises(InventoryError, match="hosts"):
        choice.load_fleet([], write_vagrant_inventory(checkout, text))


def test_missing_vagrantfile_is_usage_error(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(UsageError) as caught:
        choice.load_fleet([], "vagrant:")
    assert str(caught.value) == (
        "--vagrant: there is no vagrant/Vagrantfile here or above\n  -> run it in a checkout of Overweave"
    )


received_inventories: list[str | None] = []


@cluster_task(help={"inventory": "a file"})
def look(c, inventory=None):
    """Note the inventory."""
    received_inventories.append(inventory)


CONTEXT = FleetContext(fabric.Config(), task_name="it", host_names=(), remainder="", own_ssh_config=False)


def test_vagrant_flag_prefixes_inventory_argument_and_rejects_inventory_from_stdin():
    received_inventories.clear()
    look(CONTEXT, vagrant=True)
    look(CONTEXT, vagrant=True, inventory="wanted.yml")
    look(CONTEXT, inventory="wanted.yml")
    assert received_inventories == ["vagrant:", "vagrant:wanted.yml", "wanted.yml"]
    with pytest.raises(UsageError) as caught:
        look(CONTEXT, vagrant=True, inventory="-")
    assert str(caught.value) == (
        "--vagrant takes no inventory from standard input\n  -> name a file with --inventory"
    )


def test_every_task_with_inventory_option_has_vagrant_option():
    contexts = collect(Path(__file__).parents[4]).to_contexts()
    flags = {context.name: context.flag_names() for context in contexts}
    assert {name for name, task_flags in flags.items() if "--vagrant" in task_flags} == {
        name for name, task_flags in flags.items() if "--inventory" in task_flags
    }
    assert "--vagrant" in flags["deploy-overlay"]
    assert "--vagrant" not in flags["lab.up"]
