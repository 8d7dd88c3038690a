"""Reads Ansible's inventories: the output of `ansible-inventory --list` or of an inventory script. For a
file, it runs that program."""

from __future__ import annotations

import codecs
import locale
import os
import re
import shlex
import subprocess
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from shutil import which
from typing import Any

from overweave.core.errors import BadInventory, InventoryError
from overweave.core.printable import one_line

from .fields import read_number
from .plain import Plain, Reading
from .ssh_config import settings_of

PROGRAM = "ansible-inventory"
SETTINGS = {
    "address": ("ansible_host", "ansible_ssh_host"),
    "user": ("ansible_user", "ansible_ssh_user"),
    "port": ("ansible_port", "ansible_ssh_port"),
    "key": ("ansible_private_key_file", "ansible_ssh_private_key_file"),
    "advertise": ("overweave_advertise",),
    "store": ("overweave_store",),
    "manager": ("overweave_manager",),
    "zone": ("overweave_zone",),
}
"""The variables for each key. If several are set, the last one wins, as in Ansible."""
ARGUMENTS = ("ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args")
VARIABLES = {name for names in SETTINGS.values() for name in names} | {*ARGUMENTS, "ansible_connection"}
BY_SSH = ("ssh", "smart", "paramiko", "paramiko_ssh", "libssh")
OURS = "overweave"
MARKS = ("store", "manager")
OF_GROUP = {"hosts", "children", "vars"}
SECTION = re.compile(r"^[ \t]*\[[\w.-]+(?::(?:vars|children|hosts))?\][ \t]*(?:[#;].*)?$", re.MULTILINE)
VARIABLE = re.compile(r"^[ \t]*[^\s#;=]+[ \t]+(?:\S+[ \t]+)*ansible_\w+[ \t]*=", re.MULTILINE)
COMMENT = re.compile(r"\s[#;]")
YAML = (".yaml", ".yml", ".json")
"""Endings of files that Ansible reads as YAML."""
REASON = re.compile(r".*ailed to parse .*? plugin: (?:Failed to parse inventory: )?(.+)")
"""How Ansible begins to explain why it can't read an inventory."""


def is_list(value: dict[str, object]) -> bool:
    """Whether a value is the output of `ansible-inventory --list` or of an inventory script."""
    return "_meta" in value or _are_groups(value, list)


def is_source(value: dict[str, object]) -> bool:
    """Whether the value of a YAML file is an inventory for Ansible: groups, or the settings of a plugin."""
    return _are_groups(value, dict) or isinstance(value.get("plugin"), str)


def is_ini(text: str) -> bool:
    return bool(SECTION.search(text) or VARIABLE.search(text))


def _are_groups(value: Mapping[str, object], kind: type) -> bool:
    """The hosts of a group are a list if a program printed them, and a mapping if a person wrote them."""

    def fits(group: object) -> bool:
        if isinstance(group, dict):
            members = [group.get("hosts"), group.get("children")]
            return group.keys() <= OF_GROUP and all(
                part is None or isinstance(part, kind) for part in members
            )
        return group is None or (kind is list and isinstance(group, list))

    return all(fits(group) for group in value.values()) and any(value.values())


def unreadable(path: Path | None) -> InventoryError:
    """The error for an inventory that only Ansible's own program can read."""
    typed = shlex.join((PROGRAM, "-i", str(path or "FILE"), "--list"))
    return BadInventory(
        f"is an inventory for Ansible, which its program {PROGRAM} reads",
        hint=f"pipe in what that prints: {typed} | fab show-inventory --inventory -",
    )


def list_inventory(path: Path) -> str:
    """What Ansible makes of a file or folder. Raises `InventoryError` if it refuses, or is missing."""
    if which(PROGRAM) is None:
        raise unreadable(path)
    if path.is_file():
        _refuse_other_encodings(path)
    done = subprocess.run(
        (PROGRAM, "-i", str(path), "--list"),
        env=_environment(path),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        check=False,
    )
    if done.returncode:
        errors = [line for line in done.stderr.splitlines() if line.strip()]
        reasons = [match[1] for line in errors if (match := REASON.fullmatch(line))]
        reasons += [line for line in errors if line.startswith(("ERROR", "[ERROR]"))]
        reason = (*reasons, *errors[-1:], "it says nothing")[0]
        raise BadInventory(
            f"Ansible can't read it: {one_line(reason, 300)}",
            hint=f"try {PROGRAM} -i {shlex.quote(str(path))} --list",
        )
    return done.stdout


