"""Recognises the format of an inventory by its content, and has the right module read it. It can be:

- an inventory of ours, in YAML or JSON;
- Ansible's: ``ansible-inventory --list``, what a script for it prints, or the files themselves;
- a file for ``ssh -F``, as ``vagrant ssh-config`` prints one;
- ``docker context ls --format '{{json .}}'`` and ``docker context inspect``;
- hosts as ``-H`` takes them, one in each line, or as a list in JSON or YAML.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from overweave.core.errors import BadInventory, UsageError
from overweave.core.printable import one_line

from . import ansible, docker_contexts, ssh_config
from .hosts_option import expand
from .json_text import NotJson, may_be_json, read_json
from .plain import OWN, Reading
from .schema import parse_address
from .yaml_text import NotYaml, compose_yaml, values_of

KEY = re.compile(r"^[ \t-]*+[\w.\"'-]+:(?:\s|$)", re.MULTILINE)
"""A line with a key, which no list of hosts has."""
JSON = re.compile(r'\s*(?:\{\s*"|\[\s*[{"])')


def read_inventory(text: str, path: Path | None = None) -> Reading:
    """``path`` is the text's file, for programs that read it themselves. Raises `InventoryError`."""
    text = _without_fence(text)
    if not text.strip():
        raise BadInventory("is empty", hint="an inventory has at least `hosts:`; see `fab inventory-example`")
    broken_json = None
    if may_be_json(text):
        try:
            return _read_value(read_json(text), path)
        except NotJson as e:
            broken_json = e
    try:
        value = values_of(compose_yaml(text))
    except NotYaml as e:
        if broken_json and JSON.match(text):
            raise BadInventory(
                f"line {broken_json.line}: not JSON: {broken_json}",
                hint="correct that line, or the one above",
            ) from e
        if reading := _read_lines(text, path):
            return reading
        raise
    if isinstance(value, dict | list):
        return _read_value(value, path)
    return _read_lines(text, path) or _read_value(value, path)


def _read_value(value: Any, path: Path | None) -> Reading:
    if docker_contexts.are_contexts(value):
        return Reading("Docker contexts", {"hosts": docker_contexts.hosts_of(value)})
    if isinstance(value, list) and value and all(isinstance(word, str) for word in value):
        return Reading("a list of hosts", {"hosts": value})
    if isinstance(value, dict) and ("hosts" not in value or "_meta" in value):
        if ansible.is_list(value):
            return ansible.hosts_of(value)
        if ansible.is_source(value):
            return _ask_ansible(path)
    if not isinstance(value, dict):
        raise BadInventory("an inventory is a mapping with the key 'hosts'")
    return Reading(OWN, value)


def _read_lines(text: str, path: Path | None) -> Reading | None:
    """Reads a text that is neither JSON nor YAML with keys. None if it is nothing that we know."""
    if ssh_config.BEGIN.search(text):
        return Reading("an ssh configuration", {"hosts": ssh_config.hosts_of(text)}, ssh_config=text)
    if ansible.is_ini(text) or (text.startswith("#!") and path is not None):
        return _ask_ansible(path)
    docker_contexts.refuse_table(text)
    return _read_host_list(text)


def _ask_ansible(path: Path | None) -> Reading:
    if path is None:
        raise ansible.unreadable(path)
    return read_inventory(ansible.list_inventory(path))


def _read_host_list(text: str) -> Reading | None:
    if KEY.search(text):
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
            for word in expand(words):
                if len(word.split()) > 1:
                    raise BadInventory(
                        f"'{one_line(word, 60)}' is neither a host nor a key with its value",
                        hint="write one host in each line, or an inventory with `hosts:`; see "
                        "`fab inventory-example`",
                    )
                parse_address(word)
                hosts.append(word)
        except UsageError as e:
            raise BadInventory(f"line {number}: {e.message}", hint=e.hint) from e
        except ValueError as e:
            raise BadInventory(f"line {number}: {e}") from e
    return Reading("a list of hosts", {"hosts": hosts}) if hosts else None


def _without_fence(text: str) -> str:
    """Removes the marks of a Markdown code block around copied text. Lines keep their numbers."""
    lines = text.strip().split("\n")
    if len(lines) < 3 or not lines[0].startswith("```") or lines[-1].strip() != "```":
        return text
    return text.replace(lines[0], "", 1).rstrip().removesuffix("```")
