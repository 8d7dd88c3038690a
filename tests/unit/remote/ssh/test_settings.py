"""Tests that the settings of a host are those that ssh itself finds, and not those of paramiko."""

from __future__ import annotations

import fabric
import pytest

from overweave.core.errors import UsageError
from overweave.core.model import Access, Host
from overweave.remote.ssh.connect import prepare_connection


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh/conf d").mkdir(parents=True)
    return tmp_path / ".ssh"


def list_hops(connection):
    """Return user@address:port for each hop to a host, ending with the host itself."""
    if isinstance(connection, fabric.Connection):
        place = f"{connection.user}@{connection.host}:{connection.port}"
        return [*list_hops(connection.gateway), place]
    return [connection] if connection else []


def make_connection(text, name="web1", **access):
    return prepare_connection(Host(name, Access(name, **access)), fabric.Config(overrides={"user": "me"}))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", ["me@web1:22"]),
        ("Host web1\n HostName=10.0.0.1\n User ops # of the shop\n Port 2222", ["ops@10.0.0.1:2222"]),
        ("Host web*\n ProxyJump a,ops@b:2222", ["me@a:22", "ops@b:2222", "me@web1:22"]),
        (
            "Host web*\n ProxyJump b\nHost b\n HostName 10.0.0.2\n ProxyJump a",
            ["me@a:22", "me@10.0.0.2:22", "me@web1:22"],
        ),
        ("Host *\n ProxyJump a", ["me@a:22", "me@web1:22"]),
        ("Host web1\n ProxyJump none\nHost *\n ProxyJump a", ["me@web1:22"]),
        ("Host web1\n ProxyCommand none\nHost *\n ProxyCommand nc %h %p", ["me@web1:22"]),
        ("Host *\n ProxyCommand nc %h %p", ["nc %h %p", "me@web1:22"]),
        ("Match originalhost db1\n User db\nMatch host web1\n User web", ["web@web1:22"]),
        ("Match user ops\n Port 2222", ["me@web1:22"]),
        (
            "Host a\n ProxyJump b\nHost b\n ProxyJump a\nHost web1\n ProxyJump a",
            ["me@b:22", "me@a:22", "me@web1:22"],
        ),
    ],
)
def test_connection_hops_follow_openssh_config_rules(home, text, expected):
    (home / "conf d/site").write_text(text)
    (home / "config").write_text(f'Include "{home}/conf d/*"\n')
    assert list_hops(make_connection(text)) == expected


def test_inventory_user_and_port_override_ssh_config_and_user_selects_match_blocks(home):
    (home / "config").write_text("Match user ops\n Port 2222\nHost *\n User other\n Port 22")
    assert list_hops(make_connection("", user="ops")) == ["ops@web1:2222"]
    assert list_hops(make_connection("", user="ops", port=23)) == ["ops@web1:23"]


def test_identity_files_are_expanded_and_missing_files_skipped(home):
    for name in ("id of ops", "id2"):
        (home / name).touch()
    (home / "config").write_text(
        'IdentityFile ~/.ssh/gone\nIdentityFile "~/.ssh/id of %r"\nIdentityFile ${HOME}/.ssh/id2\nUser ops'
    )
    assert make_connection("").connect_kwargs["key_filename"] == [f"{home}/id of ops", f"{home}/id2"]


@pytest.mark.parametrize(
    "access", [{"address": "web;id"}, {"address": "-oX"}, {"address": "web1", "user": "$(id)"}]
)
def test_unsafe_host_or_user_name_is_refused_before_proxy_command_runs(home, access):
    host = Host("web1", Access(**access, proxy_command=f"touch {home}/ran %h %r"))
    for text in ("", "Host other\n"):
        (home / "config").write_text(text)
        with pytest.raises(UsageError, match="is no name of a host or user"):
            prepare_connection(host, fabric.Config()).open_gateway()
    assert not (home / "ran").exists()


def test_invalid_ssh_config_error_names_file_and_line(home):
    (home / "config").write_text("Host web1\n  Usr ops\n")
    with pytest.raises(UsageError) as caught:
        make_connection("")
    assert str(caught.value) == (
        f"ssh: refuses its configuration: {home}/config: line 2: Bad configuration option: usr\n"
        "  -> correct that line"
    )


def test_ssh_config_is_refused_on_a_machine_without_ssh(home, monkeypatch):
    monkeypatch.setenv("PATH", str(home))
    (home / "config").write_text("Include more\n")
    with pytest.raises(UsageError, match=r"ssh: is not installed.*\n.*openssh-client"):
        make_connection("")


def test_inventory_key_is_also_offered_to_jump_host(home):
    (home / "own").touch()
    (home / "config").write_text("Host gate\n IdentityFile ~/.ssh/own\n")
    connection = make_connection("", jump="gate", key=home / "fleet")
    assert connection.connect_kwargs["key_filename"] == [f"{home}/fleet"]
    assert connection.gateway.connect_kwargs["key_filename"] == [f"{home}/own", f"{home}/fleet"]
