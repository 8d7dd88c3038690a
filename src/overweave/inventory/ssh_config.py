"""Finds the hosts in a file for `ssh -F`, and turns what ssh says about them into keys of an inventory."""

from __future__ import annotations

import getpass
import os
import re
import shlex
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from getopt import GetoptError, gnu_getopt
from glob import glob
from pathlib import Path
from typing import Any

from overweave.core.errors import BadInventory, UsageError
from overweave.core.ssh_settings import (
    NO_FILES,
    NO_PORT,
    NOT_GIVEN,
    expand_ssh_path,
    resolve_ssh_config,
    split_known_hosts_paths,
)

from .decode import decode_text, read_inventory_bytes
from .expansion import Budget, weigh_text

HOSTS_LIMIT = 1000
"""The maximum number of hosts: ssh reads the whole file for each of them, which takes some milliseconds."""
SSH_CONFIG_DIRECTIVE = re.compile(
    r"^[ \t]*(?:Host|Match|Include)[ \t=]+[^\s:=]", re.IGNORECASE | re.MULTILINE
)
HOST_OR_INCLUDE = re.compile(r"[ \t]*(Host|Include)(?:[ \t]*=[ \t]*|[ \t]+)(.+)", re.IGNORECASE)
MAX_INCLUDE_DEPTH = 16
"""How deep files may include each other, as in ssh."""


def parse_ssh_config_hosts(text: str) -> dict[str, dict[str, Any]]:
    """Return the hosts that an ssh configuration names without wildcards, each with its address, user, port
    and so on. Raises `InventoryError`."""
    (reader := _HostLineReader()).read(text)
    lines = reader.lines
    names = list(dict.fromkeys(name for line in lines for name in line))
    if len(names) > HOSTS_LIMIT:
        raise BadInventory(
            f"has {len(names)} hosts, and {HOSTS_LIMIT} are the most that are read of an ssh configuration",
            hint="name those that you mean with -H, and the file with -S",
        )
    if not names:
        raise BadInventory(
            "no `Host` line names a host without a pattern",
            hint="name the hosts with -H, and the file with -S",
        )
    settings = resolve_ssh_settings(names, text)
    for first, *others in lines:
        for name in others:
            # Two names on one line with equal settings are one machine.
            if name in settings and settings[name].get("address") and settings[name] == settings.get(first):
                del settings[name]
    return settings


class _HostLineReader:
    """Collects in ``lines`` the names without wildcards on each Host line of an ssh configuration and of the
    files that it includes. A file is read once, and counts as often as ssh will read it."""

    def __init__(self) -> None:
        self.lines: list[list[str]] = []
        self._budget = Budget()
        self._sizes: dict[str, int] = {}
        """For how many values the files of each pattern count, with those that they include."""

    def read(self, text: str, depth: int = 0) -> None:
        self._budget.spend(1 + weigh_text(text))
        for line in text.splitlines():
            if not (match := HOST_OR_INCLUDE.match(line)):
                continue
            try:
                words = shlex.split(match[2], comments=True)
            except ValueError:
                # ssh itself reports what is wrong there.
                continue
            if match[1].lower() == "include":
                for pattern in words if depth < MAX_INCLUDE_DEPTH else ():
                    self._include(pattern, depth + 1)
            elif names := [word for word in words if not re.search(r"[*?!]", word)]:
                self.lines.append(names)

    def _include(self, pattern: str, depth: int) -> None:
        if pattern in self._sizes:
            self._budget.spend(self._sizes[pattern])
            return
        # ssh itself refuses a file that includes itself.
        spent_before, self._sizes[pattern] = self._budget.spent, 0
        for path in sorted(glob(str(Path("~/.ssh").expanduser() / Path(pattern).expanduser()))):
            if Path(path).is_file():
                self.read(decode_text(read_inventory_bytes(Path(path))), depth)
        self._sizes[pattern] = self._budget.spent - spent_before


def resolve_ssh_settings(
    names: Sequence[str], configuration: str = "", options: Sequence[str] = ()
) -> dict[str, dict[str, Any]]:
    """Return what an ssh configuration and options set for each host, without ssh's defaults.

    Raises `InventoryError` with ssh's own words if ssh refuses them, and if there is no ssh.
    """

    ask = partial(_resolve_host_settings, configuration=configuration, options=tuple(options))
    try:
        with ThreadPoolExecutor(2 * (os.cpu_count() or 1)) as pool:
            return dict(zip(names, pool.map(ask, names), strict=True))
    except UsageError as e:
        raise BadInventory(f"ssh {e.message}", hint=e.hint) from e


def _resolve_host_settings(name: str, configuration: str, options: tuple[str, ...]) -> dict[str, Any]:
    """Ask `ssh -G` for one host's address, user, port, keys and jump host, and return those that are
    configured, as inventory settings."""
    values = resolve_ssh_config(name, configuration, options)
    first_values = {keyword: keyword_values[0] for keyword, keyword_values in values.items()}
    settings: dict[str, Any] = {}
    if first_values["hostname"] != name:
        settings["address"] = first_values["hostname"]
    if first_values["user"] != NOT_GIVEN:
        settings["user"] = first_values["user"]
    if first_values["port"] != NO_PORT:
        settings["port"] = int(first_values["port"])
    defaults = {"user": getpass.getuser(), "port": "22"}
    tokens = first_values | {key: value for key, value in defaults.items() if key not in settings}
    keys = [expand_ssh_path(path, name, tokens) for path in values["identityfile"] if path not in NO_FILES]
    for key, paths in (
        ("key", keys),
        ("known_hosts", split_known_hosts_paths(first_values["userknownhostsfile"])),
    ):
        if paths:
            settings[key] = paths if paths[1:] else paths[0]
    if first_values.get("proxyjump", "none") != "none":
        # ssh puts brackets around every address, and only IPv6 needs them.
        settings["jump"] = re.sub(r"\[([^\]:]+)\]", r"\1", first_values["proxyjump"])
    if (command := first_values.get("proxycommand", "none")) != "none":
        jump = _proxy_command_to_jump(command)
        settings |= {"jump": jump} if jump else {"proxy_command": command}
    return settings


def _proxy_command_to_jump(command: str) -> str | None:
    """Convert a ProxyCommand of the form ``ssh -W %h:%p HOST`` to a ProxyJump value. Return None for any
    other command.

    The conversion lets all hosts share one connection to the jump host, where the command would open one
    each.
    """
    try:
        program, *words = shlex.split(command)
        options, hosts = gnu_getopt(words, "W:p:l:qT")
    except (ValueError, GetoptError):
        return None
    flags = dict(options)
    if program != "ssh" or flags.get("-W") not in ("%h:%p", "[%h]:%p") or len(hosts) != 1:
        return None
    user = f"{flags['-l']}@" if "-l" in flags else ""
    port = f":{flags['-p']}" if "-p" in flags else ""
    return f"{user}{hosts[0]}{port}"
