"""Gives Fabric the settings of a host from ssh's own configuration. Fabric itself asks paramiko, which does
not know `Include`, nor all of `Match`."""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

import fabric
import paramiko

from overweave.core.ssh_settings import (
    NO_FILES,
    NO_PORT,
    NOT_GIVEN,
    ask_ssh,
    fill_path,
    including,
    refuse_for_shells,
    split_paths,
)

USUAL_FILES = ("~/.ssh/config", "/etc/ssh/ssh_config")
KNOWN_HOSTS = "~/.ssh/known_hosts"
PASSED_ON = (
    "hostname",
    "proxyjump",
    "proxycommand",
    "hostkeyalias",
    "identitiesonly",
    "identityagent",
    "batchmode",
)


def with_settings(
    config: fabric.Config, user: str | None, port: int | None, configuration: str = ""
) -> fabric.Config:
    """A copy of a configuration that asks ssh about a host whose ``user`` and ``port`` may be given already.
    ``configuration`` is the text that ssh reads for this host and its jump hosts, instead of its
    files. If there is no program `ssh`, paramiko reads these."""
    refuse_for_shells(user or "")
    known = config.base_ssh_config
    text = configuration or (known.configuration if isinstance(known, Settings) else _of_files(config))
    config = config.clone()
    if text and shutil.which("ssh"):
        options = (*(("-l", user) if user else ()), *(("-p", str(port)) if port else ()))
        config._set(base_ssh_config=Settings(text, options))
    return config


def _of_files(config: fabric.Config) -> str:
    own = config._runtime_ssh_path
    files = (own,) if own else USUAL_FILES if config.load_ssh_configs else ()
    return including([path for name in files if (path := Path(name).expanduser().absolute()).is_file()])


class Settings(paramiko.SSHConfig):
    def __init__(self, configuration: str, options: Sequence[str]) -> None:
        super().__init__()
        self.configuration, self._options = configuration, tuple(options)

    def lookup(self, hostname: str) -> paramiko.SSHConfigDict:
        """Tokens are replaced only in the paths of keys. Raises `UsageError` if ssh refuses its
        configuration."""
        values = ask_ssh(hostname, self.configuration, self._options)
        settings = paramiko.SSHConfigDict({key: values[key][0] for key in PASSED_ON if key in values})
        settings |= {
            key: values[key][0]
            for key, default in (("user", NOT_GIVEN), ("port", NO_PORT), ("connecttimeout", "none"))
            if values[key][0] != default
        }
        # ssh ignores key files that don't exist.
        keys = [Path(fill_path(path, hostname, settings)).expanduser() for path in values["identityfile"]]
        if existing := [str(path) for path in keys if str(path) not in NO_FILES and path.exists()]:
            settings["identityfile"] = existing  # type: ignore[assignment]
        certificates, revoked = (
            [str(Path(fill_path(path, hostname, settings)).expanduser()) for path in values.get(key, ())]
            for key in ("certificatefile", "revokedhostkeys")
        )
        settings["certificatefile"] = certificates  # type: ignore[assignment]
        if revoked and revoked != ["none"]:
            settings["revokedhostkeys"] = revoked[0]
        settings |= {key: values[key][0] for key in ("userknownhostsfile", "globalknownhostsfile")}
        return settings


def known_hosts_files(settings: Mapping[str, str]) -> list[Path]:
    """The files of the user, then those of the machine. They need not exist."""
    own = split_paths(settings.get("userknownhostsfile", "none")) or [KNOWN_HOSTS]
    shared = split_paths(settings.get("globalknownhostsfile", "/etc/ssh/ssh_known_hosts"))
    return [Path(path).expanduser() for path in (*own, *shared)]
