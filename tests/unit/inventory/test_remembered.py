"""A remembered inventory is the one that the file gives now."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

import overweave
from overweave.core.errors import BadInventory
from overweave.inventory.load import load_inventory_file
from overweave.inventory.remembered import recall_inventory_file

HOSTS = "hosts: {a: {address: 192.0.2.1, key: ~/key}}\n"
RECALL = (
    "import sys, pathlib; from overweave.inventory.remembered import recall_inventory_file as recall; "
    "recall(pathlib.Path(sys.argv[1])); print('pydantic' in sys.modules)"
)


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (path := tmp_path / "inventory.yml").write_text(HOSTS)
    return path


def is_validated(file, **variables):
    """Return whether a new process has to validate the file."""
    words = (sys.executable, "-c", RECALL, file)
    return subprocess.check_output(words, env=os.environ | variables, text=True) == "True\n"


def list_memories(file):
    return [*file.parent.glob("state/overweave/inventories/*")]


def test_remembered_inventory_equals_the_loaded_one(file):
    more = ("groups: {g: [a]}", "compose: [shop]", "networks: {n: {driver: overlay}}", "monitor: {}")
    file.write_text(HOSTS + "\n".join(more))
    loaded = replace(load_inventory_file(file), given=None)
    assert recall_inventory_file(file) == loaded
    assert [memory.stat().st_mode & 0o777 for memory in list_memories(file)] == [0o600]
    assert recall_inventory_file(file) == loaded


def test_edit_of_the_same_size_and_time_is_seen(file):
    recall_inventory_file(file)
    before = file.stat()
    file.write_text(HOSTS.replace("key:", "kye:"))
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    with pytest.raises(BadInventory, match="kye"):
        recall_inventory_file(file)


def test_paths_follow_the_home_folder(file, monkeypatch):
    for home in ("/home/one", "/home/two"):
        monkeypatch.setenv("HOME", home)
        assert recall_inventory_file(file).fleet.hosts[0].access.key == Path(home, "key")


def test_file_is_validated_again_only_after_a_change_of_the_code(file):
    shutil.copytree(Path(overweave.__file__).parent, code := file.parent / "code/overweave", symlinks=True)
    assert [is_validated(file, PYTHONPATH=str(code.parent)) for _ in range(2)] == [True, False]
    (code / "inventory/schema.py").touch()
    assert is_validated(file, PYTHONPATH=str(code.parent))


@pytest.mark.parametrize("spoil", [lambda path: path.chmod(0o666), lambda path: path.write_bytes(b"(")])
def test_memory_that_is_damaged_or_open_to_others_is_not_used(file, spoil):
    recall_inventory_file(file)
    spoil(*list_memories(file))
    assert is_validated(file)


def test_password_is_not_remembered(file):
    (secret := file.with_name("password")).write_text("secret\n")
    secret.chmod(0o600)
    routers = "[{address: 192.0.2.9, as: 65000}]"
    bgp = f"{{as: 65001, routers: {routers}, admit: [10.20.0.0/16], password_file: password}}"
    file.write_text(f"{HOSTS}backend: routed\nbgp: {bgp}\n")
    assert recall_inventory_file(file).fleet.bgp_password
    assert list_memories(file) == []


def test_inventory_is_read_without_a_state_folder(file, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(file))
    assert recall_inventory_file(file).fleet.names == ("a",)
