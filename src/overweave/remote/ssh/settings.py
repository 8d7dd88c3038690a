"""Gives Fabric the settings of a host from ssh's own configuration. Fabric itself asks paramiko, which does
not know `Include`, nor all of `Match`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

import fabric
import paramiko

from overweave.core.ssh_settings import (
    NO_FILES,
    NO_PORT,
    NOT_GIVEN,
    build_include_config,
    expand_ssh_path,
    refuse_shell_unsafe_names,
    resolve_ssh_config,
    split_known_hosts_paths,
)

DEFAULT_CONFIG_FILES = ("~/.ssh/config", "/etc/ssh/ssh_config")
DEFAULT_KNOWN_HOSTS = "~/.ssh/known_hosts"
PASSTHROUGH_OPTIONS = (
    "hostname",
    "proxyjump",
    "proxycommand",
    "hostkeyalias",
    "identitiesonly",
    "identityagent",
    "batchmode",
)


def apply_ssh_config(
    config: fabric.Config, user: str | None, port: int | None, ssh_config_text: str = ""
) -> fabric.Config:
    """Return a copy of a Fabric configuration that resolves host settings with the ssh program.

    ``user`` and ``port``, if set, are passed to ssh as -l and -p. A non-empty ``ssh_config_text`` replaces
    ssh's configuration files for the host and its jump hosts.
    """
    refuse_shell_unsafe_names(user or "")
    base_config = config.base_ssh_config
    text = ssh_config_text or (
        base_config.configuration
        if isinstance(base_config, OpenSshConfig)
        else _include_ssh_config_files(config)
    )
    config = config.clone()
    if text:
        options = (*(("-l", user) if user else ()), *(("-p", str(port)) if port else ()))
        config._set(base_ssh_config=OpenSshConfig(text, options))
    return config


def _include_ssh_config_files(config: fabric.Config) -> str:
    """Return ssh configuration text that includes the existing files that Fabric would read."""
    runtime_path = config._runtime_ssh_path
    files = (runtime_path,) if runtime_path else DEFAULT_CONFIG_FILES if config.load_ssh_configs else ()
    return build_include_config(
        [path for name in files if (path := Path(name).expanduser().absolute()).is_file()]
    )


class OpenSshConfig(paramiko.SSHConfig):
    """A replacement for paramiko's configuration parser that gets a host's settings from the ssh program."""

    def __init__(self, configuration: str, options: Sequence[str]) -> None:
        super().__init__()
        self.configuration, self._options = configuration, tuple(options)

    def lookup(self, hostname: str) -> paramiko.SSHConfigDict:
        """Return a host's settings as the ssh program resolves them.

        Tokens such as %h are expanded only in the paths of keys. Raises `UsageError` if ssh is missing or
        refuses its configuration.
        """
        values = resolve_ssh_config(hostname, self.configuration, self._options)
        settings = paramiko.SSHConfigDict(
            {key: values[key][0] for key in PASSTHROUGH_OPTIONS if key in values}
        )
        settings |= {
            key: values[key][0]
            for key, default in (("user", NOT_GIVEN), ("port", NO_PORT), ("connecttimeout", "none"))
            if values[key][0] != default
        }
        # ssh ignores key files that don't exist.
        keys = [
            Path(expand_ssh_path(path, hostname, settings)).expanduser() for path in values["identityfile"]
        ]
        if existing := [str(path) for path in keys if str(path) not in NO_FILES and path.exists()]:
            settings["identityfile"] = existing  # type: ignore[assignment]
        certificates, revoked = (
            [
                str(Path(expand_ssh_path(path, hostname, settings)).expanduser())
                for path in values.get(key, ())
            ]
            for key in ("certificatefile", "revokedhostkeys")
        )
        settings["certificatefile"] = certificates  # type: ignore[assignment]
        if revoked and revoked != ["none"]:
            settings["revokedhostkeys"] = revoked[0]
        settings |= {key: values[key][0] for key in ("userknownhostsfile", "globalknownhostsfile")}
        return settings


def list_known_hosts_files(settings: Mapping[str, str]) -> list[Path]:
    """Return the user's known_hosts files, then the machine's. They need not exist."""
    user_files = split_known_hosts_paths(settings.get("userknownhostsfile", "none")) or [DEFAULT_KNOWN_HOSTS]
    global_files = split_known_hosts_paths(settings.get("globalknownhostsfile", "/etc/ssh/ssh_known_hosts"))
    return [Path(path).expanduser() for path in (*user_files, *global_files)]
