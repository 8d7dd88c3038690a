"""The step in which a proxy tests its new settings."""

from __future__ import annotations

from dataclasses import field

from overweave.agent.project.files.staged_files import Staging
from overweave.agent.project.one_offs.proxy_settings import ProxyOrder, check_proxy_settings
from overweave.core.frozen import frozen
from overweave.projects.reading.local_files import Tree
from overweave.remote.steps.context import StepContext

from .base import ProjectStep


@frozen
class CheckProxySettings(ProjectStep):
    """The ``files`` have the contents for the ``staging``."""

    order: ProxyOrder
    staging: Staging = field(repr=False)
    files: Tree = field(repr=False)

    def __str__(self) -> str:
        return f"test the new settings of {self.order['service']}"

    def run(self, context: StepContext) -> None:
        with self.project.open(context, self.host, check_proxy_settings, self.order, self.staging) as request:
            request.send_files(self.files)
