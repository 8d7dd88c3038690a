"""Fabric's connection, with ProxyCommands as ssh runs them."""

from __future__ import annotations

import os
import shlex
from typing import Any

import fabric
import paramiko

from overweave.core.ssh_settings import fill, refuse_for_shells

from .login import Client


class Connection(fabric.Connection):  # type: ignore[misc]
    """The caller sets ``gateway``, because Fabric visits jump hosts in another order than ssh."""

    def __init__(self, host: str, **options: Any) -> None:
        super().__init__(host, **options, gateway=False)
        self.client = Client(self.ssh_config.get("certificatefile", ()))

    def open_gateway(self) -> paramiko.ProxyCommand | paramiko.Channel:
        if not isinstance(self.gateway, str):
            channel: paramiko.Channel = self.gateway.transport.open_channel(
                "direct-tcpip", (self.host, int(self.port)), ("", 0), timeout=self.connect_timeout
            )
            return channel
        refuse_for_shells(self.original_host, self.host, self.user)
        settings = {**self.ssh_config, "hostname": self.host, "port": str(self.port), "user": self.user}
        command = fill(self.gateway, self.original_host, settings)
        shell = os.environ.get("SHELL") or "/bin/sh"
        return paramiko.ProxyCommand(shlex.join((shell, "-c", f"exec {command}")))