def _refuse_other_encodings(path: Path) -> None:
    """Ansible makes names of hosts out of what it can't decode."""
    with path.open("rb") as file:
        start = file.read(1000).lstrip()
    if start.startswith(b"```"):
        raise BadInventory(
            "is an inventory for Ansible between the marks of a code block",
            hint="remove its first and its last line",
        )
    if b"\0" in start or (start.startswith(codecs.BOM_UTF8) and path.suffix.lower() not in YAML):
        encoding = "UTF-16" if b"\0" in start else "UTF-8 with a byte-order mark"
        raise BadInventory(
            f"is {encoding}, which Ansible does not read", hint="save it as UTF-8 without a byte-order mark"
        )


def _environment(path: Path) -> dict[str, str]:
    # Without this, Ansible prints an empty inventory if it can't read any.
    environment = os.environ | {"ANSIBLE_INVENTORY_UNPARSED_FAILED": "true"}
    if path.suffix not in YAML and path.suffix.lower() in YAML:
        environment["ANSIBLE_YAML_FILENAME_EXT"] = path.suffix
    if codecs.lookup(locale.getencoding()).name != "utf-8":
        # Ansible refuses to start with any other, even if the inventory has only ASCII.
        environment["LC_ALL"] = "C.UTF-8"
    return environment


def hosts_of(data: Mapping[str, Any]) -> Reading:
    """The hosts in the output of `ansible-inventory --list`, with the keys of an inventory."""
    meta = _as_mapping(data.get("_meta"))
    # Scripts may print only the list of a group's hosts.
    groups = {
        name: {"hosts": value} if isinstance(value, list) else _as_mapping(value)
        for name, value in data.items()
        if name != "_meta"
    }
    of_hosts = _as_mapping(meta.get("hostvars"))
    groups.setdefault("all", {"hosts": [*of_hosts], "children": [*groups]})
    inherited = _group_variables(groups)
    marked = {mark: set(_members(groups, f"{OURS}_{mark}")) for mark in MARKS}
    hosts: dict[str, dict[str, Any]] = {}
    unusable: dict[str, InventoryError] = {}
    left_out: dict[str, InventoryError] = {}
    for name in _members(groups, OURS if OURS in groups else "all"):
        variables = {**inherited.get(name, {}), **_as_mapping(of_hosts.get(name))}
        where = f"hosts.{name}"
        try:
            _refuse_capitals(where, variables)
            if error := _not_by_ssh(where, variables):
                # Many inventories list the machine that Ansible itself runs on. It is in no fleet.
                local = str(variables.get("ansible_connection")).endswith("local")
                (left_out if local else unusable)[name] = error
            else:
                marks = {mark: True for mark, members in marked.items() if name in members}
                hosts[name] = _ssh_settings(where, variables) | marks
        except InventoryError as e:
            unusable[name] = e
    members = _Members(groups, frozenset(hosts.keys() | unusable.keys()))
    return Reading("an Ansible inventory", {"hosts": hosts}, members, unusable, left_out)


def _not_by_ssh(where: str, variables: Mapping[str, Any]) -> InventoryError | None:
    how = _unwrap(where, "ansible_connection", variables.get("ansible_connection")) or "ssh"
    if str(how).rpartition(".")[2] in BY_SSH:
        return None
    return InventoryError(
        f"{where}.ansible_connection",
        f"is '{one_line(how, 60)}', and hosts are reached by ssh",
        hint=f"name the others with -H, or put them into a group `{OURS}`: only its hosts are taken then",
    )


def _refuse_capitals(where: str, variables: Mapping[str, Any]) -> None:
    """Ansible itself ignores ``ANSIBLE_USER``, and so goes to other places than the author meant."""
    for name in variables:
        if not name.islower() and (right := name.lower()) in VARIABLES and right not in variables:
            raise InventoryError(
                f"{where}.{name}",
                "is ignored by Ansible, which knows it in small letters only",
                hint=f"write {right}",
            )


def _ssh_settings(where: str, variables: Mapping[str, Any]) -> dict[str, Any]:
    settings: dict[str, Any] = {}
    arguments = [_unwrap(where, name, variables.get(name)) for name in ARGUMENTS]
    if ssh_arguments := " ".join(str(text) for text in arguments if text):
        try:
            settings |= _parse_ssh_arguments(ssh_arguments)
        except InventoryError as e:
            raise InventoryError(f"{where}.{ARGUMENTS[1]}", e.message, hint=e.hint) from e
    for key, names in SETTINGS.items():
        for name in names:
            if (value := _unwrap(where, name, variables.get(name))) not in (None, ""):
                if isinstance(value, str) and COMMENT.search(value):
                    raise InventoryError(
                        f"{where}.{name}",
                        f"is '{one_line(value, 100)}': below [GROUP:vars], Ansible takes a comment after a "
                        "value for a part of it",
                        hint="write the comment on a line of its own",
                    )
                settings[key] = value
    return settings


