"""Turns what ssh says about a host into the keys of an inventory."""

from __future__ import annotations

import getpass
import os
import re
import shlex
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from getopt import GetoptError, gnu_getopt
from typing import Any

from overweave.core.errors import InventoryError, UsageError
from overweave.core.ssh_settings import NO_FILES, NO_PORT, NOT_GIVEN, ask_ssh, fill_path, split_paths


def settings_of(
    names: Sequence[str], configuration: str = "", options: Sequence[str] = ()
) -> dict[str, dict[str, Any]]:
    """By name: what an ssh configuration and options say about a host, without defaults. Raises
    `InventoryError` with ssh's own words if ssh refuses them, and if there is no ssh."""

    def ask(name: str) -> dict[str, Any]:
        return _settings_of_host(name, configuration, tuple(options))

    try:
        with ThreadPoolExecutor(2 * (os.cpu_count() or 1)) as pool:
            return dict(zip(names, pool.map(ask, names), strict=True))
    except FileNotFoundError:
        raise InventoryError(
            "",
            "only ssh can interpret this, and there is no program 'ssh'",
            hint="apt-get install openssh-client",
        ) from None
    except UsageError as e:
        raise InventoryError("", f"ssh {e.message}", hint=e.hint) from e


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
