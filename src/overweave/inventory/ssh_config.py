"""Finds the hosts in a file for `ssh -F`, and turns what ssh says about them into keys of an inventory."""

from __future__ import annotations

import getpass
import os
import re
import shlex
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from getopt import GetoptError, gnu_getopt
from glob import glob
from pathlib import Path
from typing import Any

from overweave.core.errors import BadInventory, UsageError
from overweave.core.ssh_settings import NO_FILES, NO_PORT, NOT_GIVEN, ask_ssh, fill_path, split_paths

from .decode import decode_text

HOSTS_LIMIT = 1000
"""The most hosts: ssh reads the whole file for each of them, which takes some milliseconds."""
BEGIN = re.compile(r"^[ \t]*(?:Host|Match|Include)[ \t=]+[^\s:=]", re.IGNORECASE | re.MULTILINE)
HOST_OR_INCLUDE = re.compile(r"[ \t]*(Host|Include)(?:[ \t]*=[ \t]*|[ \t]+)(.+)", re.IGNORECASE)
DEEPEST = 16
"""How deep files may include each other, as in ssh."""


def hosts_of(text: str) -> dict[str, dict[str, Any]]:
    """The hosts that are named without a pattern, with the keys of an inventory. Raises `InventoryError`."""
    lines = [*_host_lines(text, 0)]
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
    settings = settings_of(names, text)
    for first, *others in lines:
        for name in others:
            # Two names on one line with equal settings are one machine.
            if name in settings and settings[name].get("address") and settings[name] == settings.get(first):
                del settings[name]
    return settings


def _host_lines(text: str, depth: int) -> Iterator[list[str]]:
    for line in text.splitlines():
        if not (match := HOST_OR_INCLUDE.match(line)):
            continue
        try:
            words = shlex.split(match[2], comments=True)
        except ValueError:
            # ssh itself reports what is wrong there.
            continue
        if match[1].lower() == "include":
            yield from _included(words, depth + 1)
        elif names := [word for word in words if not re.search(r"[*?!]", word)]:
            yield names


def _included(patterns: list[str], depth: int) -> Iterator[list[str]]:
    if depth > DEEPEST:
        return
    for pattern in patterns:
        for path in sorted(glob(str(Path("~/.ssh").expanduser() / Path(pattern).expanduser()))):
            if Path(path).is_file():
                yield from _host_lines(decode_text(Path(path).read_bytes()), depth)


def settings_of(
    names: Sequence[str], configuration: str = "", options: Sequence[str] = ()
) -> dict[str, dict[str, Any]]:
    """By name: what an ssh configuration and options say about a host, without defaults. Raises
    `InventoryError` with ssh's own words if ssh refuses them, and if there is no ssh."""

    ask = partial(_settings_of_host, configuration=configuration, options=tuple(options))
    try:
        with ThreadPoolExecutor(2 * (os.cpu_count() or 1)) as pool:
            return dict(zip(names, pool.map(ask, names), strict=True))
    except FileNotFoundError:
        raise BadInventory(
            "only ssh can interpret this, and there is no program 'ssh'",
            hint="install OpenSSH's client: openssh-client with apt, openssh-clients with dnf",
        ) from None
    except UsageError as e:
        raise BadInventory(f"ssh {e.message}", hint=e.hint) from e


def _settings_of_host(name: str, configuration: str, options: tuple[str, ...]) -> dict[str, Any]:
    values = ask_ssh(name, configuration, options)
    first = {keyword: of_keyword[0] for keyword, of_keyword in values.items()}
    settings: dict[str, Any] = {}
    if first["hostname"] != name:
        settings["address"] = first["hostname"]
    if first["user"] != NOT_GIVEN:
        settings["user"] = first["user"]
    if first["port"] != NO_PORT:
        settings["port"] = int(first["port"])
    usual = {"user": getpass.getuser(), "port": "22"}
    tokens = first | {key: value for key, value in usual.items() if key not in settings}
    keys = [fill_path(path, name, tokens) for path in values["identityfile"] if path not in NO_FILES]
    for key, paths in (("key", keys), ("known_hosts", split_paths(first["userknownhostsfile"]))):
        if paths:
            settings[key] = paths if paths[1:] else paths[0]
    if first.get("proxyjump", "none") != "none":
        # ssh puts brackets around every address, and only IPv6 needs them.
        settings["jump"] = re.sub(r"\[([^\]:]+)\]", r"\1", first["proxyjump"])
    if (command := first.get("proxycommand", "none")) != "none":
        jump = _jump_of(command)
        settings |= {"jump": jump} if jump else {"proxy_command": command}
    return settings


def _jump_of(command: str) -> str | None:
    """The jump host of ``ssh -W %h:%p HOST``, as people wrote it before ProxyJump existed. None for any other
    command: each host needs a connection of its own there, while a jump host needs one for all."""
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
