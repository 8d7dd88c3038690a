"""Tests of reading Ansible inventories, in all forms that Ansible and dynamic inventory scripts print."""

from __future__ import annotations

import json
import locale
from pathlib import Path

import pytest

from overweave.core.errors import UsageError
from overweave.core.model import Access, Host
from overweave.inventory.load import load_fleet, load_piped_inventory, parse_fleet

HOME = Path.home()


def make_ansible_json(hostvars, **groups):
    return json.dumps({"_meta": {"hostvars": hostvars}, **(groups or {"all": {"hosts": [*hostvars]}})})


def parse_ansible_host(**variables):
    """Return the host that is parsed from these Ansible variables."""
    (found,) = parse_fleet(make_ansible_json({"web1": variables})).hosts
    return found


def test_ansible_host_variables_and_group_membership_become_host_settings():
    hostvars = {
        "web1": {
            "ansible_host": "10.0.0.11",
            "ansible_port": 2222,
            "ansible_user": "ops",
            "overweave_zone": 1,
        },
        "web2": {"ansible_host": "10.0.0.12", "ansible_ssh_private_key_file": "~/.ssh/web"},
    }
    groups = {
        "all": {"children": ["ungrouped", "web", "db", "overweave_store"]},
        "db": {"hosts": ["db1"]},
        "overweave_store": {"hosts": ["web1"]},
        "web": {"hosts": ["web1", "web2"]},
    }
    assert parse_fleet(make_ansible_json(hostvars, **groups)).hosts == (
        Host("web1", Access("10.0.0.11", "ops", 2222), store=True, zone="1"),
        Host("web2", Access("10.0.0.12", key=HOME / ".ssh/web")),
        Host("db1", Access("db1")),
    )


@pytest.mark.parametrize(
    ("variables", "access"),
    [
        ({"ansible_ssh_host": "192.0.2.11", "ansible_ssh_user": "ops"}, Access("192.0.2.11", "ops")),
        ({"ansible_host": "a", "ansible_ssh_host": "", "overweave_zone": ""}, Access("a")),
        ({"ansible_host": "a", "ansible_ssh_host": "b"}, Access("b")),
        ({"ansible_host": {"__ansible_unsafe": "192.0.2.11"}}, Access("192.0.2.11")),
        ({"ansible_port": "2222", "ansible_user": 1001}, Access("web1", "1001", 2222)),
        ({"ansible_connection": "ansible.builtin.ssh"}, Access("web1")),
        ({"ansible_connection": "ansible.netcommon.libssh"}, Access("web1")),
        (
            {"ansible_ssh_common_args": "-o ProxyJump=ops@bastion:2222,192.0.2.1"},
            Access("web1", jump="ops@bastion:2222,192.0.2.1"),
        ),
        ({"ansible_ssh_extra_args": "-J bastion"}, Access("web1", jump="bastion")),
        (
            {"ansible_ssh_common_args": "-o ProxyCommand='ssh -W %h:%p -q bastion'", "ansible_user": "ops"},
            Access("web1", "ops", jump="bastion"),
        ),
        ({"ansible_ssh_args": "-C -o ControlMaster=auto -o StrictHostKeyChecking=no"}, Access("web1")),
    ],
)
def test_ansible_connection_variables_map_to_ssh_access(variables, access):
    assert parse_ansible_host(**variables).access == access


def test_boolean_variable_accepts_string():
    assert parse_ansible_host(overweave_store="true", overweave_manager="False").store is True


def test_hosts_come_from_all_nested_groups_or_only_from_group_named_overweave():
    groups = {
        "all": {"children": ["a", "other"]},
        "a": {"children": ["b"], "hosts": ["one"]},
        "b": {"children": ["a"], "hosts": ["two", "one"]},
        "other": {"hosts": ["three"]},
    }
    assert parse_fleet(make_ansible_json({}, **groups)).names == ("one", "two", "three")
    chosen = {"overweave": {"children": ["other"]}, "overweave_manager": {"hosts": ["three", "one"]}}
    (only,) = parse_fleet(make_ansible_json({}, **groups, **chosen)).hosts
    assert (only.name, only.manager) == ("three", True)