@cache
def _parse_ssh_arguments(text: str) -> dict[str, Any]:
    """What options for ssh say about a host. Cached, because most hosts have the same options."""
    if which("ssh") is None and not re.search(r"proxy|(?:^|\s)-\w*J", text, re.IGNORECASE):
        return {}
    try:
        words = shlex.split(text)
    except ValueError as e:
        raise BadInventory(
            f"'{one_line(text, 100)}' can't be read: {e}", hint="close the quotation mark"
        ) from None
    return settings_of(["host"], options=words)["host"]


def _unwrap(where: str, name: str, value: object) -> object:
    """The value without the wrapper that Ansible puts around text that it must not expand."""
    if isinstance(value, dict) and "__ansible_unsafe" in value:
        return value["__ansible_unsafe"]
    if isinstance(value, dict) and "__ansible_vault" in value:
        why = "is encrypted by Ansible Vault"
    elif isinstance(value, str) and "{{" in value:
        why = f"is a template, which {PROGRAM} leaves as it is"
    else:
        return value
    raise InventoryError(f"{where}.{name}", why, hint="give the host a plain value")


def _as_mapping(value: object) -> Mapping[str, Any]:
    return value if isinstance(value, dict) else {}


def _strings(value: object) -> list[str]:
    return [word for word in value if isinstance(word, str)] if isinstance(value, list | dict) else []


def _members(groups: Mapping[str, Mapping[str, Any]], name: str) -> list[str]:
    """The hosts of a group and of all groups in it, in order, each once. Visits every group only once."""
    hosts: dict[str, None] = {}
    visited = set[str]()
    to_do = [name]
    while to_do:
        if (current := to_do.pop()) not in visited:
            visited.add(current)
            group = groups.get(current, {})
            hosts |= dict.fromkeys(_strings(group.get("hosts")))
            to_do += reversed(_strings(group.get("children")))
    return list(hosts)


class _Members(Mapping[str, Sequence[str]]):
    """The members of each group that are among ``hosts``. They are looked up on demand: a thousand nested
    groups can have a million."""

    def __init__(self, groups: Mapping[str, Mapping[str, Any]], hosts: frozenset[str]) -> None:
        self._groups, self._hosts = groups, hosts

    def __getitem__(self, name: str) -> Sequence[str]:
        if name not in self._groups:
            raise KeyError(name)
        return [host for host in _members(self._groups, name) if host in self._hosts]

    def __iter__(self) -> Iterator[str]:
        return iter(self._groups)

    def __len__(self) -> int:
        return len(self._groups)


def _group_variables(groups: Mapping[str, Mapping[str, Any]]) -> dict[str, dict[str, Any]]:
    """Variables by host, from its groups. Those of a group win over those of its parents."""
    own = {
        name: {key: value for key, value in variables.items() if key.lower() in VARIABLES}
        for name, group in groups.items()
        if (variables := _as_mapping(group.get("vars")))
    }
    by_host: dict[str, dict[str, Any]] = {}
    if not any(own.values()):
        return by_host
    depths = _depths(groups)

    def rank(name: str) -> tuple[int, int, str]:
        priority = read_number(
            _as_mapping(groups[name].get("vars")).get("ansible_group_priority", Plain("1"))
        )
        return depths.get(name, 0), priority if isinstance(priority, int) else 1, name

    for name in sorted(own, key=rank):
        for host in _members(groups, name):
            by_host.setdefault(host, {}).update(own[name])
    return by_host


def _depths(groups: Mapping[str, Mapping[str, Any]]) -> dict[str, int]:
    """How many levels each group is below `all`, by the longest path."""
    children = {
        name: [child for child in _strings(group.get("children")) if child in groups]
        for name, group in groups.items()
    }
    parents = Counter(child for its in children.values() for child in its)
    depths = dict.fromkeys(groups, 0)
    ready = [name for name in groups if not parents[name]]
    while ready:
        name = ready.pop()
        for child in children[name]:
            depths[child] = max(depths[child], depths[name] + 1)
            parents[child] -= 1
            if not parents[child]:
                ready.append(child)
    return depths
