"""Recognises the format of an inventory by its content, and has the right module read it. It can be:

- an inventory of ours, in YAML or JSON;
- Ansible's: ``ansible-inventory --list``, what a script for it prints, or the files themselves;
- a file for ``ssh -F``, as ``vagrant ssh-config`` prints one;
- ``docker context ls --format '{{json .}}'`` and ``docker context inspect``;
- hosts as ``-H`` takes them, one in each line, or as a list in JSON or YAML.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from overweave.core.errors import BadInventory, UsageError
from overweave.core.printable import to_safe_line

from . import ansible, docker_contexts, ssh_config
from .expansion import HOSTS_LIMIT, TooManyHosts
from .hosts import parse_ssh_address
from .hosts_option import expand_host_ranges
from .json_text import read_json
from .plain import NATIVE_FORMAT, RawInventory
from .yaml_text import NotYaml, compose_yaml, node_to_value

YAML_KEY_LINE = re.compile(r"^[ \t-]*+[\w.\"'-]+:(?:\s|$)", re.MULTILINE)
"""A line with a key, which no list of hosts has."""
MAYBE_JSON = re.compile(r"\s*(?:[{\[]|/[/*])")
"""How JSON begins, and also YAML on one line, an INI section or an IPv6 address."""
SURELY_JSON = re.compile(r'\s*(?:\{\s*"|\[\s*[{"])')


def read_inventory(text: str, path: Path | None = None) -> RawInventory:
    """Recognise the format of an inventory's text, and parse it.

    ``path`` is the text's file, for programs that read it themselves. Raises `InventoryError`.
    """
    if not text.strip():
        raise BadInventory(
            "is empty", hint="an inventory has at least `hosts:`; see `overweave inventory-example`"
        )
    if text.lstrip().startswith("```"):
        raise BadInventory("is between the marks of a code block", hint="remove its first and its last line")
    not_json = None
    if MAYBE_JSON.match(text):
        try:
            return _read_structured_inventory(read_json(text), path)
        except json.JSONDecodeError as e:
            if text.startswith(("//", "/*"), e.pos):
                # YAML would take it for a part of a value.
                raise BadInventory(f"line {e.lineno}: JSON has no comments", hint="remove them") from e
            not_json = BadInventory(
                f"line {e.lineno}: not JSON: {e.msg}", hint="correct that line, or the one above"
            )
    try:
        value = node_to_value(compose_yaml(text))
    except NotYaml as e:
        if not_json and SURELY_JSON.match(text):
            raise not_json from e
        if reading := _read_line_based_inventory(text, path):
            return reading
        raise
    if isinstance(value, dict | list):
        return _read_structured_inventory(value, path)
    return _read_line_based_inventory(text, path) or _read_structured_inventory(value, path)


def _read_structured_inventory(value: Any, path: Path | None) -> RawInventory:
    """Read parsed JSON or YAML as Docker contexts, a host list, an Ansible inventory or an Overweave
    inventory, whichever it is."""
    if docker_contexts.are_contexts(value):
        return RawInventory("Docker contexts", {"hosts": docker_contexts.parse_context_hosts(value)})
    if isinstance(value, list) and value and all(isinstance(word, str) for word in value):
        return RawInventory("a list of hosts", {"hosts": value})
    if isinstance(value, dict) and ("hosts" not in value or "_meta" in value):
        if ansible.is_list_output(value):
            return ansible.parse_ansible_hosts(value)
        if ansible.is_yaml_inventory(value):
            return _read_through_ansible(path)
    if not isinstance(value, dict):
        raise BadInventory("an inventory is a mapping with the key 'hosts'")
    return RawInventory(NATIVE_FORMAT, value)


def _read_line_based_inventory(text: str, path: Path | None) -> RawInventory | None:
    """Read a text as an ssh configuration, an Ansible INI file or script, or a plain list of hosts. Return
    None if it is none of these."""
    if ssh_config.SSH_CONFIG_DIRECTIVE.search(text):
        return RawInventory(
            "an ssh configuration", {"hosts": ssh_config.parse_ssh_config_hosts(text)}, ssh_config=text
        )
    if ansible.is_ini_inventory(text) or (text.startswith("#!") and path is not None):
        return _read_through_ansible(path)
    docker_contexts.refuse_table_output(text)
    return _read_host_list(text)


def _read_through_ansible(path: Path | None) -> RawInventory:
    """Read an inventory by running `ansible-inventory` on its file. Raises `InventoryError` if there is no
    file, as with piped input."""
    if path is None:
        raise ansible.make_needs_ansible_error(path)
    return read_inventory(ansible.run_ansible_inventory(path))


def _read_host_list(text: str) -> RawInventory | None:
    """Read a text with one host per line, or one line of comma-separated hosts. Return None if it has YAML
    keys or no hosts."""
    if YAML_KEY_LINE.search(text):
        return None
    hosts: list[str] = []
    lines = {
        number: stripped
        for number, line in enumerate(text.splitlines(), 1)
        if (stripped := line.partition("#")[0].strip(" \t\"',;"))
    }
    for number, line in lines.items():
        # Commas in a single line are as after -H. In several lines they would be columns of a spreadsheet.
        words = [word.strip() for word in line.split(",")] if len(lines) == 1 else [line]
        try:
            for word in expand_host_ranges(words):
                if len(word.split()) > 1:
                    raise BadInventory(
                        f"'{to_safe_line(word, 60)}' is neither a host nor a key with its value",
                        hint="write one host in each line, or an inventory with `hosts:`; see "
                        "`overweave inventory-example`",
                    )
                parse_ssh_address(word)
                hosts.append(word)
        except UsageError as e:
            raise BadInventory(f"line {number}: {e.message}", hint=e.hint) from e
        except ValueError as e:
            raise BadInventory(f"line {number}: {e}") from e
        if len(hosts) > HOSTS_LIMIT:
            raise TooManyHosts
    return RawInventory("a list of hosts", {"hosts": hosts}) if hosts else None