def test_hosts_inherit_variables_from_nearest_group():
    """Group variables appear in the output of `--export` and of inventory scripts."""
    groups = {
        "all": {"children": ["web", "eu"], "vars": {"ansible_user": "all", "ansible_port": 1}},
        "web": {"children": ["front"], "vars": {"ansible_user": "web", "ansible_port": 2}},
        "front": {"hosts": ["a", "b"], "vars": {"ansible_user": "front"}},
        "eu": {"hosts": ["c"]},
    }
    found = parse_fleet(make_ansible_json({"b": {"ansible_user": "own"}}, **groups)).hosts
    assert [(h.name, h.access.user, h.access.port) for h in found] == [
        ("a", "front", 2),
        ("b", "own", 2),
        ("c", "all", 1),
    ]


def test_group_may_be_plain_host_list():
    assert parse_fleet(
        '{"web": ["a", "b"], "db": {"hosts": ["c"], "vars": {"ansible_user": "ops"}}}'
    ).names == (
        "a",
        "b",
        "c",
    )


def test_hosts_can_be_selected_by_group():
    text = make_ansible_json(
        {}, all={"children": ["web", "db"]}, web={"hosts": ["a", "b"]}, db={"hosts": ["c"]}
    )
    read = load_piped_inventory(text.encode())
    assert read.choose(["web"]).names == ("a", "b")
    assert read.choose(["db", "web", "a"]).names == ("c", "a", "b")
    assert {h.access.user for h in read.choose(["ops@all"]).hosts} == {"ops"}


def test_only_selected_hosts_are_validated():
    hostvars = {
        "localhost": {"ansible_connection": "local"},
        "win1": {"ansible_connection": "winrm"},
        "web1": {},
        "web2": {"ansible_host": "{{ it }}"},
    }
    read = load_piped_inventory(make_ansible_json(hostvars).encode())
    assert read.choose(["web1"]).names == ("web1",)
    for name, message in {
        "localhost": "hosts.localhost.ansible_connection: is 'local', and hosts are reached by ssh",
        "win1": "hosts.win1.ansible_connection: is 'winrm', and hosts are reached by ssh",
        "web2": "hosts.web2.ansible_host: is a template, which ansible-inventory leaves as it is",
    }.items():
        with pytest.raises(UsageError) as caught:
            read.choose([name])
        assert str(caught.value).startswith(message)
    with pytest.raises(UsageError, match="win1"):
        read.choose([])
    del hostvars["win1"], hostvars["web2"]
    assert parse_fleet(make_ansible_json(hostvars)).names == ("web1",), (
        "the machine that Ansible runs on is in no fleet"
    )


def test_group_with_many_parents_is_visited_once():
    """Visiting a group once per path would double the time with each level."""
    groups = {f"{side}{n}": {"children": [f"a{n + 1}", f"b{n + 1}"]} for n in range(60) for side in "ab"}
    found = parse_fleet(
        make_ansible_json({}, all={"children": ["a0"]}, **groups, b60={"hosts": ["x"]}, a60={"hosts": ["y"]})
    )
    assert found.names == ("y", "x")


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("hosts.ini", "[docker]\nweb1 ansible_ssh_host=192.0.2.11 ansible_user=ops\n"),
        ("hosts", "web1 ansible_host=192.0.2.11 ansible_user=ops\n"),
        (
            "hosts.yml",
            "all:\n  children:\n    docker:\n      hosts:\n        web1: {ansible_host: 192.0.2.11}\n",
        ),
        ("hosts.yml", "plugin: community.general.proxmox\nurl: https://pve.example.org\n"),
    ],
)
def test_ansible_ini_or_yaml_file_is_read_by_running_ansible_inventory_command(
    name, text, tmp_path, monkeypatch
):
    file, programs = tmp_path / name, tmp_path / "bin"
    file.write_text(text)
    programs.mkdir()
    monkeypatch.setenv("PATH", str(programs))
    with pytest.raises(UsageError) as caught:
        load_fleet(file)
    assert str(caught.value) == (
        f"{file}: is an inventory for Ansible, which its program ansible-inventory reads\n"
        f"  -> pipe in what that prints: ansible-inventory -i {file} --list | "
        "overweave show-inventory --inventory -"
    )
    with pytest.raises(UsageError, match="standard input: is an inventory for Ansible"):
        load_piped_inventory(text.encode())
    program = programs / "ansible-inventory"
    output = make_ansible_json({"web1": {"ansible_host": "192.0.2.11"}})
    program.write_text(f"#!/bin/sh\n[ \"$*\" = '-i {file} --list' ] && echo '{output}'\n")
    program.chmod(0o755)
    assert load_fleet(file).hosts == (Host("web1", Access("192.0.2.11")),)
    program.write_text("#!/bin/sh\necho 'ERROR! it is broken' >&2\nexit 1\n")
    with pytest.raises(UsageError, match="Ansible can't read it: ERROR! it is broken"):
        load_fleet(file)


