"""Tests that the inventory's access settings override the SSH configuration. No connection is opened."""

from __future__ import annotations

import fabric
import pytest

from overweave.core.model import Access, Host
from overweave.remote.ssh.connect import prepare_connection


@pytest.fixture(params=["ProxyJump of-ssh", "ProxyCommand of-ssh"])
def connect(request, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh/config").write_text(f"Host web1\n  {request.param}\n")
    return lambda **access: prepare_connection(Host("web1", Access("web1", **access)), fabric.Config())


def test_inventory_jump_hosts_are_chained_in_order(connect):
    last = connect(jump="ops@first:2222,second").gateway
    assert (last.host, last.gateway.user, last.gateway.host, last.gateway.port) == (
        "second",
        "ops",
        "first",
        2222,
    )
    assert connect(jump="none").gateway is None


def test_inventory_proxy_command_overrides_ssh_config(connect):
    assert connect(proxy_command="nc %h %p").gateway == "nc %h %p"


def test_missing_extra_key_files_are_skipped(connect, tmp_path):
    existing_key = tmp_path / "there"
    existing_key.touch()
    connection = connect(key=tmp_path / "first", more_keys=(tmp_path / "gone", existing_key))
    assert connection.connect_kwargs["key_filename"] == [str(tmp_path / "first"), str(existing_key)]


def test_ssh_config_used_as_inventory_resolves_named_jump_host_but_adds_no_other_jump(connect):
    text = "Host first\n  HostName 192.0.2.1\n  User jump\nHost *\n  ProxyJump other\n"
    last = connect(jump="first", ssh_config=text).gateway
    assert (last.host, last.user) == ("192.0.2.1", "jump")
    assert connect(ssh_config=text).gateway is None
