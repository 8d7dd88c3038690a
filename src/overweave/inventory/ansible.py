"""Reads Ansible's inventories: the output of `ansible-inventory --list` or of an inventory script. For a
file, it runs that program."""

from __future__ import annotations

import codecs
import json
import locale
import math
import os
import re
import shlex
import subprocess
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from shutil import which
from string import ascii_letters
from typing import Any

from overweave.core.errors import BadInventory, InventoryError
from overweave.core.printable import to_safe_line

from .decode import read_inventory_bytes
from .expansion import HOSTS_LIMIT, Budget, TooManyHosts
from .plain import PlainScalar, RawInventory
from .ssh_config import resolve_ssh_settings
from .values import read_number

PROGRAM = "ansible-inventory"
VARIABLES_BY_KEY = {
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
SSH_ARGUMENT_VARIABLES = ("ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args")
KNOWN_VARIABLES = {name for names in VARIABLES_BY_KEY.values() for name in names} | {
    *SSH_ARGUMENT_VARIABLES,
    "ansible_connection",
}
SSH_CONNECTION_TYPES = ("ssh", "smart", "paramiko", "paramiko_ssh", "libssh")
OVERWEAVE_GROUP = "overweave"
ROLE_KEYS = ("store", "manager")
GROUP_KEYS = {"hosts", "children", "vars"}
INI_SECTION = re.compile(r"^[ \t]*\[[\w.-]+(?::(?:vars|children|hosts))?\][ \t]*(?:[#;].*)?$", re.MULTILINE)
INI_HOST_VARIABLE = re.compile(r"^[ \t]*[^\s#;=]+[ \t]+(?:\S+[ \t]+)*ansible_\w+[ \t]*=", re.MULTILINE)
HOST_PATTERN = re.compile(r"^[ \t'\"]*+([^\s#;=\[]*+\[[^\s=]*+)", re.MULTILINE)
"""The first word of a line, if it has a bracket."""
HOST_RANGE = re.compile(r"\[(\d{0,99}|[A-Za-z]):(\d{1,99}|[A-Za-z])(?::0*([1-9]\d{0,99}))?\]")
NO_INVENTORY = re.compile(r"\.|(group_vars|host_vars|vars_plugins)$")
TRAILING_COMMENT = re.compile(r"\s[#;]")
YAML_SUFFIXES = (".yaml", ".yml", ".json")
"""Endings of files that Ansible reads as YAML."""
PARSE_FAILURE_PATTERN = re.compile(r".*ailed to parse .*? plugin: (?:Failed to parse inventory: )?(.+)")
"""How Ansible begins to explain why it can't read an inventory."""


def is_list_output(value: dict[str, object]) -> bool:
    """Whether a value is the output of `ansible-inventory --list` or of an inventory script."""
    return "_meta" in value or _are_groups(value, list)


def is_yaml_inventory(value: dict[str, object]) -> bool:
    """Whether the value of a YAML file is an inventory for Ansible: groups, or the settings of a plugin."""
    return _are_groups(value, dict) or isinstance(value.get("plugin"), str)


def is_ini_inventory(text: str) -> bool:
    return bool(INI_SECTION.search(text) or INI_HOST_VARIABLE.search(text))


def _are_groups(value: Mapping[str, object], members_type: type) -> bool:
    """Return whether all values are Ansible groups whose members have the given type.

    The hosts of a group are a list if a program printed them, and a mapping if a person wrote them.
    """

    def is_group(group: object) -> bool:
        """Return whether a value has the shape of an Ansible group, or is empty."""
        if isinstance(group, dict):
            members = [group.get("hosts"), group.get("children")]
            return group.keys() <= GROUP_KEYS and all(
                part is None or isinstance(part, members_type) for part in members
            )
        return group is None or (members_type is list and isinstance(group, list))

    return all(is_group(group) for group in value.values()) and any(value.values())


def make_needs_ansible_error(path: Path | None) -> InventoryError:
    """Return the error for an inventory that only Ansible's own program can read."""
    command = shlex.join((PROGRAM, "-i", str(path or "FILE"), "--list"))
    return BadInventory(
        f"is an inventory for Ansible, which its program {PROGRAM} reads",
        hint=f"pipe in what that prints: {command} | overweave show-inventory --inventory -",
    )


def run_ansible_inventory(path: Path) -> str:
    """Return the JSON that Ansible makes of a file or folder. Raises `InventoryError` if Ansible refuses it,
    or is missing."""
    _refuse_large_ranges(path)
    if which(PROGRAM) is None:
        raise make_needs_ansible_error(path)
    if path.is_file():
        _refuse_other_encodings(path)
    process = subprocess.run(
        (PROGRAM, "-i", str(path), "--list"),
        env=_build_ansible_environment(path),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        check=False,
    )
    if process.returncode:
        errors = [line for line in process.stderr.splitlines() if line.strip()]
        reasons = [match[1] for line in errors if (match := PARSE_FAILURE_PATTERN.fullmatch(line))]
        reasons += [line for line in errors if line.startswith(("ERROR", "[ERROR]"))]
        reason = (*reasons, *errors[-1:], "it says nothing")[0]
        raise BadInventory(
            f"Ansible can't read it: {to_safe_line(reason, 300)}",
            hint=f"try {PROGRAM} -i {shlex.quote(str(path))} --list",
        )
    return process.stdout


def _refuse_large_ranges(path: Path) -> None:
    """Raise `TooManyHosts` before Ansible expands ranges such as ``web[1:9999999]``."""
    patterns: set[str] = set()
    for file in _iter_inventory_files(path):
        if not (data := read_inventory_bytes(file)).startswith(b"#!"):
            patterns.update(HOST_PATTERN.findall(data.decode(errors="replace")))
    ranges = (HOST_RANGE.findall(pattern) for pattern in patterns)
    # Twenty factors are far past the limit, unless they are ones.
    sizes = ([size for bounds in found if (size := _count_range(*bounds)) > 1][:20] for found in ranges)
    if sum(math.prod(factors) for factors in sizes if factors) > HOSTS_LIMIT:
        raise TooManyHosts


def _iter_inventory_files(path: Path) -> Iterator[Path]:
    """Yield a file, or those of a folder in which Ansible looks for hosts."""
    if path.is_file():
        yield path
    for folder, subfolders, names in os.walk(path):
        subfolders[:] = (name for name in subfolders if not NO_INVENTORY.match(name))
        files = (Path(folder, name) for name in names if not NO_INVENTORY.match(name))
        yield from filter(Path.is_file, files)


def _count_range(first: str, last: str, step: str) -> int:
    start, end = (
        int(bound or 0) if not bound.isalpha() else ascii_letters.index(bound) for bound in (first, last)
    )
    return (end - start) // int(step or 1) + 1


def _refuse_other_encodings(path: Path) -> None:
    """Reject UTF-16 and a byte-order mark, out of which Ansible would make the names of hosts."""
    encoding = json.detect_encoding(read_inventory_bytes(path))
    if encoding != "utf-8" and not (encoding == "utf-8-sig" and path.suffix.lower() in YAML_SUFFIXES):
        name = "UTF-8 with a byte-order mark" if encoding == "utf-8-sig" else encoding.upper()
        raise BadInventory(
            f"is {name}, which Ansible does not read", hint="save it as UTF-8 without a byte-order mark"
        )


def _build_ansible_environment(path: Path) -> dict[str, str]:
    """Return the environment variables for running `ansible-inventory` on the inventory at ``path``."""
    # Without this, Ansible prints an empty inventory if it can't read any.
    environment = os.environ | {"ANSIBLE_INVENTORY_UNPARSED_FAILED": "true"}
    if path.suffix not in YAML_SUFFIXES and path.suffix.lower() in YAML_SUFFIXES:
        environment["ANSIBLE_YAML_FILENAME_EXT"] = path.suffix
    if codecs.lookup(locale.getencoding()).name != "utf-8":
        # Ansible refuses to start with any other, even if the inventory has only ASCII.
        environment["LC_ALL"] = "C.UTF-8"
    return environment


def parse_ansible_hosts(data: Mapping[str, Any]) -> RawInventory:
    """Convert the output of `ansible-inventory --list` to hosts with the keys of an Overweave inventory."""
    meta = _as_mapping(data.get("_meta"))
    # Scripts may print only the list of a group's hosts.
    groups = {
        name: {"hosts": value} if isinstance(value, list) else _as_mapping(value)
        for name, value in data.items()
        if name != "_meta"
    }
    host_variables = _as_mapping(meta.get("hostvars"))
    groups.setdefault("all", {"hosts": [*host_variables], "children": [*groups]})
    inherited = _inherit_group_variables(groups)
    hosts_by_role = {role: set(_list_group_hosts(groups, f"{OVERWEAVE_GROUP}_{role}")) for role in ROLE_KEYS}
    hosts: dict[str, dict[str, Any]] = {}
    unusable: dict[str, InventoryError] = {}
    left_out: dict[str, InventoryError] = {}
    names = _list_group_hosts(groups, OVERWEAVE_GROUP if OVERWEAVE_GROUP in groups else "all")
    if len(names) > HOSTS_LIMIT:
        raise TooManyHosts
    for name in names:
        variables = {**inherited.get(name, {}), **_as_mapping(host_variables.get(name))}
        key_path = f"hosts.{name}"
        try:
            _refuse_upper_case_variables(key_path, variables)
            if error := _check_connection_is_ssh(key_path, variables):
                # Many inventories list the machine that Ansible itself runs on. It is in no fleet.
                local = str(variables.get("ansible_connection")).endswith("local")
                (left_out if local else unusable)[name] = error
            else:
                roles = {role: True for role, members in hosts_by_role.items() if name in members}
                hosts[name] = _variables_to_host_settings(key_path, variables) | roles
        except InventoryError as e:
            unusable[name] = e
    members = _LazyGroupMembers(groups, frozenset(hosts.keys() | unusable.keys()))
    return RawInventory("an Ansible inventory", {"hosts": hosts}, members, unusable, left_out)


def _check_connection_is_ssh(key_path: str, variables: Mapping[str, Any]) -> InventoryError | None:
    """Return an error if a host's ``ansible_connection`` is not a kind of ssh, or else None."""
    connection = (
        _unwrap_variable(key_path, "ansible_connection", variables.get("ansible_connection")) or "ssh"
    )
    if str(connection).rpartition(".")[2] in SSH_CONNECTION_TYPES:
        return None
    return InventoryError(
        f"{key_path}.ansible_connection",
        f"is '{to_safe_line(connection, 60)}', and hosts are reached by ssh",
        hint=f"name the others with -H, or put them into a group `{OVERWEAVE_GROUP}`: "
        "only its hosts are taken then",
    )


def _refuse_upper_case_variables(key_path: str, variables: Mapping[str, Any]) -> None:
    """Reject variables such as ``ANSIBLE_USER``. Ansible ignores them, and so connects differently than the
    author meant."""
    for name in variables:
        if (
            not name.islower()
            and (lower_case := name.lower()) in KNOWN_VARIABLES
            and lower_case not in variables
        ):
            raise InventoryError(
                f"{key_path}.{name}",
                "is ignored by Ansible, which knows it in small letters only",
                hint=f"write {lower_case}",
            )


def _variables_to_host_settings(key_path: str, variables: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a host's Ansible variables to the keys of an Overweave inventory. ``key_path`` locates the host
    in error messages."""
    settings: dict[str, Any] = {}
    arguments = [_unwrap_variable(key_path, name, variables.get(name)) for name in SSH_ARGUMENT_VARIABLES]
    if ssh_arguments := " ".join(str(text) for text in arguments if text):
        try:
            settings |= _parse_ssh_arguments(ssh_arguments)
        except InventoryError as e:
            raise InventoryError(f"{key_path}.{SSH_ARGUMENT_VARIABLES[1]}", e.message, hint=e.hint) from e
    for key, names in VARIABLES_BY_KEY.items():
        for name in names:
            if (value := _unwrap_variable(key_path, name, variables.get(name))) not in (None, ""):
                if isinstance(value, str) and TRAILING_COMMENT.search(value):
                    raise InventoryError(
                        f"{key_path}.{name}",
                        f"is '{to_safe_line(value, 100)}': below [GROUP:vars], "
                        "Ansible takes a comment after a value for a part of it",
                        hint="write the comment on a line of its own",
                    )
                settings[key] = value
    return settings


@cache
def _parse_ssh_arguments(text: str) -> dict[str, Any]:
    """Return the host settings that ssh options imply. This is cached, because most hosts have the same
    options."""
    try:
        words = shlex.split(text)
    except ValueError as e:
        raise BadInventory(
            f"'{to_safe_line(text, 100)}' can't be read: {e}", hint="close the quotation mark"
        ) from None
    return resolve_ssh_settings(["host"], options=words)["host"]


def _unwrap_variable(key_path: str, name: str, value: object) -> object:
    """Return the value of the Ansible variable ``name``, without the ``__ansible_unsafe`` wrapper if it
    has one.

    Raises `InventoryError` for a Jinja template or a value from Ansible Vault. ``key_path`` locates the
    host in that error.
    """
    if isinstance(value, dict) and "__ansible_unsafe" in value:
        return value["__ansible_unsafe"]
    if isinstance(value, dict) and "__ansible_vault" in value:
        problem = "is encrypted by Ansible Vault"
    elif isinstance(value, str) and "{{" in value:
        problem = f"is a template, which {PROGRAM} leaves as it is"
    else:
        return value
    raise InventoryError(f"{key_path}.{name}", problem, hint="give the host a plain value")


def _as_mapping(value: object) -> Mapping[str, Any]:
    """Return the value if it is a dict, or else an empty dict."""
    return value if isinstance(value, dict) else {}


def _list_strings(value: object) -> list[str]:
    """Return the strings among a list's items or a dict's keys; none for any other value."""
    return [word for word in value if isinstance(word, str)] if isinstance(value, list | dict) else []


def _list_group_hosts(
    groups: Mapping[str, Mapping[str, Any]], name: str, budget: Budget | None = None
) -> list[str]:
    """Return the hosts of a group and of its subgroups, in order and each once. Every group is visited only
    once."""
    hosts: dict[str, None] = {}
    visited = set[str]()
    to_do = [name]
    while to_do:
        if (current := to_do.pop()) not in visited:
            visited.add(current)
            group = groups.get(current, {})
            members, children = _list_strings(group.get("hosts")), _list_strings(group.get("children"))
            if budget:
                budget.spend(len(members) + len(children))
            hosts |= dict.fromkeys(members)
            to_do += reversed(children)
    return list(hosts)


class _LazyGroupMembers(Mapping[str, Sequence[str]]):
    """A mapping from each Ansible group to its members that are among ``hosts``.

    They are looked up on demand, because a thousand nested groups can have a million memberships.
    """

    def __init__(self, groups: Mapping[str, Mapping[str, Any]], hosts: frozenset[str]) -> None:
        self._groups, self._hosts = groups, hosts

    def __getitem__(self, name: str) -> Sequence[str]:
        if name not in self._groups:
            raise KeyError(name)
        return [host for host in _list_group_hosts(self._groups, name) if host in self._hosts]

    def __iter__(self) -> Iterator[str]:
        return iter(self._groups)

    def __len__(self) -> int:
        return len(self._groups)


def _inherit_group_variables(groups: Mapping[str, Mapping[str, Any]]) -> dict[str, dict[str, Any]]:
    """Return the variables that each host gets from its groups. Those of a group win over those of its
    parents."""
    by_group = {
        name: {key: value for key, value in variables.items() if key.lower() in KNOWN_VARIABLES}
        for name, group in groups.items()
        if (variables := _as_mapping(group.get("vars")))
    }
    by_host: dict[str, dict[str, Any]] = {}
    if not any(by_group.values()):
        return by_host
    depths = _compute_group_depths(groups)

    def rank_group(name: str) -> tuple[int, int, str]:
        """Return a sort key for Ansible's variable precedence: the group's depth, its priority, then its
        name."""
        priority = read_number(
            _as_mapping(groups[name].get("vars")).get("ansible_group_priority", PlainScalar("1"))
        )
        return depths.get(name, 0), priority if isinstance(priority, int) else 1, name

    budget = Budget()
    for name in sorted(filter(by_group.get, by_group), key=rank_group):
        for host in _list_group_hosts(groups, name, budget):
            by_host.setdefault(host, {}).update(by_group[name])
    return by_host


def _compute_group_depths(groups: Mapping[str, Mapping[str, Any]]) -> dict[str, int]:
    """Return how many levels each group is below `all`, by the longest path."""
    children = {
        name: [child for child in _list_strings(group.get("children")) if child in groups]
        for name, group in groups.items()
    }
    parent_counts = Counter(child for subgroups in children.values() for child in subgroups)
    depths = dict.fromkeys(groups, 0)
    ready = [name for name in groups if not parent_counts[name]]
    while ready:
        name = ready.pop()
        for child in children[name]:
            depths[child] = max(depths[child], depths[name] + 1)
            parent_counts[child] -= 1
            if not parent_counts[child]:
                ready.append(child)
    return depths