@pytest.mark.parametrize(
    ("variables", "said"),
    [
        (
            {"ansible_user": "ops  # everywhere"},
            "hosts.web1.ansible_user: is 'ops  # everywhere': below [GROUP:vars], Ansible takes a comment",
        ),
        (
            {"Ansible_Host": "192.0.2.11"},
            "hosts.web1.Ansible_Host: is ignored by Ansible, which knows it in small letters only",
        ),
    ],
)
def test_inline_comment_and_miscased_variable_are_refused(variables, said):
    with pytest.raises(UsageError) as caught:
        parse_ansible_host(**variables)
    assert str(caught.value).startswith(said)
    assert parse_ansible_host(ansible_host="a", ANSIBLE_HOST="b", Team="web").access.address == "a"


@pytest.fixture
def answer(tmp_path, monkeypatch):
    """A function that installs a fake `ansible-inventory` which runs the given shell script."""

    def write(script):
        program = tmp_path / "ansible-inventory"
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)

    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    return write


def test_ssh_arguments_are_not_dropped_on_a_machine_without_ssh(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    text = json.dumps({"_meta": {"hostvars": {"web1": {"ansible_ssh_common_args": "-p 2299"}}}})
    with pytest.raises(UsageError, match="ssh is not installed"):
        parse_fleet(text)


@pytest.mark.parametrize(
    ("saved", "said"),
    [
        (
            "[web]\nbüro1\n".encode("utf-16"),
            "is UTF-16, which Ansible does not read\n  -> save it as UTF-8 without a byte-order mark",
        ),
        (
            "[web]\nbüro1\n".encode("utf-8-sig"),
            "is UTF-8 with a byte-order mark, which Ansible does not read\n"
            "  -> save it as UTF-8 without a byte-order mark",
        ),
        (
            b"```ini\n[web]\nweb1\n```\n",
            "is between the marks of a code block\n  -> remove its first and its last line",
        ),
    ],
)
def test_ansible_file_with_bom_or_code_fence_is_refused(saved, said, answer, tmp_path):
    answer('echo \'{"all": ["odd"]}\'')
    file = tmp_path / "hosts.ini"
    file.write_bytes(saved)
    with pytest.raises(UsageError) as caught:
        load_fleet(file)
    assert str(caught.value) == f"{file}: {said}"


@pytest.mark.parametrize("name", ["C", "C.UTF-8"])
def test_ansible_inventory_gets_utf8_locale_and_parser_settings(name, answer, tmp_path, monkeypatch):
    before = locale.setlocale(locale.LC_CTYPE)
    monkeypatch.setenv("LC_ALL", name)
    answer(
        '[ "$ANSIBLE_INVENTORY_UNPARSED_FAILED" ] && '
        'echo "{\\"all\\": [\\"$LC_ALL$ANSIBLE_YAML_FILENAME_EXT\\"]}"'
    )
    file = tmp_path / "HOSTS.YML"
    file.write_text("web: {hosts: {web1: }}")
    try:
        locale.setlocale(locale.LC_CTYPE, name)
        assert load_fleet(file).names == ("C.UTF-8.YML",)
    finally:
        locale.setlocale(locale.LC_CTYPE, before)


@pytest.mark.parametrize(
    "said",
    [
        "[WARNING]: Failed to parse inventory with 'ini' plugin: Failed to parse inventory: "
        "No closing quotation\n[ERROR]: No inventory was parsed",
        "[WARNING]:  * Failed to parse /x/hosts with ini plugin: No closing quotation\nERROR! No inventory",
    ],
)
def test_ansible_parse_error_reports_root_cause(said, answer, tmp_path):
    answer(f"cat >&2 <<'E'\n{said}\nE\nexit 1")
    file = tmp_path / "hosts"
    file.write_text("[web]\nweb1 a='b\n")
    with pytest.raises(UsageError, match="Ansible can't read it: No closing quotation\n"):
        load_fleet(file)
